//! Command latencies per collection, reported by `$collStats` (`latencyStats`), `serverStatus`
//! (`opLatencies`) and `top`.
//!
//! The counts are local to the member, held in memory and start at zero with the process. Dropping
//! a collection through this member resets its counts. Recording a command costs two map lookups
//! and a few additions.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bson::raw::RawBsonRef;
use document::raw::DocumentWriter;
use parking_lot::RwLock;

use crate::command_entry::{Access, Class, Entry};
use crate::request::{Request, bounded_name};

/// Maximum number of collections with their own histograms, which take about 7 MB. Further
/// collections count only towards the total.
const COLLECTIONS_MAX: usize = 4_096;

/// The number of histogram buckets: one per power of two, and two per power of two in the most
/// relevant range, 2^11 to 2^21 µs.
const CLASSES: usize = 51;
const SPLIT: std::ops::Range<u32> = 11..21;

/// MongoDB's latency category of a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Read,
    Write,
    Command,
}

/// The categories of `top`. A command is a read or a write according to the collection lock that
/// MongoDB would take.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Usage {
    Query,
    GetMore,
    Insert,
    Update,
    Remove,
    ReadCommand,
    WriteCommand,
    OtherCommand,
}

const USAGES: usize = Usage::OtherCommand as usize + 1;

impl Usage {
    fn of(command: &Entry) -> Usage {
        match (command.class, command.access) {
            (Class::Query, _) => Usage::Query,
            (Class::GetMore, _) => Usage::GetMore,
            (Class::Insert, _) => Usage::Insert,
            (Class::Update, _) => Usage::Update,
            (Class::Remove, _) => Usage::Remove,
            (_, Access::Read) => Usage::ReadCommand,
            (_, Access::Write) => Usage::WriteCommand,
            (_, Access::Free) => Usage::OtherCommand,
        }
    }
}

/// The per-collection fields of the `top` reply, and the categories that each one sums.
const TOP_FIELDS: [(&str, &[Usage]); 9] = {
    use Usage::{GetMore, Insert, OtherCommand, Query, ReadCommand, Remove, Update, WriteCommand};
    [
        (
            "total",
            &[
                Query,
                GetMore,
                Insert,
                Update,
                Remove,
                ReadCommand,
                WriteCommand,
                OtherCommand,
            ],
        ),
        ("readLock", &[Query, GetMore, ReadCommand]),
        ("writeLock", &[Insert, Update, Remove, WriteCommand]),
        ("queries", &[Query]),
        ("getmore", &[GetMore]),
        ("insert", &[Insert]),
        ("update", &[Update]),
        ("remove", &[Remove]),
        ("commands", &[ReadCommand, WriteCommand, OtherCommand]),
    ]
};

/// A command count and the total duration.
#[derive(Debug, Default)]
struct Total {
    count: AtomicU64,
    micros: AtomicU64,
}

/// The latency histogram of one kind of operation.
#[derive(Debug)]
struct Histogram {
    classes: [AtomicU64; CLASSES],
    micros: AtomicU64,
}

/// The latency histograms of all kinds.
#[derive(Debug, Default)]
pub(crate) struct Histograms {
    reads: Histogram,
    writes: Histogram,
    commands: Histogram,
    transactions: Histogram,
    /// The totals of each `top` category, indexed by [`Usage`].
    usage: [Total; USAGES],
}

/// Read and write counts, and their total durations.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Totals {
    pub reads: u64,
    pub read_micros: u64,
    pub writes: u64,
    pub write_micros: u64,
}

type Collections = BTreeMap<String, BTreeMap<String, Arc<Histograms>>>;

/// The latency statistics of this process.
#[derive(Debug, Default)]
pub(crate) struct Latencies {
    all: Histograms,
    collections: RwLock<Collections>,
}

