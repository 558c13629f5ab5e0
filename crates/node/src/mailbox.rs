//! A bounded inbox that one thread drains in batches.
//!
//! Guarantees: items are delivered in FIFO order; `drain` returns all queued items at once, so a
//! wake-up costs one lock however many there are; only the first item wakes a sleeping reader.
//! [`Mailbox::offer`] rejects an item when `capacity` items are queued. [`Mailbox::push`] always
//! accepts it: it is for replies from the node's own threads, whose number is bounded by the
//! requests in flight.
//!
//! An inbox may have a [`Substitute`], which lets a sender do the sleeping reader's work instead of
//! waking it.

use std::sync::{OnceLock, Weak};
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};

/// The inbox of one worker thread.
pub struct Mailbox<T> {
    state: Mutex<State<T>>,
    filled: Condvar,
    capacity: usize,
    substitute: OnceLock<Weak<dyn Substitute>>,
}

/// Does the work of an inbox's sleeping reader on the sender's thread.
pub trait Substitute: Send + Sync {
    /// Processes the queued items without blocking. Returns false if the reader must be woken to
    /// process them instead.
    fn try_process(&self) -> bool;
}

/// When a sender wants its item processed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Urgency {
    /// The item is processed at once.
    Urgent,
    /// The item waits until the batch size given to [`Mailbox::wait_patiently`] is reached, or
    /// until an urgent item arrives.
    Patient,
}

struct State<T> {
    items: Vec<T>,
    reader_sleeps: bool,
    /// How many `Urgency::Patient` items must be queued before a sleeping reader is woken.
    enough: usize,
    closed: bool,
}

impl<T> Mailbox<T> {
    /// An empty inbox that rejects offers beyond `capacity` queued items.
    pub fn new(capacity: usize) -> Self {
        assert!(
            capacity > 0,
            "a mailbox that takes nothing would stall its node"
        );
        Mailbox {
            state: Mutex::new(State {
                items: Vec::new(),
                reader_sleeps: false,
                enough: 0,
                closed: false,
            }),
            filled: Condvar::new(),
            capacity,
            substitute: OnceLock::new(),
        }
    }

    /// Enables [`Mailbox::submit`] and [`Mailbox::report`] to use `substitute`.
    pub fn set_substitute(&self, substitute: Weak<dyn Substitute>) {
        let is_first = self.substitute.set(substitute).is_ok();
        assert!(is_first, "an inbox has one reader");
    }

    /// Queues `item`, or returns it if the inbox is full or closed.
    pub fn offer(&self, item: T) -> Result<(), T> {
        let mut state = self.state.lock();
        if state.closed || state.items.len() >= self.capacity {
            return Err(item);
        }
        self.put(&mut state, item);
        Ok(())
    }

    /// Like [`Mailbox::offer`], but may process the queued items on the calling thread. The caller
    /// must not hold any lock that processing them takes.
    pub fn submit(&self, item: T, urgency: Urgency) -> Result<(), T> {
        let mut state = self.state.lock();
        if state.closed || state.items.len() >= self.capacity {
            return Err(item);
        }
        state.items.push(item);
        if urgency == Urgency::Urgent || state.items.len() >= state.enough {
            self.substitute_or_wake(state);
        }
        Ok(())
    }

    /// Queues an item like [`Mailbox::submit`] with `Urgency::Patient`, but processes nothing, so
    /// the caller may hold a lock. It must call `process_enqueued` after releasing that lock.
    pub fn enqueue(&self, item: T) -> Result<(), T> {
        let mut state = self.state.lock();
        if state.closed || state.items.len() >= self.capacity {
            return Err(item);
        }
        state.items.push(item);
        Ok(())
    }

    /// Completes `enqueue`: if enough items are queued, processes them or wakes the reader.
    pub fn process_enqueued(&self) {
        let state = self.state.lock();
        if state.items.len() >= state.enough.max(1) {
            self.substitute_or_wake(state);
        }
    }

    /// Like [`Mailbox::push`], but may process the queued items on the calling thread, as
    /// [`Mailbox::submit`] does.
    pub fn report(&self, item: T) {
        let mut state = self.state.lock();
        if !state.closed {
            state.items.push(item);
            self.substitute_or_wake(state);
        }
    }

