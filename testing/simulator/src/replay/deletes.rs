//! Assigns deletions outside transactions to the statements that made them.
//!
//! A deletion leaves no marker, and concurrent deletes may match the same documents. Each deletion
//! therefore has a list of possible authors, and a bipartite matching (Kuhn's algorithm) decides
//! whether the counts in the replies add up.

use std::collections::{BTreeMap, BTreeSet};

/// How many documents a delete removed.
#[derive(Clone, Copy)]
pub(super) enum Quota {
    Exactly(usize),
    /// Its reply has no count.
    AtMost(usize),
}

/// Why no assignment exists.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Mismatch {
    /// This statement reports more deletions than it can have made.
    Overcounted(i64),
    /// No statement reports the deletion at this index.
    Uncounted(usize),
}

/// `authors` lists, for each deletion, the keys of `quotas` that could have made it.
pub(super) fn assign(authors: &[Vec<i64>], quotas: &BTreeMap<i64, Quota>) -> Result<(), Mismatch> {
    let mut matching = Matching {
        authors,
        capacities: BTreeMap::new(),
        assigned: BTreeMap::new(),
    };
    // Exact quotas are filled first. Augmenting never reduces what a statement has.
    for (author, quota) in quotas {
        if let Quota::Exactly(count) = quota {
            matching.capacities.insert(*author, *count);
        }
    }
    let mut rest: Vec<usize> = (0..authors.len()).collect();
    rest.retain(|deletion| !matching.augment(*deletion, &mut BTreeSet::new()));
    for (author, count) in &matching.capacities {
        if matching.assigned.get(author).map_or(0, Vec::len) < *count {
            return Err(Mismatch::Overcounted(*author));
        }
    }
    for (author, quota) in quotas {
        if let Quota::AtMost(count) = quota {
            matching.capacities.insert(*author, *count);
        }
    }
    rest.retain(|deletion| !matching.augment(*deletion, &mut BTreeSet::new()));
    (rest.first()).map_or(Ok(()), |deletion| Err(Mismatch::Uncounted(*deletion)))
}

struct Matching<'a> {
    authors: &'a [Vec<i64>],
    capacities: BTreeMap<i64, usize>,
    assigned: BTreeMap<i64, Vec<usize>>,
}

impl Matching<'_> {
    /// Finds an author for a deletion, moving others if necessary.
    fn augment(&mut self, deletion: usize, visited: &mut BTreeSet<i64>) -> bool {
        for author in &self.authors[deletion] {
            if !visited.insert(*author) {
                continue;
            }
            let own = self.assigned.entry(*author).or_default();
            if own.len() < self.capacities.get(author).copied().unwrap_or(0) {
                own.push(deletion);
                return true;
            }
            let own = own.clone();
            if let Some(place) = own.iter().position(|it| self.augment(*it, visited)) {
                self.assigned.entry(*author).or_default()[place] = deletion;
                return true;
            }
        }
        false
    }
}