impl Latencies {
    /// Counts a finished command and returns its category.
    pub(crate) fn note(&self, command: &Entry, request: &Request<'_>, elapsed: Duration) -> Kind {
        let kind = match command.class {
            class if class == Class::GetMore || class.reads_documents() => Kind::Read,
            class if class.writes_documents() => Kind::Write,
            _ => Kind::Command,
        };
        let usage = Usage::of(command);
        self.all.add(kind, usage, elapsed);
        let named = match command.class {
            Class::GetMore => request.string("collection").ok().flatten(),
            _ => match request.target {
                RawBsonRef::String(name) if command.is_about_collection() => Some(name),
                _ => None,
            },
        };
        match named.map(bounded_name) {
            // Reset the counts, because later commands on this name refer to a new collection.
            Some(collection) if command.name == "drop" => self.forget(request.database, collection),
            Some(collection) => {
                if let Some(histograms) = self.of_or_new(request.database, collection) {
                    histograms.add(kind, usage, elapsed);
                }
            }
            None if command.name == "dropDatabase" => {
                self.collections.write().remove(request.database);
            }
            None => {}
        }
        kind
    }

    /// Counts a finished transaction.
    pub(crate) fn note_transaction(&self, elapsed: Duration) {
        self.all.transactions.add(micros(elapsed));
    }

    /// The histograms over all commands.
    pub(crate) fn all(&self) -> &Histograms {
        &self.all
    }

    /// The histograms of one collection.
    pub(crate) fn of(&self, database: &str, collection: &str) -> Option<Arc<Histograms>> {
        let collections = self.collections.read();
        collections.get(database)?.get(collection).cloned()
    }

    /// The cumulative totals of each collection.
    pub(crate) fn by_collection(&self) -> BTreeMap<String, Totals> {
        let collections = self.collections.read();
        let all = collections.iter().flat_map(|(database, of_database)| {
            let named = of_database.iter();
            named.map(move |(name, histograms)| (format!("{database}.{name}"), histograms.totals()))
        });
        all.collect()
    }

    /// Writes the `top` entry of every collection that was used.
    pub(crate) fn write_top(&self, fields: &mut DocumentWriter) {
        let collections = self.collections.read().clone();
        for (database, of_database) in &collections {
            for (collection, histograms) in of_database {
                fields.open_document(&format!("{database}.{collection}"));
                histograms.write_top(fields);
                fields.close();
            }
        }
    }

    fn of_or_new(&self, database: &str, collection: &str) -> Option<Arc<Histograms>> {
        if let Some(known) = self.of(database, collection) {
            return Some(known);
        }
        let mut collections = self.collections.write();
        if collections.values().map(BTreeMap::len).sum::<usize>() >= COLLECTIONS_MAX {
            return None;
        }
        let of_database = collections.entry(database.to_owned()).or_default();
        Some(Arc::clone(
            of_database.entry(collection.to_owned()).or_default(),
        ))
    }

    fn forget(&self, database: &str, collection: &str) {
        let mut collections = self.collections.write();
        if let Some(of_database) = collections.get_mut(database) {
            of_database.remove(collection);
            if of_database.is_empty() {
                collections.remove(database);
            }
        }
    }
}

impl Histograms {
    fn add(&self, kind: Kind, usage: Usage, elapsed: Duration) {
        let micros = micros(elapsed);
        match kind {
            Kind::Read => &self.reads,
            Kind::Write => &self.writes,
            Kind::Command => &self.commands,
        }
        .add(micros);
        let total = &self.usage[usage as usize];
        total.count.fetch_add(1, Ordering::Relaxed);
        total.micros.fetch_add(micros, Ordering::Relaxed);
    }

    fn write_top(&self, fields: &mut DocumentWriter) {
        for (name, usages) in TOP_FIELDS {
            let sum = |number: fn(&Total) -> &AtomicU64| {
                let numbers = usages
                    .iter()
                    .map(|usage| number(&self.usage[*usage as usize]).load(Ordering::Relaxed));
                i64::try_from(numbers.sum::<u64>()).unwrap_or(i64::MAX)
            };
            fields.open_document(name);
            fields.i64("time", sum(|total| &total.micros));
            fields.i64("count", sum(|total| &total.count));
            fields.close();
        }
    }