    fn substitute_or_wake(&self, state: MutexGuard<'_, State<T>>) {
        if !state.reader_sleeps {
            return;
        }
        drop(state);
        let substitute = self.substitute.get().and_then(Weak::upgrade);
        if !substitute.is_some_and(|substitute| substitute.try_process()) {
            self.wake_reader();
        }
    }

    /// For a [`Substitute`]: moves the queued items into `into` and returns true, unless the reader
    /// is awake or the inbox is closed. [`Mailbox::offer`] and [`Mailbox::push`] always wake the
    /// reader, so a substitute never receives their items.
    pub fn take_while_reader_sleeps(&self, into: &mut Vec<T>) -> bool {
        let mut state = self.state.lock();
        let is_allowed = state.reader_sleeps && !state.closed;
        if is_allowed {
            into.append(&mut state.items);
        }
        is_allowed
    }

    /// For a [`Substitute`]: changes how many `Urgency::Patient` items wake the sleeping reader.
    pub fn set_enough(&self, enough: usize) {
        let mut state = self.state.lock();
        if state.reader_sleeps {
            state.enough = enough;
            if !state.items.is_empty() && state.items.len() >= enough {
                self.wake(&mut state);
            }
        }
    }

    /// Wakes the reader if it is sleeping.
    pub fn wake_reader(&self) {
        self.wake(&mut self.state.lock());
    }

    /// Queues `item` regardless of the capacity. After [`Mailbox::close`] it is dropped.
    pub fn push(&self, item: T) {
        let mut state = self.state.lock();
        if !state.closed {
            self.put(&mut state, item);
        }
    }

    /// Like [`Mailbox::push`] for several items, which the reader receives in one batch.
    pub fn push_all(&self, mut items: Vec<T>) {
        if items.is_empty() {
            return;
        }
        let mut state = self.state.lock();
        if !state.closed {
            state.items.append(&mut items);
            self.wake(&mut state);
        }
    }

    /// Like [`Mailbox::push`], but does not wake the reader. The reader receives the item when its
    /// timeout expires or another item wakes it.
    pub fn push_patiently(&self, item: T) {
        let mut state = self.state.lock();
        if !state.closed {
            state.items.push(item);
        }
    }

    fn put(&self, state: &mut State<T>, item: T) {
        state.items.push(item);
        self.wake(state);
    }

    fn wake(&self, state: &mut State<T>) {
        if state.reader_sleeps {
            state.reader_sleeps = false;
            self.filled.notify_one();
        }
    }

    /// Waits for an item, for `timeout` or until the inbox is closed, then moves all items into
    /// `into`. Returns false when the inbox is closed and empty.
    pub fn drain(&self, into: &mut Vec<T>, timeout: Option<Duration>) -> bool {
        let mut state = self.state.lock();
        self.sleep(&mut state, timeout, 0);
        into.append(&mut state.items);
        !(state.closed && into.is_empty())
    }

    /// Waits like [`Mailbox::drain`], but leaves the items in the queue. `Urgency::Patient` items
    /// wake the reader only once `enough` of them are queued.
    pub fn wait_patiently(&self, timeout: Duration, enough: usize) {
        self.sleep(&mut self.state.lock(), Some(timeout), enough);
    }

    fn sleep(
        &self,
        state: &mut MutexGuard<'_, State<T>>,
        timeout: Option<Duration>,
        enough: usize,
    ) {
        if state.items.is_empty() && !state.closed {
            state.reader_sleeps = true;
            state.enough = enough;
            match timeout {
                Some(limit) => {
                    self.filled.wait_for(state, limit);
                }
                None => self.filled.wait(state),
            }
            state.reader_sleeps = false;
            state.enough = 0;
        }
    }

    /// Moves the queued items into `into` without waiting. Returns false when the inbox is closed
    /// and empty.
    pub fn take(&self, into: &mut Vec<T>) -> bool {
        let mut state = self.state.lock();
        into.append(&mut state.items);
        !(state.closed && into.is_empty())
    }

    /// Sleeps for `time` or until the inbox is closed, ignoring new items.
    pub fn rest(&self, time: Duration) {
        let mut state = self.state.lock();
        self.filled
            .wait_while_for(&mut state, |state| !state.closed, time);
    }

    /// Whether no item is queued.
    pub fn is_empty(&self) -> bool {
        self.state.lock().items.is_empty()
    }

    /// Whether the inbox was closed.
    pub fn is_closed(&self) -> bool {
        self.state.lock().closed
    }

