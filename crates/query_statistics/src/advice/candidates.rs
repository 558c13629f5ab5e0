//! The indexes that might serve a read: equality fields first, then the sort, then a range.

use std::cmp::Reverse;

use document::raw;
use query_language::filter::outline::{Outline, Test};
use query_language::filter::written::WrittenFilter;

use super::probe::{Consumer, Probe};
use crate::query::whole;

const FIELDS_MAX: usize = 6;
const BRANCHES_MAX: usize = 4;
const RANGES_MAX: usize = 3;

/// The paths and directions of an index.
pub(super) type Key = Vec<(String, i32)>;

/// The conditions of a filter that can bound an index scan.
#[derive(Clone, Default, PartialEq)]
pub(super) struct Conditions {
    all: Vec<(Test, String)>,
    /// The distinct branches of one `$or`.
    any: Vec<Conditions>,
}

impl Conditions {
    pub fn of(filters: &[WrittenFilter]) -> Conditions {
        let mut conditions = Conditions::default();
        for filter in filters {
            conditions.require(&filter.outline());
        }
        conditions
    }

    /// Whether every match passes a test of `path`.
    pub fn tests(&self, path: &str) -> bool {
        self.all.iter().any(|it| it.1 == path)
    }

    fn require(&mut self, outline: &Outline) {
        match outline {
            Outline::All(all) => all.iter().for_each(|it| self.require(it)),
            Outline::Any(branches) => self.branches(branches),
            Outline::Test(test, path) => self.add(*test, path),
        }
    }

    fn branches(&mut self, members: &[Outline]) {
        let mut distinct = Vec::new();
        for member in members {
            let mut branch = Conditions::default();
            branch.require(member);
            distinct.extend((!distinct.contains(&branch)).then_some(branch));
            if distinct.len() > BRANCHES_MAX {
                return;
            }
        }
        if let [only] = &distinct[..] {
            only.all
                .iter()
                .for_each(|it| self.add(it.0.max(Test::OneOf), &it.1));
        } else if self.any.is_empty() {
            self.any = distinct;
        }
    }

    fn add(&mut self, test: Test, path: &str) {
        if let Some(known) = self.all.iter_mut().find(|it| it.1 == path) {
            known.0 = test.min(known.0);
        } else if self.all.len() < 4 * FIELDS_MAX {
            self.all.push((test, path.to_owned()));
        }
    }

    /// The keys, the likeliest first.
    fn keys(&self, sort: &Key, others: &[Conditions]) -> Vec<Key> {
        // Fields that many queries test come first, so that those queries can share the index.
        let mut all = self.all.clone();
        all.sort_by_cached_key(|it| {
            (
                it.0,
                Reverse(others.iter().filter(|other| other.tests(&it.1)).count()),
            )
        });
        let fields = Vec::from_iter(all.iter().map(|it| (it.1.clone(), 1)));
        let (equal, ranges) = fields.split_at(all.partition_point(|it| it.0 < Test::Range));
        let ranges = &ranges[..ranges.len().min(RANGES_MAX)];
        let mut keys = vec![[equal, sort].concat()];
        for range in ranges.chunks(1) {
            keys.extend([[equal, sort, range].concat(), [equal, range].concat()]);
        }
        // No index can have two arrays.
        keys.extend(equal.chunks(1).take(2).map(<[_]>::to_vec));
        for key in &mut keys {
            *key = distinct(std::mem::take(key), |a, b| a.0 == b.0);
            key.truncate(FIELDS_MAX);
        }
        keys
    }
}

/// The alternatives for a read. Each has one index, or one for each branch of an `$or`.
pub(super) fn alternatives(probe: &Probe<'_>, others: &[Conditions]) -> Vec<Vec<Key>> {
    let conditions = Conditions::of(&probe.filters);
    let sort = probe.sort.iter().flat_map(|it| raw::elements(it));
    let sort = sort.map(|it| {
        Some((it.name.to_owned(), whole(it.value())?.signum() as i32))
            .filter(|it| !it.0.starts_with('$'))
    });
    let sort: Key = match &probe.consumer {
        Consumer::Distinct(path) => vec![(path.clone(), 1)],
        _ => sort.collect::<Option<_>>().unwrap_or_default(),
    };
    let mut all = Vec::from_iter(
        conditions
            .keys(&sort, others)
            .into_iter()
            .map(|it| vec![it]),
    );
    for sort in [&sort, &Key::new()] {
        let keys = conditions.any.iter().map(|branch| {
            let mut both = branch.clone();
            conditions.all.iter().for_each(|it| both.add(it.0, &it.1));
            let has_range = both.all.iter().any(|it| it.0 == Test::Range);
            both.keys(sort, &[]).swap_remove(has_range.into())
        });
        all.push(distinct(keys.collect(), Key::eq));
    }
    all.retain(|keys| !keys.is_empty() && keys.iter().all(|it| !it.is_empty()));
    distinct(all, Vec::eq)
}

pub(super) fn distinct<T>(items: Vec<T>, are_equal: impl Fn(&T, &T) -> bool) -> Vec<T> {
    let mut kept = Vec::new();
    for item in items {
        kept.extend((!kept.iter().any(|it| are_equal(it, &item))).then_some(item));
    }
    kept
}
