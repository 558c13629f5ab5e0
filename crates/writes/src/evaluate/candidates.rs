//! The documents on which a statement is evaluated: its search's candidates, or the `_id`s that
//! its filter lists.

use std::collections::BTreeSet;

use bson::{RawBson, RawBsonRef};
use state_machine::IdKey;
use state_machine::catalog::time_series::Candidate;

use crate::contents::Contents;

/// The documents that a statement may change.
#[derive(Default)]
pub(super) struct Candidates {
    pub keys: Vec<IdKey>,
    /// `keys` in the planner's form. Empty unless the statement is `multi`.
    pub names: Vec<RawBson>,
    /// For a claim (a sorted write), the predicted version of the document it picked, which is the
    /// only one in `keys`.
    pub picked: Option<Contents>,
    /// Set if the filter can also match documents that are not in `keys`, so that the planner must
    /// search again if no candidate matches.
    pub may_be_stale: bool,
    /// Set if the statement's result is wrong when a document that is not in `keys` matches.
    pub may_miss_matches: bool,
}

impl Candidates {
    /// Uses the planner's candidates or, if there are none, the `_id`s that the filter lists.
    pub(super) fn new(
        keys: Vec<IdKey>,
        named: &[RawBson],
        listed: Option<Vec<RawBsonRef<'_>>>,
        multi: bool,
    ) -> Candidates {
        if keys.is_empty() {
            let may_miss_matches = listed.is_none();
            let listed = listed.unwrap_or_default();
            let names = listed.iter().filter(|_| multi);
            return Candidates {
                keys: listed.iter().copied().map(IdKey::of).collect(),
                names: names.copied().map(RawBson::from).collect(),
                may_miss_matches,
                ..Candidates::default()
            };
        }
        let is_exhaustive = listed.is_some_and(|listed| {
            let keys: BTreeSet<&IdKey> = keys.iter().collect();
            listed.into_iter().all(|id| keys.contains(&IdKey::of(id)))
        });
        Candidates {
            keys,
            names: if multi { named.to_vec() } else { Vec::new() },
            picked: None,
            may_be_stale: !is_exhaustive,
            may_miss_matches: multi && !is_exhaustive,
        }
    }

    pub(super) fn of_measurements(named: &[RawBson]) -> Candidates {
        let mut candidates = Candidates::default();
        for name in named {
            if let Candidate::At(key) = Candidate::parse(name.as_raw_bson_ref()) {
                candidates.keys.push(IdKey::from_bytes(key.encode()));
                candidates.names.push(name.clone());
                candidates.may_be_stale = true;
            }
        }
        candidates
    }
}
