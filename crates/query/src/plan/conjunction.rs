//! The conjunction of conditions in a filter or in one branch of a disjunction.

use std::ops::Bound;

use bson::RawBson;
use document::Collation;
use document::collation::holds_strings;
use query_language::filter::{
    Disjunct, Filter, GeoCondition, Interval, OnArrays, PathBounds, Presence,
};
use state_machine::catalog::{IndexEntry, IndexKind, PartialFilter};

/// Conditions that all have to hold.
pub(crate) struct Conjunction<'a> {
    pub bounds: Vec<PathBounds<'a>>,
    /// How many leading `bounds` come from the disjunction's branch and not from the enclosing
    /// filter.
    pub own_count: usize,
    /// Paths that must exist in a matching document.
    pub present: Vec<Presence<'a>>,
    /// Whether every condition has bounds.
    pub is_complete: bool,
    /// Whether a condition is a disjunction over several paths.
    pub has_disjunction: bool,
    source: Source<'a>,
    /// How strings are compared.
    pub collation: Option<&'a Collation>,
}

enum Source<'a> {
    Filter(&'a Filter),
    Disjunct(Disjunct<'a>),
}

impl<'a> Conjunction<'a> {
    pub fn of_filter(filter: &'a Filter, collation: Option<&'a Collation>) -> Conjunction<'a> {
        let all = filter.bounds(collation);
        Conjunction {
            own_count: all.paths.len(),
            bounds: all.paths,
            present: all.present,
            is_complete: all.is_complete,
            has_disjunction: all.has_disjunction,
            source: Source::Filter(filter),
            collation,
        }
    }

    pub fn of_disjunct(
        disjunct: Disjunct<'a>,
        collation: Option<&'a Collation>,
    ) -> Conjunction<'a> {
        let (all, own_count) = disjunct.bounds(collation);
        Conjunction {
            own_count,
            bounds: all.paths,
            present: all.present,
            is_complete: all.is_complete,
            has_disjunction: all.has_disjunction,
            source: Source::Disjunct(disjunct),
            collation,
        }
    }

    /// The branches of each disjunction that `bounds` do not express, if it has at most
    /// `branches_max`. None for the conjunction of a branch.
    pub fn disjunctions(&self, branches_max: usize) -> impl Iterator<Item = Vec<Conjunction<'a>>> {
        let filter = match self.source {
            Source::Filter(filter) if self.has_disjunction => Some(filter),
            _ => None,
        };
        // Splitting one disjunction takes time in proportion to the whole filter.
        let all = filter
            .into_iter()
            .flat_map(Filter::disjunctions)
            .take(branches_max);
        all.filter(move |it| it.len() <= branches_max)
            .map(|branches| {
                let branches = branches.into_iter();
                branches
                    .map(|it| Conjunction::of_disjunct(it, self.collation))
                    .collect()
            })
    }

    /// The branch of a disjunction that this is made from, if any.
    pub fn disjunct(&self) -> Option<&Disjunct<'a>> {
        match &self.source {
            Source::Filter(_) => None,
            Source::Disjunct(disjunct) => Some(disjunct),
        }
    }

    /// Whether any condition is unsatisfiable.
    pub fn is_unsatisfiable(&self) -> bool {
        self.bounds.iter().any(|bounds| bounds.intervals.is_empty())
    }

    /// Whether `bounds` can be used on `index`. Bounds with strings require the index to have the
    /// same collation, and some bounds are valid only if the path holds no arrays.
    pub fn suits(&self, bounds: &PathBounds<'_>, index: &IndexEntry) -> bool {
        let is_scalar = matches!(index.kind, IndexKind::Ordered | IndexKind::Hashed { .. });
        if matches!(bounds.on_arrays, OnArrays::Invalid)
            && (!is_scalar || index.may_hold_arrays(&bounds.path))
        {
            return false;
        }
        let end_has_strings = |end: &Bound<RawBson>| match end {
            Bound::Unbounded => false,
            Bound::Included(value) | Bound::Excluded(value) => {
                holds_strings(value.as_raw_bson_ref())
            }
        };
        let has_strings =
            |one: &Interval| end_has_strings(&one.lower) || end_has_strings(&one.upper);
        let wanted = self.collation.filter(|_| bounds.collated);
        index.collation.as_ref() == wanted || !bounds.intervals.iter().any(has_strings)
    }

    /// The `$geoWithin` and `$geoIntersects` conditions.
    pub fn geo_conditions(&self) -> Vec<GeoCondition> {
        match &self.source {
            Source::Filter(filter) => filter.geo_conditions(),
            Source::Disjunct(disjunct) => disjunct.geo_conditions(),
        }
    }

    pub fn needs(&self, path: &str) -> bool {
        // A field below `$elemMatch` has bounds only if it must exist.
        let is_in_member = |bounds: &PathBounds<'_>| {
            matches!(bounds.on_arrays, OnArrays::Member(_)) && bounds.path == path
        };
        self.bounds.iter().any(is_in_member)
            || match &self.source {
                Source::Filter(filter) => filter.needs(path),
                Source::Disjunct(disjunct) => disjunct.needs(path),
            }
    }

    pub fn implies_partial_filter(&self, partial: &PartialFilter) -> bool {
        match &self.source {
            Source::Filter(filter) => partial.is_implied_by(filter),
            Source::Disjunct(disjunct) => partial.is_implied_by_disjunct(disjunct),
        }
    }
}
