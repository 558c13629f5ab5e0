//! Memory that one evaluation or one parse holds until it returns.
//!
//! The size of each value is bounded, but the number of values is not: every level of an expression
//! holds its operands, and every reference to a variable is a copy. So large totals are charged to
//! the current operation, which may wait or fail. Applying a log entry is not part of an operation;
//! [`document::work`] bounds it instead.

use document::{DocumentError, work};

use super::memory::MemoryShare;
use super::operation::current_pool;
use crate::thread_scope;

/// Totals up to this size are not charged, so that ordinary evaluations never touch the shared
/// pool.
const BYTES_FREE: usize = 1 << 20;

/// A running total of bytes, whose charge is released on drop.
#[derive(Debug, Default)]
pub(crate) struct TransientMemory {
    bytes: usize,
    share: Option<Box<MemoryShare>>,
}

impl TransientMemory {
    /// Accounts for `bytes` more. May wait for memory.
    #[inline]
    pub fn add(&mut self, bytes: usize) -> Result<(), DocumentError> {
        self.bytes += bytes;
        if self.bytes <= BYTES_FREE {
            return Ok(());
        }
        self.charge()
    }

    #[cold]
    fn charge(&mut self) -> Result<(), DocumentError> {
        if work::is_metered() {
            return Ok(());
        }
        let new_share = || Box::new(MemoryShare::new(current_pool(), usize::MAX));
        self.share.get_or_insert_with(new_share).require(self.bytes)
    }
}

/// Ends the outermost [`parsing`], also after a panic.
struct Release;

impl Drop for Release {
    fn drop(&mut self) {
        replace_copies(None);
    }
}

/// Runs `parse`. Bytes that it reports to [`hold_copy`] stay charged until the outermost call
/// returns.
pub(crate) fn parsing<T>(parse: impl FnOnce() -> T) -> T {
    let is_outermost = thread_scope::with(|scope| scope.copies.borrow().is_none());
    let _release = is_outermost.then(|| {
        replace_copies(Some(TransientMemory::default()));
        Release
    });
    parse()
}

/// Accounts for `bytes` that a parser has copied. Call it wherever the same input may be copied any
/// number of times.
pub(crate) fn hold_copy(bytes: usize) -> Result<(), DocumentError> {
    work::hold(bytes)?;
    // Waiting for memory can run other code on this thread, so the cell is not kept borrowed.
    let Some(mut copies) = replace_copies(None) else {
        return Ok(());
    };
    let outcome = copies.add(bytes);
    replace_copies(Some(copies));
    outcome
}

fn replace_copies(copies: Option<TransientMemory>) -> Option<TransientMemory> {
    thread_scope::with(|scope| scope.copies.replace(copies))
}

#[cfg(test)]
mod tests {
    use bson::{Bson, Document, RawBson, bson, doc};

    use crate::Context;
    use crate::resources::Overdraft;
    use crate::resources::testing::FixedOverdraft;
    use crate::testing::raw;
    use crate::update::{Update, UpdateContext};

    #[test]
    fn an_update_is_bounded_by_the_memory_of_its_operation() {
        let text = "x".repeat(2 << 20);
        let context = Context::none().with_constants(&raw(doc! { "text": &text }));
        let document = raw(
            doc! { "_id": 1, "text": &text, "a": [{ "t": &text }, { "t": &text }, { "t": &text }] },
        );
        let copy = bson!({ "$concat": ["$text"] });
        let many = |value: Bson| (0..24).map(move |n| (format!("v{n}"), value.clone()));
        let nested = (0..24).fold(
            bson!(1),
            |inner, _| bson!({ "$cmp": [copy.clone(), inner] }),
        );
        let variables: Document = many(copy.clone()).collect();
        let references: Vec<Bson> = vec![bson!({ "$strLenBytes": "$$text" }); 24];
        for update in [
            bson!([{ "$set": { "x": nested } }]),
            bson!([{ "$set": { "x": { "$let": { "vars": variables, "in": 1 } } } }]),
            bson!([{ "$set": { "x": references } }]),
            bson!([{ "$set": { "a.t": "$text" } }]),
            bson!([{ "$set": { "x": { "$size": { "$map": { "input": "$a", "in": "$text" } } } } }]),
            bson!({ "$push": { "a": { "$each": [], "$sort": { "t": 1 } } } }),
        ] {
            let update = RawBson::try_from(update).expect("BSON");
            let run = |pool_bytes| {
                let overdraft = FixedOverdraft::new(pool_bytes, false);
                let outcome = overdraft.operation(|| {
                    let parsed = Update::parse_in(update.as_raw_bson_ref(), &[], &context)?;
                    parsed.apply(&document, &UpdateContext::default())
                });
                assert_eq!(overdraft.pool().held_bytes(), 0);
                outcome.err().map(|error| error.kind.code())
            };
            assert_eq!((run(128 << 20), run(4 << 20)), (None, Some(146)));
        }
    }
}
