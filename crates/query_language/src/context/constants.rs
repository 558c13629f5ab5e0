//! Values that are constant during one command: the time, variables and the random seed.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bson::raw::{RawBson, RawBsonRef};
use bson::{DateTime, RawArrayBuf, Timestamp};
use document::{DocumentError, work};

/// The constants of an evaluation.
#[derive(Debug, Clone, Default)]
pub(super) struct Constants {
    /// The time of `$$NOW`.
    pub now: Option<DateTime>,
    /// The value of `$$CLUSTER_TIME`.
    pub cluster_time: Option<Timestamp>,
    /// The value of `$$USER_ROLES`.
    pub user_roles: Option<Arc<RawArrayBuf>>,
    pub random_numbers: Option<Arc<RandomSequence>>,
    /// The variables by name; `None` stands for a missing value.
    variables: Arc<Vec<(String, Option<RawBson>)>>,
    /// Whether one of them is `CURRENT`, and in effect.
    pub binds_current: bool,
}

/// A deterministic sequence of random numbers, defined by the seed and the order of draws.
#[derive(Debug)]
pub(crate) struct RandomSequence {
    seed: u64,
    drawn: AtomicU64,
    /// See [`super::Context::with_repeatable_random`].
    pub is_repeatable: bool,
}

impl Constants {
    /// Constants with a time in milliseconds since the epoch and a random seed.
    pub fn at(now_ms: i64, random_seed: u64) -> Constants {
        Constants {
            now: Some(DateTime::from_millis(now_ms)),
            cluster_time: None,
            user_roles: None,
            random_numbers: Some(RandomSequence::new(random_seed, false)),
            variables: Arc::default(),
            binds_current: false,
        }
    }

    /// Adds variables; later ones shadow earlier ones of the same name.
    pub fn add(&mut self, more: impl IntoIterator<Item = (String, Option<RawBson>)>) {
        for (name, value) in self.variables.iter() {
            let value = value.as_ref().map(RawBson::as_raw_bson_ref);
            work::charge(name.len() + value.map_or(0, work::value_bytes)).ok();
        }
        let more = more
            .into_iter()
            .inspect(|it| self.binds_current |= it.0 == "CURRENT");
        Arc::make_mut(&mut self.variables).extend(more);
    }

    /// All variables, including shadowed ones.
    pub fn variables(&self) -> &[(String, Option<RawBson>)] {
        &self.variables
    }

    /// The value of a variable; `Some(None)` if it is defined but missing.
    pub fn variable(&self, name: &str) -> Option<Option<RawBsonRef<'_>>> {
        work::charge_steps(self.variables.len() / 8).ok()?;
        let found = self.variables.iter().rev().find(|(known, _)| known == name);
        found.map(|(_, value)| value.as_ref().map(RawBson::as_raw_bson_ref))
    }
}

impl RandomSequence {
    pub fn new(seed: u64, is_repeatable: bool) -> Arc<RandomSequence> {
        Arc::new(RandomSequence {
            seed,
            drawn: AtomicU64::new(0),
            is_repeatable,
        })
    }

    /// A new sequence with the same seed, positioned at its first number.
    pub fn restarted(&self) -> Arc<RandomSequence> {
        RandomSequence::new(self.seed, self.is_repeatable)
    }

    /// Draws the next 64 random bits.
    pub fn next(&self) -> u64 {
        splitmix::number_at(self.seed, self.drawn.fetch_add(1, Ordering::Relaxed))
    }

    /// Draws a number, and returns the seed and the number's position instead.
    pub fn next_position(&self) -> (u64, u64) {
        (self.seed, self.drawn.fetch_add(1, Ordering::Relaxed))
    }

    /// How many numbers have been drawn.
    pub fn drawn(&self) -> u64 {
        self.drawn.load(Ordering::Relaxed)
    }

    /// Maps 64 bits to [0, 1).
    pub fn fraction(bits: u64) -> f64 {
        (bits >> 11) as f64 / (1u64 << 53) as f64
    }
}

/// Validates a user variable's name. It must begin with a lower-case or non-ASCII character, except
/// for `CURRENT`, which may be rebound.
pub(crate) fn check_variable_name(name: &str) -> Result<(), DocumentError> {
    let invalid = |what: String| Err(DocumentError::failed_to_parse(what));
    let Some(first) = name.chars().next() else {
        return invalid("empty variable names are not allowed".to_owned());
    };
    if name == "CURRENT" {
        return Ok(());
    }
    if first.is_ascii() && !first.is_ascii_lowercase() {
        return invalid(format!(
            "'{name}' starts with an invalid character for a user variable name"
        ));
    }
    match name
        .chars()
        .find(|c| c.is_ascii() && !c.is_ascii_alphanumeric() && *c != '_')
    {
        Some(character) => invalid(format!(
            "'{name}' contains an invalid character for a variable name: '{character}'"
        )),
        None => Ok(()),
    }
}