    fn totals(&self) -> Totals {
        let count = |of: &Histogram| of.classes.iter().map(|it| it.load(Ordering::Relaxed)).sum();
        Totals {
            reads: count(&self.reads),
            read_micros: self.reads.micros.load(Ordering::Relaxed),
            writes: count(&self.writes),
            write_micros: self.writes.micros.load(Ordering::Relaxed),
        }
    }

    /// Writes `reads`, `writes`, `commands` and `transactions`.
    pub(crate) fn write_to(&self, fields: &mut DocumentWriter, with_classes: bool) {
        for (name, histogram) in [
            ("reads", &self.reads),
            ("writes", &self.writes),
            ("commands", &self.commands),
            ("transactions", &self.transactions),
        ] {
            fields.open_document(name);
            histogram.write_to(fields, with_classes);
            fields.close();
        }
    }
}

impl Default for Histogram {
    fn default() -> Self {
        Histogram {
            classes: std::array::from_fn(|_| AtomicU64::new(0)),
            micros: AtomicU64::new(0),
        }
    }
}

impl Histogram {
    fn add(&self, micros: u64) {
        self.classes[class_of(micros)].fetch_add(1, Ordering::Relaxed);
        self.micros.fetch_add(micros, Ordering::Relaxed);
    }

    fn write_to(&self, fields: &mut DocumentWriter, with_classes: bool) {
        let number = |value: u64| i64::try_from(value).unwrap_or(i64::MAX);
        let counts: Vec<u64> = self
            .classes
            .iter()
            .map(|class| class.load(Ordering::Relaxed))
            .collect();
        if with_classes {
            fields.open_array("histogram");
            for (class, count) in counts.iter().enumerate().filter(|(_, count)| **count > 0) {
                fields.push_open_document();
                fields.i64("micros", number(lower_bound_of(class)));
                fields.i64("count", number(*count));
                fields.close();
            }
            fields.close();
        }
        fields.i64("latency", number(self.micros.load(Ordering::Relaxed)));
        fields.i64("ops", number(counts.iter().sum()));
    }
}

fn micros(elapsed: Duration) -> u64 {
    u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX)
}

fn class_of(micros: u64) -> usize {
    let power = micros.max(1).ilog2();
    let split = power.clamp(SPLIT.start, SPLIT.end) - SPLIT.start;
    let upper_half = SPLIT.contains(&power) && micros >> (power - 1) & 1 == 1;
    let class = power + split + u32::from(upper_half);
    (class as usize).min(CLASSES - 1)
}

/// The lower bound of a bucket, in microseconds.
fn lower_bound_of(class: usize) -> u64 {
    let (start, end) = (SPLIT.start as usize, SPLIT.end as usize);
    match class {
        0 => 0,
        _ if class < start => 1 << class,
        _ if class < end + end - start => {
            let (power, half) = (start + (class - start) / 2, (class - start) % 2);
            (1 << power) + (half << (power - 1)) as u64
        }
        _ => 1 << (class - (end - start)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn histogram_buckets_are_contiguous() {
        let bounds: Vec<u64> = (0..CLASSES).map(lower_bound_of).collect();
        assert_eq!(bounds[..4], [0, 2, 4, 8]);
        assert_eq!(bounds[10..16], [1_024, 2_048, 3_072, 4_096, 6_144, 8_192]);
        assert_eq!(bounds[CLASSES - 1], 1 << 40);
        for (class, least) in bounds.iter().enumerate() {
            assert_eq!(class_of(*least), class, "{least}");
            if class > 0 {
                assert_eq!(class_of(least - 1), class - 1, "{least}");
            }
        }
        assert_eq!(class_of(u64::MAX), CLASSES - 1);
    }
}
