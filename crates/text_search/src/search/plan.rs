//! The query plan, which is a query resolved against the searched indexes, and Lucene's BM25.

use std::rc::Rc;

use search_segments::{Field, Impacts, PACK, Postings, Totals, ValueRange, decode_length};

use super::corpus::PerPart;
use super::join::Join;
use super::row_set::RowSet;
use crate::definition::Detail;
use crate::query::geo::GeoTest;
use crate::query::operator::Origin;
use crate::query::score::Function;
use crate::query::span::Span;
use crate::value::Kind;

pub(super) const K1: f32 = 1.2;
pub(super) const B: f32 = 0.75;

/// A matching document of one part. Lists of matches are sorted by document number.
#[derive(Debug, Clone, Copy)]
pub(super) struct Match {
    pub number: u32,
    pub score: f32,
}

pub(super) enum Plan<'a> {
    /// Every root document, with score 1.
    All,
    Term(Slot<'a>, Scorer),
    Phrase {
        slots: Vec<Slot<'a>>,
        slop: u32,
        scorer: Scorer,
    },
    /// A phrase with too many spellings to enumerate.
    SpelledPhrase {
        slots: Vec<Slot<'a>>,
        lasts: Vec<u32>,
        scorer: Scorer,
    },
    Span {
        slots: Vec<Slot<'a>>,
        span: &'a Span,
        scorer: Scorer,
    },
    /// The documents in these sets, with score 1.
    Rows(PerPart<RowSet<'a>>),
    /// The documents that have a value in one of `ranges` and that pass `test`.
    Values {
        columns: PerPart<Option<Field<'a>>>,
        ranges: Box<[ValueRange]>,
        test: ValueTest<'a>,
    },
    Boolean(Boolean<'a>),
    Join(Join<'a>),
    /// The documents that `knnBeta` has found.
    Nearest(PerPart<Vec<Match>>),
    Rescored {
        inner: Box<Plan<'a>>,
        function: &'a Function,
        fields: Vec<NumberField<'a>>,
    },
}

/// One term of a query.
pub(super) struct Slot<'a> {
    pub term: String,
    pub postings: PerPart<Option<Postings<'a>>>,
    /// The term's position within its phrase. Slots with the same offset are alternatives.
    pub offset: u32,
}

#[derive(Clone, Copy)]
pub(super) enum ValueTest<'a> {
    None,
    Geo(&'a GeoTest),
    Near {
        kind: Kind,
        origin: Origin,
        pivot: f64,
    },
}

/// A boolean combination of clauses. The score is the sum over the matching `must` and `should`
/// clauses, in their order.
#[derive(Default)]
pub(super) struct Boolean<'a> {
    pub must: Vec<Plan<'a>>,
    pub filter: Vec<Plan<'a>>,
    pub should: Vec<Plan<'a>>,
    pub must_not: Vec<Plan<'a>>,
    /// The minimum number of matching `should` clauses. Without `must` and `filter` clauses, at
    /// least one must match even if this is 0.
    pub should_min: usize,
}

pub(super) struct NumberField<'a> {
    pub kind: Kind,
    pub columns: PerPart<Option<Field<'a>>>,
}

/// The statistics and settings of a field that BM25 uses.
pub(super) struct FieldScorer {
    pub path: String,
    pub documents: u64,
    pub average_length: f32,
    has_norms: bool,
    pub detail: Detail,
    /// For each encoded length, `1 / (k1 * (1 - b + b * length / average_length))`.
    inverse_norms: [f32; 256],
}

pub(super) struct Scorer {
    pub field: Rc<FieldScorer>,
    pub boost: f32,
    pub idf: f32,
}

impl<'a> Plan<'a> {
    pub fn nothing() -> Plan<'a> {
        Plan::Boolean(Boolean::default())
    }

    pub fn any(mut should: Vec<Plan<'a>>) -> Plan<'a> {
        match should.len() {
            1 => should.remove(0),
            _ => Plan::Boolean(Boolean {
                should,
                ..Boolean::default()
            }),
        }
    }

    pub fn all(must: Vec<Plan<'a>>) -> Plan<'a> {
        Plan::Boolean(Boolean {
            must,
            ..Boolean::default()
        })
    }
}

impl Slot<'_> {
    /// The number of postings in a part.
    pub fn count(&self, part: usize) -> u32 {
        self.postings[part].as_ref().map_or(0, Postings::count)
    }
}

impl FieldScorer {
    pub fn new(path: &str, totals: Totals, has_norms: bool, detail: Detail) -> FieldScorer {
        let mut field = FieldScorer {
            path: path.to_owned(),
            documents: totals.documents,
            average_length: (totals.terms.max(1) as f64 / totals.documents.max(1) as f64) as f32,
            has_norms,
            detail,
            inverse_norms: [0.0; 256],
        };
        field.inverse_norms = std::array::from_fn(|norm| {
            1.0 / (K1 * ((1.0 - B) + B * field.length(norm as u8) / field.average_length))
        });
        field
    }

    pub fn length(&self, norm: u8) -> f32 {
        if self.has_norms {
            decode_length(norm) as f32
        } else {
            1.0
        }
    }

    /// The inverse document frequency of a term that occurs in `documents` documents.
    pub fn idf(&self, documents: u64) -> f32 {
        let others = self.documents.saturating_sub(documents);
        libm::log(1.0 + (others as f64 + 0.5) / (documents as f64 + 0.5)) as f32
    }
}

impl Scorer {
    /// The upper bound of a score.
    #[inline]
    pub fn weight(&self) -> f32 {
        self.boost * self.idf
    }

    /// The BM25 score, in Lucene's rearranged form, which is monotonic in float32. `norm` is the
    /// encoded field length.
    #[inline]
    pub fn score(&self, frequency: f32, norm: u8) -> f32 {
        self.saturate(frequency * self.field.inverse_norms[usize::from(norm)])
    }

    /// The upper bound of the scores in a pack.
    #[inline]
    pub fn best(&self, impacts: Impacts) -> f32 {
        let weighted = impacts.map(|it| it.0 as f32 * self.field.inverse_norms[usize::from(it.1)]);
        self.saturate(weighted.into_iter().fold(0.0, f32::max))
    }

    /// The table is read in a loop of its own, so that the divisions are vectorized.
    #[inline]
    pub fn score_all(&self, frequencies: &[u32], norms: &[u32], scores: &mut [f32; PACK]) {
        for (score, norm) in scores.iter_mut().zip(norms) {
            *score = self.field.inverse_norms[usize::from(*norm as u8)];
        }
        for (score, frequency) in scores.iter_mut().zip(frequencies) {
            *score = self.saturate(*frequency as f32 * *score);
        }
    }

    #[inline]
    fn saturate(&self, weighted_frequency: f32) -> f32 {
        let weight = self.weight();
        weight - weight / (1.0 + weighted_frequency)
    }
}