    /// Rejects further items. The reader still receives the queued ones.
    pub fn close(&self) {
        let mut state = self.state.lock();
        state.closed = true;
        self.filled.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn a_full_mailbox_rejects_offers_but_accepts_pushes() {
        let mailbox = Mailbox::new(2);
        assert!(mailbox.offer(1).is_ok() && mailbox.offer(2).is_ok());
        assert_eq!(mailbox.offer(3), Err(3));
        mailbox.push(4);
        let mut items = Vec::new();
        assert!(mailbox.drain(&mut items, None));
        assert_eq!(items, [1, 2, 4]);
        mailbox.close();
        items.clear();
        assert!(!mailbox.drain(&mut items, None));
        assert_eq!(mailbox.offer(5), Err(5));
    }

    #[test]
    fn the_reader_is_woken_by_enough_patient_items_or_by_an_urgent_one() {
        for urgent in [false, true] {
            let mailbox = Arc::new(Mailbox::new(10));
            let reader = {
                let mailbox = Arc::clone(&mailbox);
                std::thread::spawn(move || {
                    let mut items = Vec::new();
                    mailbox.wait_patiently(Duration::from_secs(3600), 3);
                    mailbox.take(&mut items);
                    items
                })
            };
            while !mailbox.state.lock().reader_sleeps {
                std::thread::yield_now();
            }
            let submit = |item| mailbox.submit(item, Urgency::Patient).is_ok();
            assert!(submit(1) && submit(2));
            assert!(mailbox.state.lock().reader_sleeps);
            if urgent {
                mailbox.push(3);
            } else {
                assert!(submit(3));
            }
            assert_eq!(reader.join().expect("it does not panic"), [1, 2, 3]);
        }
    }

    #[test]
    fn a_patient_push_does_not_wake_the_reader_and_arrives_with_the_next_item() {
        let mailbox = Mailbox::new(10);
        let mut items = Vec::new();
        std::thread::scope(|scope| {
            scope.spawn(|| mailbox.drain(&mut items, Some(Duration::from_secs(3600))));
            while !mailbox.state.lock().reader_sleeps {
                std::thread::yield_now();
            }
            mailbox.push_patiently(1);
            assert!(mailbox.state.lock().reader_sleeps);
            mailbox.push(2);
        });
        assert_eq!(items, [1, 2]);
    }

    struct Collector {
        mailbox: Arc<Mailbox<u32>>,
        /// Locked by the test to make the substitute decline.
        processed: Mutex<Vec<u32>>,
    }

    impl Substitute for Collector {
        fn try_process(&self) -> bool {
            let processed = self.processed.try_lock();
            processed.is_some_and(|mut it| self.mailbox.take_while_reader_sleeps(&mut it))
        }
    }

    #[test]
    fn a_substitute_processes_items_in_order_and_the_reader_wakes_if_it_declines() {
        let mailbox = Arc::new(Mailbox::new(10));
        let collector = Arc::new(Collector {
            mailbox: mailbox.clone(),
            processed: Mutex::default(),
        });
        mailbox.set_substitute(Arc::<Collector>::downgrade(&collector));
        std::thread::scope(|scope| {
            scope.spawn(|| mailbox.wait_patiently(Duration::from_secs(3600), 3));
            while !mailbox.state.lock().reader_sleeps {
                std::thread::yield_now();
            }
            assert!(mailbox.submit(1, Urgency::Patient).is_ok());
            assert!(collector.processed.lock().is_empty());
            mailbox.report(2);
            mailbox.set_enough(0);
            assert!(mailbox.submit(3, Urgency::Patient).is_ok());
            let processed = collector.processed.lock();
            assert_eq!(*processed, [1, 2, 3]);
            assert!(mailbox.state.lock().reader_sleeps);
            mailbox.report(4);
        });
        // The reader has been woken, so the substitute no longer takes items.
        mailbox.report(5);
        let mut items = Vec::new();
        mailbox.take(&mut items);
        assert_eq!(items, [4, 5]);
    }

    #[test]
    fn a_rest_ends_when_the_inbox_is_closed() {
        let mailbox = Arc::new(Mailbox::new(1));
        let resting = {
            let mailbox = Arc::clone(&mailbox);
            std::thread::spawn(move || mailbox.rest(Duration::from_secs(3600)))
        };
        mailbox.push(1);
        mailbox.close();
        resting.join().expect("it does not panic");
    }
}
