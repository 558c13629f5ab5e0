//! A deterministic meter that counts and limits the work and memory of one evaluation.
//!
//! A filter or update can cost the product of its own size and the document's, or more. Apply must
//! be deterministic and cannot use a timeout, so it runs the statements of the third
//! [`crate::Edition`], partial filters and geospatial keys inside [`metered`]. Reads, and writes
//! that the leader evaluates, are bounded by their operation's deadline and memory limit instead.
//! They use the meter only to validate a geometry, to compare two geometries in interruptible
//! steps, and to limit the explanation of a validation failure.
//!
//! Evaluation code reports its work with [`charge`] and [`hold`], which do nothing outside a
//! metered scope. Once a limit is exceeded, the whole scope fails. Code that cannot return an error
//! may then stop early with any result, because the scope discards that result.
//!
//! The charges decide which log entries fail, so a charge that a frozen edition can reach must
//! never change. Charges depend on BSON sizes only, never on caches or `size_of`. Code that only
//! the current edition reaches needs no charges.
//!
//! The meter is this crate's only thread-local value in a release build. Charges arise in the path
//! lookups, predicates and operators that all editions share, so a parameter would burden every
//! caller for the sake of the few that are metered.

use std::cell::Cell;

use bson::RawBsonRef;

use crate::{DocumentError, ErrorKind};

/// Steps that an evaluation may take regardless of the size of its input.
pub const BASE_STEPS: u64 = 1 << 24;
/// Additional steps for each byte of input.
pub const STEPS_PER_INPUT_BYTE: u64 = 8;
/// Bytes of intermediate values that an evaluation may hold at once.
const HELD_BYTES_MAX: usize = 128 << 20;
/// The number of bytes read or copied that count as one step.
const BYTES_PER_STEP: usize = 64;

/// The limits of a metered scope.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// The maximum total number of steps.
    pub steps: u64,
    /// The maximum number of bytes held at once.
    pub bytes: usize,
}

impl Limits {
    /// The limits for evaluating a document of `input_bytes`.
    pub fn for_input(input_bytes: usize) -> Limits {
        Limits {
            steps: BASE_STEPS + STEPS_PER_INPUT_BYTE * input_bytes as u64,
            bytes: HELD_BYTES_MAX,
        }
    }
}

/// The limit that an evaluation exceeded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Exceeded {
    /// The step limit, [`Limits::steps`].
    #[error(
        "the write exceeds the work limit of {0} steps; simplify its filter, update or validator"
    )]
    Steps(u64),
    /// The memory limit, [`Limits::bytes`].
    #[error("the write needs more than {0} bytes for intermediate values")]
    Bytes(usize),
}

impl From<Exceeded> for DocumentError {
    fn from(exceeded: Exceeded) -> DocumentError {
        let kind = match exceeded {
            Exceeded::Steps(_) => ErrorKind::BadValue,
            Exceeded::Bytes(_) => ErrorKind::ExceededMemoryLimit,
        };
        DocumentError::new(kind, exceeded.to_string())
    }
}

/// Runs `evaluate` within `limits`, and returns its result and the number of steps taken. If a
/// limit was exceeded, that number is `limits.steps`. An enclosing scope is not charged.
pub fn metered<T>(limits: Limits, evaluate: impl FnOnce() -> T) -> (Result<T, DocumentError>, u64) {
    let _restore = Restore(METER.replace(Some(Meter {
        limits,
        steps: 0,
        bytes: 0,
        exceeded: None,
    })));
    let value = evaluate();
    let meter = METER.get().expect("inner scopes restore the meter");
    match meter.exceeded {
        None => (Ok(value), meter.steps),
        Some(exceeded) => (Err(exceeded.into()), limits.steps),
    }
}

/// Whether this thread is inside [`metered`].
#[inline]
pub fn is_metered() -> bool {
    METER.get().is_some()
}

/// Charges one operation that reads or copies `bytes`.
#[inline]
pub fn charge(bytes: usize) -> Result<(), Exceeded> {
    charge_steps(1 + bytes / BYTES_PER_STEP)
}

