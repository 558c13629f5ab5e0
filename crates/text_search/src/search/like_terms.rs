//! Counts the terms of the documents of `moreLikeThis`. Only fields and terms that the index has are
//! kept, so the memory is bounded by the size of the index, whatever the request contains.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bson::RawDocumentBuf;

use super::corpus::Corpus;
use crate::analysis::{AnalysisBudget, Sink};
use crate::definition::{Detail, FieldType, TextType};
use crate::index::{Leaf, each_leaf};
use crate::syntax::Result;
use crate::value::{Kind, Scalar};

/// Frequencies by path and variant, and by term.
type Frequencies = BTreeMap<(String, String), BTreeMap<String, Frequency>>;

pub(super) struct Frequency {
    pub count: usize,
    last_document: usize,
}

pub(super) fn count(
    corpus: &Corpus<'_>,
    budget: &AnalysisBudget,
    documents: &[RawDocumentBuf],
) -> Result<Frequencies> {
    let mut frequencies = Frequencies::new();
    for (number, document) in documents.iter().enumerate() {
        corpus.poll(document.as_bytes().len() * 8)?;
        let mut failure = None;
        let _ = each_leaf(corpus.definition, document, |path, leaf| {
            if let Leaf::Scalar(Scalar::String(text), FieldType::Text(variants)) = leaf {
                for text_type in variants.iter().filter(|it| it.indexes(text)) {
                    if let Err(error) = count_text(
                        corpus,
                        budget,
                        number,
                        path,
                        text_type,
                        text,
                        &mut frequencies,
                    ) {
                        failure = Some(error);
                        return ControlFlow::Break(());
                    }
                }
            }
            ControlFlow::Continue(())
        });
        failure.map_or(Ok(()), Err)?;
    }
    Ok(frequencies)
}

fn count_text(
    corpus: &Corpus<'_>,
    budget: &AnalysisBudget,
    document: usize,
    path: &str,
    text_type: &TextType,
    text: &str,
    frequencies: &mut Frequencies,
) -> Result<()> {
    corpus.poll(text.len())?;
    let name = Kind::Text.field_name(path, &text_type.variant);
    let statistics = corpus.field(&name)?;
    // Removed documents must not decide what the budget is spent on.
    if statistics.totals.documents == 0 {
        return Ok(());
    }
    let fields = Vec::from_iter(statistics.fields.into_iter().flatten());
    let is_indexed = |term: &str| {
        fields
            .iter()
            .any(|it| it.postings(term.as_bytes()).is_some())
    };
    let terms = frequencies
        .entry((path.to_owned(), text_type.variant.clone()))
        .or_default();
    let sink: Sink<'_> = &mut |token| {
        if let Some(known) = terms.get_mut(token.term) {
            if text_type.detail != Detail::Documents || known.last_document != document {
                known.count += 1;
            }
            known.last_document = document;
        } else if is_indexed(token.term) {
            let first = Frequency {
                count: 1,
                last_document: document,
            };
            terms.insert(token.term.to_owned(), first);
        }
        ControlFlow::Continue(())
    };
    corpus.analyze(budget, || {
        text_type.analyzer.analyze_within(text, budget, sink)
    })
}
