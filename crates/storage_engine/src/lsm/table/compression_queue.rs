//! Compresses a table's blocks on idle cores, while its builder fills the next ones.
//!
//! Blocks leave the queue in order and at a fixed distance from its end, so the tables do not depend on
//! scheduling. The builder compresses whatever no worker has taken.

use std::collections::VecDeque;
use std::sync::{Arc, LazyLock, OnceLock};

use parking_lot::Mutex;
use platform::IdleCores;

use super::compression::{Codec, Compressor};

/// The unit of work: about a millisecond.
const GROUP_BYTES: usize = 128 << 10;
const QUEUED_BYTES_MAX: usize = 1 << 20;
const WORKER_STACK_BYTES: usize = 1 << 20;

/// The workers of all compactions. They have their caller's priority, because it waits for them.
pub(crate) static CORES: LazyLock<IdleCores> =
    LazyLock::new(|| IdleCores::of_machine(WORKER_STACK_BYTES).at_own_priority());

/// Blocks of type `B` on their way through Zstandard.
pub(super) struct CompressionQueue<B> {
    open: Vec<B>,
    open_bytes: usize,
    groups: VecDeque<(Arc<Group<B>>, usize)>,
    unclaimed: Arc<Mutex<VecDeque<Arc<Group<B>>>>>,
}

/// Consecutive blocks that one thread compresses.
pub(super) struct Group<B> {
    pub blocks: Vec<B>,
    payloads: OnceLock<Vec<(Codec, Vec<u8>)>>,
}

impl<B: AsRef<[u8]>> Group<B> {
    /// Compresses the blocks, or waits for the thread that does.
    pub fn payloads(&self, compressor: &mut Compressor) -> &[(Codec, Vec<u8>)] {
        let compress = |block: &B| {
            let (codec, payload) = compressor.compress(Codec::Zstd, block.as_ref());
            (codec, payload.to_vec())
        };
        self.payloads
            .get_or_init(|| self.blocks.iter().map(compress).collect())
    }
}

impl<B: AsRef<[u8]> + Send + Sync + 'static> CompressionQueue<B> {
    pub fn new() -> Self {
        Self {
            open: Vec::new(),
            open_bytes: 0,
            groups: VecDeque::new(),
            unclaimed: Arc::default(),
        }
    }

    /// Adds a block. Every call must pass the same compressor, after its training.
    pub fn push(&mut self, block: B, compressor: &Compressor) {
        self.open_bytes += block.as_ref().len();
        self.open.push(block);
        if self.open_bytes < GROUP_BYTES {
            return;
        }
        self.end_group();
        if self.unclaimed.lock().len() > 2 && CORES.has_idle_core() {
            let (unclaimed, mut compressor) = (Arc::clone(&self.unclaimed), compressor.fork());
            let claim = move || unclaimed.lock().pop_front();
            CORES.spawn(move || {
                while !CORES.is_busy()
                    && let Some(group) = claim()
                {
                    group.payloads(&mut compressor);
                }
            });
        }
    }

    /// Removes the oldest group, if the queue is full or no block will follow.
    pub fn pop(&mut self, is_ending: bool, compressor: &mut Compressor) -> Option<Arc<Group<B>>> {
        if is_ending {
            self.end_group();
        } else if self.groups.iter().map(|it| it.1).sum::<usize>() <= QUEUED_BYTES_MAX {
            return None;
        }
        let (oldest, _) = self.groups.pop_front()?;
        let claim = || self.unclaimed.lock().pop_front();
        while oldest.payloads.get().is_none()
            && let Some(group) = claim()
        {
            group.payloads(compressor);
        }
        Some(oldest)
    }

    fn end_group(&mut self) {
        if !self.open.is_empty() {
            let group = Arc::new(Group {
                blocks: std::mem::take(&mut self.open),
                payloads: OnceLock::new(),
            });
            self.unclaimed.lock().push_back(Arc::clone(&group));
            self.groups
                .push_back((group, std::mem::take(&mut self.open_bytes)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_leave_in_order_and_with_the_same_payloads_whichever_thread_compresses_them() {
        let block = |number: usize| number.to_le_bytes().repeat(1 + number * number % 5_000);
        let (mut queue, compressor) = (
            CompressionQueue::<Vec<u8>>::new(),
            &mut Compressor::default(),
        );
        let (mut workers, mut done) = (Vec::new(), 0);
        for number in 0..400 {
            queue.push(block(number), compressor);
            if number % 20 == 0
                && let Some(group) = queue.unclaimed.lock().pop_front()
            {
                let mut own = compressor.fork();
                workers.push(std::thread::spawn(move || group.payloads(&mut own).len()));
            }
            while let Some(group) = queue.pop(number == 399, compressor) {
                for (codec, payload) in group.payloads(compressor) {
                    assert_eq!(
                        (*codec, &payload[..]),
                        compressor.compress(Codec::Zstd, &block(done))
                    );
                    done += 1;
                }
            }
            let held: usize = (done..=number).map(|it| block(it).len()).sum();
            assert!(held <= QUEUED_BYTES_MAX + GROUP_BYTES);
        }
        assert_eq!(done, 400);
        assert!(workers.into_iter().all(|it| it.join().unwrap() > 0));
    }
}