/// Charges for reading or copying `bytes`, without the base step of an operation.
#[inline]
pub fn charge_bytes(bytes: usize) -> Result<(), Exceeded> {
    charge_steps(bytes / BYTES_PER_STEP)
}

/// Charges one operation on `value`.
#[inline]
pub fn charge_value(value: RawBsonRef<'_>) -> Result<(), Exceeded> {
    charge(value_bytes(value))
}

/// Charges a number of small operations.
#[inline]
pub fn charge_steps(steps: usize) -> Result<(), Exceeded> {
    update(|meter| meter.steps += steps as u64)
}

/// Charges for producing `bytes` that stay in memory until [`release_to`] or the end of the scope.
#[inline]
pub fn hold(bytes: usize) -> Result<(), Exceeded> {
    update(|meter| meter.bytes += bytes)?;
    charge(bytes)
}

/// The bytes held now.
#[inline]
pub fn held() -> usize {
    METER.get().map_or(0, |meter| meter.bytes)
}

/// Releases held memory, so that only `bytes` remain held.
#[inline]
pub fn release_to(bytes: usize) -> Result<(), Exceeded> {
    update(|meter| meter.bytes = bytes)
}

/// The length of a variable-length value; 0 for other types.
#[inline]
pub fn value_bytes(value: RawBsonRef<'_>) -> usize {
    match value {
        RawBsonRef::String(text) | RawBsonRef::Symbol(text) | RawBsonRef::JavaScriptCode(text) => {
            text.len()
        }
        RawBsonRef::Document(document) => document.as_bytes().len(),
        RawBsonRef::Array(array) => array.as_bytes().len(),
        RawBsonRef::Binary(binary) => binary.bytes.len(),
        RawBsonRef::RegularExpression(regex) => regex.pattern.len() + regex.options.len(),
        RawBsonRef::JavaScriptCodeWithScope(code) => code.code.len() + code.scope.as_bytes().len(),
        // The `bson` library does not expose a DBPointer's fields, so measure its encoding.
        RawBsonRef::DbPointer(_) => bson::RawArrayBuf::from_iter([value]).as_bytes().len(),
        _ => 0,
    }
}

#[derive(Clone, Copy)]
struct Meter {
    limits: Limits,
    steps: u64,
    bytes: usize,
    exceeded: Option<Exceeded>,
}

thread_local! {
    static METER: Cell<Option<Meter>> = const { Cell::new(None) };
}

/// Restores the enclosing scope, also after a panic.
struct Restore(Option<Meter>);

impl Drop for Restore {
    fn drop(&mut self) {
        METER.set(self.0);
    }
}

#[inline]
fn update(change: impl FnOnce(&mut Meter)) -> Result<(), Exceeded> {
    let Some(mut meter) = METER.get() else {
        return Ok(());
    };
    if meter.exceeded.is_none() {
        change(&mut meter);
        if meter.steps > meter.limits.steps {
            meter.exceeded = Some(Exceeded::Steps(meter.limits.steps));
        } else if meter.bytes > meter.limits.bytes {
            meter.exceeded = Some(Exceeded::Bytes(meter.limits.bytes));
        }
        METER.set(Some(meter));
    }
    meter.exceeded.map_or(Ok(()), Err)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: Limits = Limits {
        steps: 10,
        bytes: 100,
    };

    #[test]
    fn an_ignored_error_still_fails_the_scope() {
        let outcome = metered(LIMITS, || {
            hold(101).ok();
            release_to(0).ok();
        });
        assert_eq!(outcome, (Err(Exceeded::Bytes(100).into()), 10));
        assert_eq!(charge_steps(1_000), Ok(()), "the scope has ended");
    }

    #[test]
    fn nested_scopes_are_independent() {
        let outcome = metered(LIMITS, || {
            assert!(metered(LIMITS, || charge_steps(11)).0.is_err());
            charge(128)
        });
        assert_eq!(outcome, (Ok(Ok(())), 3));
    }
}
