//! Copies the documents of a dump in parallel, and compares them with a second read.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_128;

use super::catalog::{self, Collection, Source};
use super::output::Output;
use super::snapshot::{Reader, open_current};
use crate::TransferError;
use crate::dump_format::{OF_DATABASE, ROLES, USERS, VERSION};
use crate::member::{Member, documents};
use crate::progress::TransferProgress;

/// A dump in progress.
pub(super) struct Dump<'a> {
    collections: &'a [Collection],
    /// Indexes into `collections`. The largest collections come first, because they take longest.
    order: Vec<usize>,
    reader: &'a Reader<'a>,
    jobs: usize,
    quiet: bool,
    bytes_estimate: u64,
    /// For each collection, the sum of its documents' hashes; `None` if no comparison can follow. A
    /// sum ignores the order, which varies if a mongos merges the documents of several shards.
    sums: Option<Vec<Mutex<u128>>>,
}

/// The amount that one pass over the collections has read.
#[derive(Clone, Copy, Default)]
pub(super) struct Amount {
    pub bytes: u64,
    pub documents: u64,
}

struct Pass {
    progress: TransferProgress,
    amount: Mutex<Amount>,
}

impl<'a> Dump<'a> {
    pub fn new(
        member: &mut Member,
        collections: &'a [Collection],
        reader: &'a Reader<'a>,
        args: &super::DumpOptions,
        may_compare: bool,
    ) -> Dump<'a> {
        let mut size = |it: &Collection| Some(catalog::bytes(member, it.source.as_ref()?));
        let sizes: Vec<u64> = collections.iter().map(|it| size(it).unwrap_or(0)).collect();
        let mut order: Vec<usize> = (0..collections.len()).collect();
        order.sort_by_key(|place| std::cmp::Reverse(sizes[*place]));
        Dump {
            collections,
            order,
            reader,
            jobs: usize::from(args.parallel_collections),
            quiet: args.quiet,
            bytes_estimate: sizes.iter().sum(),
            sums: may_compare.then(|| collections.iter().map(|_| Mutex::new(0)).collect()),
        }
    }

    pub fn copy(&self, origin: &mut Member, output: &Output) -> Result<Amount, TransferError> {
        // Users, roles and the auth schema version are written first, because mongorestore looks
        // for them only at the start of an archive.
        let (first, rest): (Vec<usize>, Vec<usize>) = self.order.iter().partition(|place| {
            let name = &self.collections[**place].name;
            [USERS, ROLES, VERSION].contains(&name.strip_prefix(OF_DATABASE).unwrap_or(name))
        });
        let pass = self.begin_pass();
        let copy = |member: &mut Member, place| self.copy_one(member, place, output, &pass);
        first
            .into_iter()
            .try_for_each(|place| copy(origin, place))?;
        self.in_parallel(origin, &rest, &copy)?;
        Ok(*pass.amount.lock())
    }

    /// Reads all documents again, and returns the names of the collections that differ from their
    /// copies; `None` if the copies were not hashed.
    pub fn compare(&self, origin: &Member) -> Result<Option<Vec<String>>, TransferError> {
        let Some(sums) = &self.sums else {
            return Ok(None);
        };
        let (pass, changed) = (self.begin_pass(), Mutex::new(Vec::new()));
        self.in_parallel(origin, &self.order, &|member, place| {
            let Some(source) = &self.collections[place].source else {
                return Ok(());
            };
            let open = |member: &mut Member| open_current(member, source);
            let (results, mut sum) = (member.with_retries(open)?, 0);
            let read = member.drain_reopening(results, open, |batch| {
                add_hashes(&mut sum, batch);
                pass.add(batch);
                Ok(())
            });
            match read {
                Ok(()) if sum == *sums[place].lock() => {}
                Ok(()) | Err(TransferError::Interrupted(_)) => changed.lock().push(source.name()),
                Err(error) => return Err(error),
            }
            Ok(())
        })?;
        Ok(Some(changed.into_inner()))
    }

    fn begin_pass(&self) -> Pass {
        Pass {
            progress: TransferProgress::new(Some(self.bytes_estimate), self.quiet)
                .logged(self.quiet),
            amount: Mutex::default(),
        }
    }

    /// Runs `job` for each of `places`, until one fails.
    fn in_parallel(
        &self,
        origin: &Member,
        places: &[usize],
        job: &(dyn Fn(&mut Member, usize) -> Result<(), TransferError> + Sync),
    ) -> Result<(), TransferError> {
        let next = AtomicUsize::new(0);
        let has_failed = AtomicBool::new(false);
        let work = &|mut member: Member| {
            while !has_failed.load(Ordering::Relaxed)
                && let Some(place) = places.get(next.fetch_add(1, Ordering::Relaxed))
            {
                job(&mut member, *place)
                    .inspect_err(|_| has_failed.store(true, Ordering::Relaxed))?;
            }
            Ok(())
        };
        std::thread::scope(|scope| {
            let members = (0..self.jobs.min(places.len())).map(|_| origin.sibling());
            let threads: Vec<_> = members.map(|it| scope.spawn(move || work(it))).collect();
            let mut outcome = Ok(());
            for thread in threads {
                let done = thread.join().unwrap_or_else(|_| {
                    Err(TransferError::Failed("a worker thread panicked".to_owned()))
                });
                outcome = outcome.and(done);
            }
            outcome
        })
    }

    fn copy_one(
        &self,
        member: &mut Member,
        place: usize,
        output: &Output,
        pass: &Pass,
    ) -> Result<(), TransferError> {
        let collection = &self.collections[place];
        if let Some(source) = &collection.source {
            let broke_off = |error: TransferError| match error {
                TransferError::Client(error) => TransferError::Failed(format!(
                    "{}.{}: the dump was interrupted and its output discarded; run it again: \
                     {error}",
                    collection.database, collection.name
                )),
                other => other,
            };
            let take = |batch: &[u8]| {
                output.documents(place, batch)?;
                if let Some(sums) = &self.sums {
                    add_hashes(&mut sums[place].lock(), batch);
                }
                pass.add(batch);
                Ok(())
            };
            self.read(member, collection, source, take)
                .map_err(broke_off)?;
        }
        match (output, &collection.source) {
            // A view has no documents file.
            (Output::Folder(_), None) => Ok(()),
            _ => output.end(place),
        }
    }

    fn read(
        &self,
        member: &mut Member,
        collection: &Collection,
        source: &Source,
        take: impl FnMut(&[u8]) -> Result<(), TransferError>,
    ) -> Result<(), TransferError> {
        let mut is_retry = false;
        let mut open = |member: &mut Member| {
            if std::mem::replace(&mut is_retry, true) {
                self.reader.pin(member)?;
            }
            self.reader.open(member, collection, source)
        };
        let results = member.with_retries(&mut open)?;
        member.drain_reopening(results, open, take)
    }
}

impl Pass {
    fn add(&self, batch: &[u8]) {
        let count = documents(batch).count() as u64;
        let mut amount = self.amount.lock();
        amount.bytes += batch.len() as u64;
        amount.documents += count;
        self.progress.at(amount.bytes, amount.documents);
    }
}

impl Drop for Pass {
    fn drop(&mut self) {
        self.progress.finish();
    }
}

fn add_hashes(sum: &mut u128, batch: &[u8]) {
    for document in documents(batch) {
        *sum = sum.wrapping_add(xxh3_128(document.as_bytes()));
    }
}
