//! `scoreDetails`: a tree of `{value, description, details}` that shows how a score was computed.

use bson::{RawArrayBuf, RawDocumentBuf, rawdoc};

use super::evaluate::Evaluator;
use super::join::Join;
use super::phrase::Occurrences;
use super::plan::{B, K1, Match, Plan, Scorer, Slot, ValueTest};
use crate::syntax::Result;

/// Clauses nested deeper than this are omitted, so that the tree stays within BSON's nesting limit.
const DEPTH_MAX: usize = 32;

/// Builds the score details of the document `number`; `None` if it does not match.
pub(super) fn explain(
    evaluator: &Evaluator<'_>,
    plan: &Plan<'_>,
    number: u32,
) -> Result<Option<RawDocumentBuf>> {
    explain_at(evaluator, plan, number, 0)
}

fn explain_at(
    evaluator: &Evaluator<'_>,
    plan: &Plan<'_>,
    number: u32,
    depth: usize,
) -> Result<Option<RawDocumentBuf>> {
    let within = Some(&[Match { number, score: 0.0 }][..]);
    let Some(&Match { score, .. }) = evaluator.matches(plan, within)?.first() else {
        return Ok(None);
    };
    let explain_all = |clauses: &mut dyn Iterator<Item = &Plan<'_>>| -> Result<Vec<_>> {
        let clauses = clauses.filter(|_| depth < DEPTH_MAX);
        clauses
            .filter_map(|it| explain_at(evaluator, it, number, depth + 1).transpose())
            .collect()
    };
    Ok(Some(match plan {
        Plan::Term(slot, scorer) => {
            let found = occurrences(slot, evaluator.part, number);
            bm25(score, std::slice::from_ref(slot), scorer, found)
        }
        Plan::Phrase {
            slots,
            slop,
            scorer,
        } => bm25(
            score,
            slots,
            scorer,
            evaluator.phrase(slots, *slop, scorer, within, 0.0)?.pop(),
        ),
        Plan::SpelledPhrase {
            slots,
            lasts,
            scorer,
        } => bm25(
            score,
            slots,
            scorer,
            evaluator
                .spelled_phrase(slots, lasts, scorer, within)?
                .pop(),
        ),
        Plan::Span {
            slots,
            span,
            scorer,
        } => bm25(
            score,
            slots,
            scorer,
            evaluator.span(slots, span, scorer, within)?.pop(),
        ),
        Plan::Boolean(boolean) => node(
            score,
            "sum of:",
            explain_all(&mut boolean.must.iter().chain(&boolean.should))?,
        ),
        Plan::Rescored { inner, .. } => node(
            score,
            "score option, applied to:",
            explain_all(&mut std::iter::once(&**inner))?,
        ),
        Plan::Values {
            test: ValueTest::Near { pivot, .. },
            ..
        } => {
            let description = "distance score, computed as pivot / (pivot + distance) from:";
            node(score, description, [node(*pivot as f32, "pivot", [])])
        }
        Plan::Join(join) => explain_join(evaluator, join, score, depth)?,
        Plan::Nearest(_) => node(score, "vector similarity", []),
        Plan::All | Plan::Rows(_) | Plan::Values { .. } => node(score, "constant score", []),
    }))
}

/// As in Lucene, only the best child is shown. The window must consist of the parent.
fn explain_join(
    evaluator: &Evaluator<'_>,
    join: &Join<'_>,
    score: f32,
    depth: usize,
) -> Result<RawDocumentBuf> {
    let children = match evaluator.for_children(join) {
        Some((evaluator, _)) => evaluator.matches(&join.children, None)?,
        None => Vec::new(),
    };
    let (best, mut details) = (
        children.iter().max_by(|a, b| a.score.total_cmp(&b.score)),
        None,
    );
    if let Some(&Match { number, .. }) = best.filter(|_| depth < DEPTH_MAX) {
        let evaluator = Evaluator::new(evaluator.corpus, evaluator.part, number..number + 1);
        details = explain_at(&evaluator, &join.children, number, depth + 1)?;
    }
    let description = format!(
        "score based on {} child documents, best match:",
        children.len()
    );
    Ok(node(score, &description, details))
}

fn occurrences(slot: &Slot<'_>, part: usize, number: u32) -> Option<Occurrences> {
    let mut cursor = slot.postings[part].as_ref()?.cursor();
    cursor.seek(number).filter(|found| *found == number)?;
    let (frequency, norm) = cursor.details();
    let frequency = frequency as f32;
    Some(Occurrences {
        number,
        frequency,
        norm,
    })
}

fn node(
    value: f32,
    description: &str,
    details: impl IntoIterator<Item = RawDocumentBuf>,
) -> RawDocumentBuf {
    let details: RawArrayBuf = details.into_iter().collect();
    rawdoc! { "value": f64::from(value), "description": description, "details": details }
}

fn bm25(
    score: f32,
    slots: &[Slot<'_>],
    scorer: &Scorer,
    found: Option<Occurrences>,
) -> RawDocumentBuf {
    let field = &scorer.field;
    let (frequency, length) = found.map_or((0.0, 0.0), |it| (it.frequency, field.length(it.norm)));
    let boost = (scorer.boost != 1.0).then(|| node(scorer.boost, "boost", []));
    let idf = node(
        scorer.idf,
        "idf, computed as log(1 + (N - n + 0.5) / (n + 0.5)) for each term from:",
        [node(
            field.documents as f32,
            "N, total number of documents with field",
            [],
        )],
    );
    let tf = node(
        frequency / (frequency + K1 * (1.0 - B + B * length / field.average_length)),
        "tf, computed as freq / (freq + k1 * (1 - b + b * dl / avgdl)) from:",
        [
            node(frequency, "freq, occurrences within document", []),
            node(K1, "k1, term saturation parameter", []),
            node(B, "b, length normalization parameter", []),
            node(length, "dl, length of field", []),
            node(field.average_length, "avgdl, average length of field", []),
        ],
    );
    let terms: Vec<_> = slots.iter().map(|slot| &*slot.term).collect();
    let description = format!(
        "{}:{} [BM25Similarity], computed as boost * idf * tf from:",
        field.path,
        terms.join(" ")
    );
    node(score, &description, boost.into_iter().chain([idf, tf]))
}
