//! Counts the matches in the buckets of facets. A document counts once in each bucket in which it
//! has a value.

use std::collections::BTreeMap;

use bson::RawBsonRef;
use document::raw::DocumentWriter;
use document::validate::DOCUMENT_BYTES_MAX;

use super::bind::Binder;
use super::bind_values::{equal_range, needs_type};
use super::corpus::{Corpus, PerPart};
use super::plan::Match;
use crate::definition::ValueType;
use crate::index::Column;
use crate::query::facet::{Buckets, Facet};
use crate::query::operator::{Operator, OperatorKind};
use crate::syntax::{Result, invalid};
use crate::value::Scalar;

pub(super) struct BoundFacet<'a> {
    facet: &'a Facet,
    value_type: ValueType,
    columns: PerPart<Option<&'a Column>>,
}

pub(super) fn bind<'a>(corpus: &Corpus<'a>, facets: &'a [Facet]) -> Result<Vec<BoundFacet<'a>>> {
    let bind_one = |facet: &'a Facet| {
        let (sample, type_names) = match &facet.buckets {
            Buckets::Strings { .. } => (&Scalar::String(String::new()), "token or stringFacet"),
            Buckets::Ranges { boundaries, .. } => match &boundaries[0].0 {
                date @ Scalar::Date(_) => (date, "date or dateFacet"),
                number => (number, "number or numberFacet"),
            },
        };
        let types = corpus
            .definition
            .value_types(&facet.path)
            .filter(|it| it.accepts(sample));
        let value_type = types.max_by_key(|it| it.is_facet_only);
        let value_type = value_type.ok_or_else(|| needs_type(&facet.path, type_names))?;
        Ok(BoundFacet {
            facet,
            value_type,
            columns: corpus.columns(&value_type.field_name(&facet.path)),
        })
    };
    facets.iter().map(bind_one).collect()
}

/// Appends the field `facet` to `out`, if there are facets. `matches` must be the matches of
/// `operator`.
pub(super) fn write(
    corpus: &Corpus<'_>,
    facets: &[BoundFacet<'_>],
    operator: &Operator,
    matches: &[Vec<Match>],
    out: &mut DocumentWriter,
) -> Result<()> {
    if facets.is_empty() {
        return Ok(());
    }
    out.open_document("facet");
    for bound in facets {
        // Count this as work, because `is_exempt` may compare up to a million names.
        corpus.poll(4096)?;
        let name = &bound.facet.name;
        out.open_document(name);
        out.open_array("buckets");
        if is_exempt(name, operator) {
            let plan = Binder::new(corpus, None, Some(name)).bind(operator)?;
            bound.write_buckets(corpus, &corpus.matches(&plan)?, out)?;
        } else {
            bound.write_buckets(corpus, matches, out)?;
        }
        out.close();
        out.close();
    }
    out.close();
    Ok(())
}

/// Whether any `doesNotAffect` names the facet.
fn is_exempt(facet: &str, operator: &Operator) -> bool {
    let clauses = match &operator.kind {
        OperatorKind::Compound(it) => &[&it.must, &it.filter, &it.should, &it.must_not][..],
        _ => &[],
    };
    operator.unaffected_facets.iter().any(|name| name == facet)
        || clauses
            .iter()
            .copied()
            .flatten()
            .any(|it| is_exempt(facet, it))
}

impl<'a> BoundFacet<'a> {
    fn write_buckets(
        &self,
        corpus: &Corpus<'_>,
        matches: &[Vec<Match>],
        out: &mut DocumentWriter,
    ) -> Result<()> {
        let mut write = |id: RawBsonRef<'_>, count: i64| {
            out.push_open_document();
            out.append("_id", id);
            out.i64("count", count);
            out.close();
            if out.len() > DOCUMENT_BYTES_MAX {
                return Err(invalid(format!(
                    "the facets exceed {DOCUMENT_BYTES_MAX} bytes"
                )));
            }
            Ok(())
        };
        match &self.facet.buckets {
            Buckets::Strings { count_max } => {
                let mut counts = BTreeMap::<&[u8], i64>::new();
                self.visit(corpus, matches, |_, value| {
                    *counts.entry(value).or_default() += 1
                })?;
                let mut counts = Vec::from_iter(counts);
                counts.sort_by_key(|(_, count)| -count);
                for (value, count) in counts.into_iter().take(*count_max) {
                    write(RawBsonRef::String(&String::from_utf8_lossy(value)), count)?;
                }
            }
            Buckets::Ranges {
                boundaries,
                default,
            } => {
                let starts: Vec<_> = boundaries
                    .iter()
                    .map(|it| equal_range(self.value_type, &it.0).start)
                    .collect();
                // The last bucket counts the values outside the boundaries.
                let outside = starts.len() - 1;
                let mut buckets = vec![(0, None); starts.len()];
                self.visit(corpus, matches, |document, value| {
                    let bucket = starts
                        .partition_point(|start| **start <= *value)
                        .checked_sub(1);
                    let (count, last_document) = &mut buckets[bucket.unwrap_or(outside)];
                    *count += i64::from(last_document.replace(document) != Some(document));
                })?;
                for ((_, id), (count, _)) in boundaries.iter().zip(&buckets[..outside]) {
                    write(id.as_raw_bson_ref(), *count)?;
                }
                if let Some(default) = default {
                    write(RawBsonRef::String(default), buckets[outside].0)?;
                }
            }
        }
        Ok(())
    }

    /// Visits each value of each match, with the part and number of its document.
    fn visit(
        &self,
        corpus: &Corpus<'_>,
        matches: &[Vec<Match>],
        mut visit: impl FnMut((usize, u32), &'a [u8]),
    ) -> Result<()> {
        for (part, (column, matches)) in self.columns.iter().zip(matches).enumerate() {
            let Some(column) = column else {
                continue;
            };
            for found in matches {
                corpus.poll(1)?;
                for value in column.values_of(found.number) {
                    corpus.poll(8)?;
                    visit((part, found.number), value);
                }
            }
        }
        Ok(())
    }
}
