//! Limits on one evaluation: nested loops or repeated doubling could otherwise take unbounded time
//! and memory. Work is counted, not timed, so every replica fails at the same point.

use std::cell::Cell;

use bson::raw::RawBsonRef;
use document::{DocumentError, raw, work};

use super::value::Value;
use crate::interruption;
use crate::resources::TransientMemory;

/// The maximum total iterations of `$map`, `$filter` and `$reduce` in one evaluation that no client
/// can interrupt.
pub(crate) const ROUNDS_MAX: u64 = 1 << 24;
/// The maximum size of an intermediate value; stored and returned values have a lower limit.
pub(crate) const VALUE_BYTES_MAX: usize = 64 << 20;

/// The iterations of all loops of one evaluation.
#[derive(Debug, Default)]
pub(crate) struct Rounds(Cell<u64>);

impl Rounds {
    pub fn so_far(&self) -> u64 {
        self.0.get()
    }

    /// Counts one loop iteration.
    pub fn count_one(&self) -> Result<(), DocumentError> {
        let rounds = self.0.get() + 1;
        self.0.set(rounds);
        if rounds > ROUNDS_MAX && (work::is_metered() || !interruption::is_for_client()) {
            return Err(DocumentError::bad_value(format!(
                "an expression exceeds {ROUNDS_MAX} iterations of $map, $filter and $reduce for one document"
            )));
        }
        interruption::count(1)
    }
}

/// Rejects a value that exceeds the size limit.
pub(crate) fn check_bytes(bytes: usize) -> Result<(), DocumentError> {
    if bytes > VALUE_BYTES_MAX {
        // MongoDB's code and message for a buffer that exceeds its limit.
        return Err(DocumentError::location(
            13548,
            format!(
                "BufBuilder attempted to grow() to {bytes} bytes, past the {}MB limit.",
                VALUE_BYTES_MAX >> 20
            ),
        ));
    }
    Ok(())
}

/// Like [`check_bytes`], for a result that can be many times larger than its operands. Log entries
/// of the first two editions (`document::Edition`) were applied without this check, so for them the
/// limit is close to the maximum BSON length.
pub(crate) fn check_growth(bytes: usize) -> Result<(), DocumentError> {
    const UNMETERED_BYTES_MAX: usize = i32::MAX as usize - 2 * VALUE_BYTES_MAX;
    if bytes <= VALUE_BYTES_MAX {
        return Ok(());
    }
    if work::is_metered() || interruption::is_for_client() || bytes > UNMETERED_BYTES_MAX {
        work::charge(bytes)?;
        return check_bytes(bytes);
    }
    Ok(())
}

/// Keeps a result that is built piece by piece within the size and memory limits, and interruptible.
#[derive(Default)]
pub(super) struct Growth {
    bytes: usize,
    memory: TransientMemory,
}

impl Growth {
    pub fn add(&mut self, bytes: usize) -> Result<(), DocumentError> {
        self.bytes += bytes;
        check_bytes(self.bytes)?;
        self.memory.add(bytes)?;
        interruption::count(1)
    }

    /// Like `add`, given the new total.
    pub fn reach(&mut self, total_bytes: usize) -> Result<(), DocumentError> {
        self.add(total_bytes - self.bytes)
    }
}

/// The size of a string, document, array or binary value; 0 for other types.
pub(crate) fn bytes_of(value: RawBsonRef<'_>) -> usize {
    match value {
        RawBsonRef::String(text) => text.len(),
        RawBsonRef::Document(document) => document.as_bytes().len(),
        RawBsonRef::Array(array) => array.as_bytes().len(),
        RawBsonRef::Binary(binary) => binary.bytes.len(),
        _ => 0,
    }
}

/// The size of a computed value; 0 for a value that is borrowed from the document.
pub(super) fn owned_bytes(value: &Option<Value<'_>>) -> usize {
    match value {
        Some(Value::Owned(value)) => bytes_of(value.as_raw_bson_ref()),
        _ => 0,
    }
}

/// The maximum nesting depth of expressions and the values they compute.
pub(crate) const EXPRESSION_DEPTH_MAX: usize = 200;

/// The error for a computed value that is nested too deeply.
pub(crate) fn depth_limit_error(levels_max: usize) -> DocumentError {
    DocumentError::new(
        document::ErrorKind::Overflow,
        format!("Exceeded maximum nested object depth: {levels_max}"),
    )
}

/// Rejects a computed value that is nested too deeply.
pub(crate) fn check_depth(value: RawBsonRef<'_>) -> Result<(), DocumentError> {
    match raw::depth(value) > EXPRESSION_DEPTH_MAX {
        true => Err(depth_limit_error(EXPRESSION_DEPTH_MAX)),
        false => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bson::{Bson, Document, RawDocumentBuf, doc};

    use crate::expression::Expression;
    use crate::{Context, interruption};

    fn refused(expression: Document) -> i32 {
        refused_in(&Context::checking(), expression)
    }

    fn refused_in(context: &Context, expression: Document) -> i32 {
        let expression = RawDocumentBuf::try_from(expression).expect("BSON");
        let parsed = Expression::parse((&*expression).into(), context).expect("parses");
        let nothing = RawDocumentBuf::new();
        let error = parsed.evaluate(&nothing).expect_err("it takes too much");
        error.kind.code()
    }

    fn doubled(times: i32, start: impl Into<Bson>, twice: Document) -> Document {
        doc! { "$reduce": { "input": { "$range": [0, times] }, "initialValue": start.into(), "in": twice } }
    }

    #[test]
    fn exponentially_growing_values_fail_at_the_size_limit() {
        assert_eq!(
            refused(doubled(
                60,
                "ab",
                doc! { "$concat": ["$$value", "$$value"] }
            )),
            13548
        );
        let array = Bson::Array(vec![1.into()]);
        assert_eq!(
            refused(doubled(
                60,
                array,
                doc! { "$concatArrays": ["$$value", "$$value"] }
            )),
            13548
        );
        assert_eq!(
            refused(doubled(60, "a", doc! { "a": "$$value", "b": "$$value" })),
            13548
        );
        let replaced =
            doc! { "$replaceAll": { "input": "$$value", "find": "a", "replacement": "$$value" } };
        assert_eq!(refused(doubled(60, "aa", replaced)), 13548);
    }

    #[test]
    fn a_client_s_loop_has_no_iteration_limit() {
        struct Patient;
        impl interruption::Requester for Patient {
            fn has_given_up(&self) -> bool {
                false
            }
        }
        let rounds = super::Rounds(super::ROUNDS_MAX.into());
        assert!(interruption::during(Arc::new(Patient), || rounds.count_one()).is_ok());
        assert!(rounds.count_one().is_err());
    }

    #[test]
    #[ignore = "slow; .ci/run runs it"]
    fn nested_loops_fail_at_the_iteration_limit() {
        let range = doc! { "$range": [0, 100_000] };
        let nested = |condition: Bson| {
            let inner = doc! { "$filter": { "input": &range, "as": "inner", "cond": condition } };
            doc! { "$map": { "input": &range, "in": { "$size": inner } } }
        };
        assert_eq!(refused(nested(doc! { "$not": "$$this" }.into())), 2);
        // Later editions compute an inner loop once if it does not depend on the outer one.
        let logged = Context::checking().in_edition(document::Edition::LAST_FROZEN);
        assert_eq!(refused_in(&logged, nested(false.into())), 2);
    }
}
