//! Counts the matches in the buckets of facets. A document counts once in each bucket in which it
//! has a value.

use bson::RawBsonRef;
use document::raw::DocumentWriter;
use document::validate::DOCUMENT_BYTES_MAX;
use search_segments::{Field, compare};

use super::bind::Binder;
use super::bind_values::{equal_range, needs_type};
use super::corpus::{Corpus, PerPart};
use super::plan::{Match, Plan};
use super::string_counts::{Partition, STRINGS_BYTES_MAX, StringCounts};
use crate::query::facet::{Buckets, Facet};
use crate::query::operator::Operator;
use crate::syntax::{Result, invalid};
use crate::value::Scalar;

pub(super) struct BoundFacet<'a> {
    facet: &'a Facet,
    columns: PerPart<Option<Field<'a>>>,
    /// Whether `doesNotAffect` gives it matches of its own.
    pub is_exempt: bool,
    counts: Counts,
}

enum Counts {
    Strings(StringCounts),
    /// The last bucket counts the values outside the boundaries.
    Ranges {
        starts: Vec<Vec<u8>>,
        counts: Vec<i64>,
    },
}

pub(super) fn bind<'a>(
    corpus: &Corpus<'a>,
    facets: &'a [Facet],
    operator: &Operator,
) -> Result<Vec<BoundFacet<'a>>> {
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
        let counts = match &facet.buckets {
            Buckets::Strings { .. } => Counts::Strings(StringCounts::new(
                Partition::ALL,
                STRINGS_BYTES_MAX / facets.len(),
            )),
            Buckets::Ranges { boundaries, .. } => Counts::Ranges {
                starts: Vec::from_iter(
                    boundaries
                        .iter()
                        .map(|it| equal_range(value_type, &it.0).start),
                ),
                counts: vec![0; boundaries.len()],
            },
        };
        // Count this as work, because `is_exempt` may compare up to a million names.
        corpus.poll(4096)?;
        Ok(BoundFacet {
            facet,
            columns: corpus.fields(&value_type.field_name(&facet.path)),
            is_exempt: is_exempt(&facet.name, operator),
            counts,
        })
    };
    facets.iter().map(bind_one).collect()
}

/// Appends the field `facet` to `out`, if there are facets. Those that are not exempt must have
/// counted the matches of `plan`.
pub(super) fn write<'a>(
    corpus: &Corpus<'a>,
    facets: Vec<BoundFacet<'a>>,
    operator: &'a Operator,
    plan: &Plan<'a>,
    out: &mut DocumentWriter,
) -> Result<()> {
    if facets.is_empty() {
        return Ok(());
    }
    out.open_document("facet");
    for mut bound in facets {
        let name = &bound.facet.name;
        out.open_document(name);
        out.open_array("buckets");
        if bound.is_exempt {
            let plan = Binder::new(*corpus, None, Some(name)).bind(operator)?;
            bound.count_all(corpus, &plan)?;
            bound.write_buckets(corpus, &plan, out)?;
        } else {
            bound.write_buckets(corpus, plan, out)?;
        }
        out.close();
        out.close();
    }
    out.close();
    Ok(())
}

/// Whether any `doesNotAffect` names the facet.
fn is_exempt(facet: &str, operator: &Operator) -> bool {
    let mut is_named = false;
    operator.each(&mut |it| is_named |= it.unaffected_facets.iter().any(|name| name == facet));
    is_named
}

impl BoundFacet<'_> {
    pub fn count(&mut self, corpus: &Corpus<'_>, part: usize, matches: &[Match]) -> Result<()> {
        let Some(mut column) = self.columns[part].map(|it| it.column()) else {
            return Ok(());
        };
        for found in matches {
            let values = column.values_of(found.number);
            corpus.poll(1 + 8 * values.len())?;
            match &mut self.counts {
                Counts::Strings(counts) => values.for_each(|value| counts.add(value)),
                Counts::Ranges { starts, counts } => {
                    // The values ascend, so only the outside bucket can recur after another.
                    let (outside, mut is_outside, mut previous) = (starts.len() - 1, false, 0);
                    for value in values {
                        let started = starts.partition_point(|start| compare(start, value).is_le());
                        if !(1..=outside).contains(&started) {
                            is_outside = true;
                        } else if std::mem::replace(&mut previous, started) != started {
                            counts[started - 1] += 1;
                        }
                    }
                    counts[outside] += i64::from(is_outside);
                }
            }
        }
        Ok(())
    }

    fn count_all(&mut self, corpus: &Corpus<'_>, plan: &Plan<'_>) -> Result<()> {
        corpus.each_window(plan, None, |part, matches| {
            self.count(corpus, part, matches).map(|()| 0.0)
        })
    }

    fn write_buckets(
        mut self,
        corpus: &Corpus<'_>,
        plan: &Plan<'_>,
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
        match (&self.facet.buckets, &self.counts) {
            (
                Buckets::Ranges {
                    boundaries,
                    default,
                },
                Counts::Ranges { counts, .. },
            ) => {
                let ids = boundaries[..boundaries.len() - 1].iter();
                let ids = ids.map(|(_, id)| id.as_raw_bson_ref());
                let ids = ids.chain(default.as_deref().map(RawBsonRef::String));
                ids.zip(counts)
                    .try_for_each(|(id, count)| write(id, *count))
            }
            (Buckets::Strings { count_max }, _) => {
                let (mut best, mut partitions) = (Vec::new(), Vec::new());
                while let Counts::Strings(counts) = self.counts {
                    partitions.extend(counts.finish(&mut best, *count_max));
                    let Some(next) = partitions.pop() else {
                        break;
                    };
                    self.counts = Counts::Strings(StringCounts::new(next, STRINGS_BYTES_MAX));
                    self.count_all(corpus, plan)?;
                }
                best.iter().try_for_each(|(count, value)| {
                    write(RawBsonRef::String(&String::from_utf8_lossy(value)), count.0)
                })
            }
            _ => unreachable!("the counts are made for the buckets"),
        }
    }
}
