//! Cooperative interruption of long evaluations.
//!
//! A client can make one evaluation arbitrarily long, with thousands of groups in a regular
//! expression or arrays of millions of members. Such code counts its steps here, and this module
//! periodically polls the requester that the caller installed with [`during`]. Applying a log entry
//! must be deterministic, so it has no requester and is never interrupted.
//!
//! Code that cannot return the error may stop with any answer: the interruption also fails the
//! enclosing `try_matches`, `validates` or update.

use std::sync::Arc;

use document::{DocumentError, ErrorKind};

pub use crate::thread_scope::Requester;
use crate::{failure, thread_scope};

/// Steps between two polls. A step is roughly the cost of reading a small value.
const STEPS_PER_POLL: u32 = 1 << 14;
/// The bytes that [`count_bytes`] counts as one step. The figure is high because most operations
/// read only part of a value.
const BYTES_PER_STEP: usize = 256;

/// Restores the previous requester on drop, including during a panic.
struct Restore(Option<Arc<dyn Requester>>);

impl Drop for Restore {
    fn drop(&mut self) {
        replace_requester(self.0.take());
    }
}

/// Runs `work` on this thread, interruptible by `requester`.
pub fn during<T>(requester: Arc<dyn Requester>, work: impl FnOnce() -> T) -> T {
    // A poll that is due was caused by earlier work on this thread, so reset the counter.
    if counted_steps() >= STEPS_PER_POLL {
        set_counted_steps(0);
    }
    let _restore = Restore(replace_requester(Some(requester)));
    work()
}

/// Runs `work` without a requester, as when a log entry is applied, so that its result does not
/// depend on the client.
pub fn uninterrupted<T>(work: impl FnOnce() -> T) -> T {
    let _restore = Restore(replace_requester(None));
    work()
}

/// Counts completed or upcoming steps; fails once the operation is interrupted.
#[inline]
pub fn count(steps: usize) -> Result<(), DocumentError> {
    let counted =
        u32::try_from(steps).map_or(u32::MAX, |steps| counted_steps().saturating_add(steps));
    if counted < STEPS_PER_POLL {
        set_counted_steps(counted);
        return Ok(());
    }
    poll_requester()
}

/// [`count`] for one operation that may read all of a value of `bytes`.
#[inline]
pub(crate) fn count_bytes(bytes: usize) -> Result<(), DocumentError> {
    count(1 + bytes / BYTES_PER_STEP)
}

/// [`note`] for an operation that may read all of a value of `bytes`.
#[inline]
pub(crate) fn note_bytes(bytes: usize) {
    note(bytes / BYTES_PER_STEP);
}

/// Whether the work is done for a client: reading, planning or answering a command. Checks that
/// depend on this reject input before it reaches the log, so they may differ between releases.
pub fn is_for_client() -> bool {
    thread_scope::with(|scope| scope.requester.borrow().is_some())
}

/// Counts steps in code that cannot fail; the next [`count`] includes them.
#[inline]
pub fn note(steps: usize) {
    let steps = u32::try_from(steps).unwrap_or(u32::MAX);
    set_counted_steps(counted_steps().saturating_add(steps));
}

#[inline]
fn counted_steps() -> u32 {
    thread_scope::with(|scope| scope.steps.get())
}

#[inline]
fn set_counted_steps(steps: u32) {
    thread_scope::with(|scope| scope.steps.set(steps));
}

fn replace_requester(requester: Option<Arc<dyn Requester>>) -> Option<Arc<dyn Requester>> {
    thread_scope::with(|scope| scope.requester.replace(requester))
}

#[cold]
fn poll_requester() -> Result<(), DocumentError> {
    let is_over = thread_scope::with(|scope| {
        let requester = scope.requester.borrow();
        requester.as_ref().is_some_and(|it| it.has_given_up())
    });
    if !is_over {
        set_counted_steps(0);
        return Ok(());
    }
    // A loop that drops the error must fail again at its next step.
    set_counted_steps(STEPS_PER_POLL);
    let error = DocumentError::new(ErrorKind::Interrupted, "operation was interrupted");
    failure::give_up(error.clone());
    Err(error)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use bson::{RawDocumentBuf, doc};

    use super::*;
    use crate::Context;
    use crate::expression::Expression;

    #[derive(Default)]
    struct Client(AtomicBool);

    impl Requester for Client {
        fn has_given_up(&self) -> bool {
            self.0.load(Ordering::Relaxed)
        }
    }

    #[test]
    fn a_long_expression_evaluation_is_interruptible() {
        let numbers = doc! { "$range": [0, 100_000] };
        let text = doc! { "$reduce": { "input": { "$range": [0, 100_000] }, "initialValue": "", "in": "abcabcabc" } };
        let expressions = [
            doc! { "$map": { "input": numbers.clone(), "in": { "$add": ["$$this", 1] } } },
            doc! { "$size": { "$filter": { "input": numbers, "cond": true } } },
            doc! { "$regexFindAll": { "input": "a".repeat(100_000), "regex": "a" } },
            text,
        ];
        let nothing = RawDocumentBuf::new();
        for expression in expressions {
            let specification = RawDocumentBuf::try_from(&expression).expect("BSON");
            let parsed = Expression::parse((&*specification).into(), &Context::checking())
                .expect("it parses");
            let client = Arc::new(Client::default());
            let evaluate = || {
                parsed
                    .evaluate(&nothing)
                    .map(drop)
                    .map_err(|error| error.kind)
            };
            assert_eq!(during(client.clone(), evaluate), Ok(()), "{expression}");
            client.0.store(true, Ordering::Relaxed);
            assert_eq!(
                during(client, evaluate),
                Err(ErrorKind::Interrupted),
                "{expression}"
            );
            assert_eq!(evaluate(), Ok(()), "nobody is asked outside");
        }
    }
}
