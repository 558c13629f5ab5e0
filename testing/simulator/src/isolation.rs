//! Judges what transactions saw: whether they can have run under snapshot isolation, each beginning
//! with all that was acknowledged before it began, or, if they are to be strict, one after the other.
//!
//! Transactions append numbers to lists, each number once, and read whole lists. So a list tells who
//! wrote to it in which order, and a read tells what its transaction had before it. From that follow
//! the dependencies between transactions, by Adya's names:
//!
//! - *ww*: one appended right behind the other;
//! - *wr*: one read what the other appended last;
//! - *rw*: one read a list to which the other appended next;
//! - and *real time*: one was answered before the other began.
//!
//! Under snapshot isolation each circle of these has two *rw* in a row somewhere (write skew), for
//! whoever begins after another's end sees it. Every other circle is an anomaly. Strict transactions
//! have no circles at all.
//!
//! Transactions that were aborted are judged by their reads, too. One of unknown outcome counts as
//! committed once somebody has read what it appended.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::history::Outcome;

mod graph;

#[cfg(test)]
mod tests;

use graph::{Dependency, Graph, Kind};

/// What a transaction did to a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Access {
    /// Put this at the end of the list. No value is appended twice to one list.
    Append(String, i64),
    /// Found all of this in the list, own values included.
    Read(String, Vec<i64>),
}

/// A transaction as its client saw it; its accesses in their order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transaction {
    /// When its first statement was sent.
    pub invoked: u64,
    /// When its end was seen. Without meaning if the outcome is [`Outcome::Unknown`].
    pub returned: u64,
    /// What it did, as far as its client knows.
    pub accesses: Vec<Access>,
    /// Whether it was committed.
    pub outcome: Outcome<()>,
}

/// What transactions are promised.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Level {
    /// Each sees one state, with all that was acknowledged before it began, and replaces nothing
    /// that it has not seen.
    Snapshot,
    /// They are as if they had run one after the other, each between its beginning and its end.
    Strict,
}

/// What cannot happen: the last two only if transactions are strict.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Anomaly {
    /// A value stands in a list more often than it was appended.
    Repeated,
    /// A transaction does not see its own writes as it made them.
    Internal,
    /// G0: two transactions' writes are interleaved.
    WriteCycle,
    /// G1a: a read of what an aborted transaction wrote.
    AbortedRead,
    /// G1b: a read of what a transaction had written before it wrote to the same list again.
    IntermediateRead,
    /// G1c: each has seen the other, or written behind it.
    CircularInformationFlow,
    /// A write that was made without knowing of another has replaced it.
    LostUpdate,
    /// G-single: a transaction sees a part of another, or an older state in one place than in another.
    SingleAntiDependency,
    /// The same over several transactions that each miss something.
    NonadjacentAntiDependencies,
    /// A transaction does not see what was acknowledged before it began.
    StaleStart,
    /// G2: each misses what another has written, as in write skew.
    AntiDependencyCycle,
    /// They can have run one after the other, but in no order that agrees with real time.
    RealTimeViolation,
}

/// An anomaly, and where it is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// Which.
    pub anomaly: Anomaly,
    /// Which transactions and lists, to be read by people.
    pub says: String,
}

impl fmt::Display for Finding {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:?}: {}", self.anomaly, self.says)
    }
}

fn found<T>(anomaly: Anomaly, says: String) -> Result<T, Finding> {
    Err(Finding { anomaly, says })
}

/// Finds an anomaly in a history of transactions that were all promised this, if there is one.
///
/// # Panics
/// If a value is appended twice to a list: then nothing can be told from reads.
pub fn check(history: &[Transaction], level: Level) -> Result<(), Finding> {
    let lists = Lists::new(history)?;
    lists.check_acknowledged()?;
    match lists.dependencies().anomaly(level) {
        None => Ok(()),
        Some((anomaly, circle)) => found(anomaly, lists.describe(&circle)),
    }
}

/// What a transaction found in a list that others had written, before its own values.
struct Version<'h> {
    reader: usize,
    list: &'h str,
    values: &'h [i64],
}

/// The lists of a history, and what is known of their order.
struct Lists<'h> {
    history: &'h [Transaction],
    /// Who appended a value.
    writers: BTreeMap<(&'h str, i64), usize>,
    versions: Vec<Version<'h>>,
    /// Each list as it was when it was longest.
    longest: BTreeMap<&'h str, &'h [i64]>,
}

impl<'h> Lists<'h> {
    fn new(history: &'h [Transaction]) -> Result<Lists<'h>, Finding> {
        let mut lists = Lists {
            history,
            writers: BTreeMap::new(),
            versions: Vec::new(),
            longest: BTreeMap::new(),
        };
        for (index, transaction) in history.iter().enumerate() {
            for access in &transaction.accesses {
                if let Access::Append(list, value) = access {
                    let other = lists.writers.insert((list, *value), index);
                    assert_eq!(other, None, "{value} is appended to {list} once");
                }
            }
        }
        for reader in 0..history.len() {
            lists.read_of(reader)?;
        }
        lists.check_orders()?;
        Ok(lists)
    }

    /// Takes in what a transaction read.
    fn read_of(&mut self, reader: usize) -> Result<(), Finding> {
        let mut own: BTreeMap<&str, Vec<i64>> = BTreeMap::new();
        for access in &self.history[reader].accesses {
            let (list, values) = match access {
                Access::Append(list, value) => {
                    own.entry(list).or_default().push(*value);
                    continue;
                }
                Access::Read(list, values) => (list.as_str(), values),
            };
            let own = own.get(list).map_or(&[][..], Vec::as_slice);
            let Some(others) = values.strip_suffix(own) else {
                return found(
                    Anomaly::Internal,
                    format!(
                        "{} has appended {own:?} to {list}, and reads {values:?}",
                        self.name(reader)
                    ),
                );
            };
            self.check_values(reader, list, others)?;
            self.versions.push(Version {
                reader,
                list,
                values: others,
            });
            let is_committed = self.history[reader].outcome == Outcome::Done(());
            let lasting = if is_committed { values } else { others };
            let longest = self.longest.entry(list).or_default();
            if lasting.len() > longest.len() {
                *longest = lasting;
            }
        }
        Ok(())
    }

    /// Whether all that others have left in a list may be there.
    fn check_values(&self, reader: usize, list: &str, values: &[i64]) -> Result<(), Finding> {
        let mut seen = BTreeSet::new();
        for (place, value) in values.iter().enumerate() {
            let writer = self.writers.get(&(list, *value)).copied();
            let what = |says: &str| {
                let writer = writer.map_or("nobody".to_owned(), |writer| self.name(writer));
                format!(
                    "{} reads {values:?} in {list}, where {value} is of {writer}{says}",
                    self.name(reader)
                )
            };
            if !seen.insert(value) {
                return found(Anomaly::Repeated, what(", who appended it once"));
            }
            let Some(writer) = writer else {
                return found(Anomaly::Repeated, what(""));
            };
            if writer == reader {
                return found(Anomaly::Internal, what(" itself, and not at the end"));
            }
            if self.history[writer].outcome == Outcome::Failed {
                return found(Anomaly::AbortedRead, what(", which was aborted"));
            }
            let next = values.get(place + 1);
            let is_followed =
                next.is_some_and(|next| self.writers.get(&(list, *next)) == Some(&writer));
            if !is_followed && self.last_append(writer, list) != Some(*value) {
                return found(Anomaly::IntermediateRead, what(", which appended more"));
            }
        }
        Ok(())
    }

    fn last_append(&self, writer: usize, list: &str) -> Option<i64> {
        let appends = self.history[writer].accesses.iter();
        appends.rev().find_map(|access| match access {
            Access::Append(to, value) if to == list => Some(*value),
            _ => None,
        })
    }

    /// Lists only grow: what was read of one is how the longest begins.
    fn check_orders(&self) -> Result<(), Finding> {
        for Version {
            reader,
            list,
            values,
        } in &self.versions
        {
            let longest = self.longest[list];
            if !longest.starts_with(values) {
                return found(
                    Anomaly::LostUpdate,
                    format!(
                        "{} reads {values:?} in {list}, which was {longest:?} at another time",
                        self.name(*reader)
                    ),
                );
            }
        }
        Ok(())
    }

    /// Nothing that was acknowledged is missing for all who looked later.
    fn check_acknowledged(&self) -> Result<(), Finding> {
        for (list, value, writer) in self.unread() {
            if self.history[writer].outcome == Outcome::Unknown {
                continue;
            }
            let returned = self.history[writer].returned;
            let later = |version: &&Version<'_>| {
                let reader = &self.history[version.reader];
                version.list == list && version.reader != writer && reader.invoked > returned
            };
            if let Some(version) = self.versions.iter().find(later) {
                return found(
                    Anomaly::LostUpdate,
                    format!(
                        "{} appended {value} to {list}, and later {} reads {:?}",
                        self.name(writer),
                        self.name(version.reader),
                        version.values
                    ),
                );
            }
        }
        Ok(())
    }

    /// What was certainly appended, and read by nobody.
    fn unread(&self) -> Vec<(&'h str, i64, usize)> {
        let is_read = |list: &str, value: &i64| {
            let longest = self.longest.get(list);
            longest.is_some_and(|values| values.contains(value))
        };
        let read = self
            .writers
            .iter()
            .filter(|((list, value), _)| is_read(list, value));
        let seen: BTreeSet<usize> = read.map(|(_, writer)| *writer).collect();
        let is_committed = |writer: &usize| {
            self.history[*writer].outcome == Outcome::Done(()) || seen.contains(writer)
        };
        self.writers
            .iter()
            .filter(|((list, value), writer)| !is_read(list, value) && is_committed(writer))
            .map(|((list, value), writer)| (*list, *value, *writer))
            .collect()
    }

    fn dependencies(&self) -> Graph<'h> {
        let mut graph = Graph::new(self.history);
        for (list, values) in &self.longest {
            let writers: Vec<usize> = values
                .iter()
                .map(|it| self.writers[&(*list, *it)])
                .collect();
            for pair in writers.windows(2) {
                graph.add(pair[0], Kind::WriteWrite, list, pair[1]);
            }
        }
        for Version {
            reader,
            list,
            values,
        } in &self.versions
        {
            if let Some(last) = values.last() {
                graph.add(
                    self.writers[&(*list, *last)],
                    Kind::WriteRead,
                    list,
                    *reader,
                );
            }
            if let Some(next) = self.longest[list].get(values.len()) {
                graph.add(
                    *reader,
                    Kind::ReadWrite,
                    list,
                    self.writers[&(*list, *next)],
                );
            }
        }
        // Wherever it stands, that is behind everything that was read.
        for (list, _, writer) in self.unread() {
            let longest = self.longest.get(list).and_then(|it| it.last());
            if let Some(last) = longest {
                graph.add(self.writers[&(list, *last)], Kind::WriteWrite, list, writer);
            }
            for version in self.versions.iter().filter(|it| it.list == list) {
                graph.add(version.reader, Kind::ReadWrite, list, writer);
            }
        }
        graph
    }

    fn name(&self, transaction: usize) -> String {
        let Transaction {
            invoked, returned, ..
        } = self.history[transaction];
        match self.history[transaction].outcome {
            Outcome::Unknown => format!("T{transaction} ({invoked}..)"),
            _ => format!("T{transaction} ({invoked}..{returned})"),
        }
    }

    fn describe(&self, circle: &[Dependency<'_>]) -> String {
        let steps = circle.iter().map(|step| {
            let (from, to) = (self.name(step.from), self.name(step.to));
            match step.kind {
                Kind::WriteWrite => format!("{to} appended to {} behind {from}", step.list),
                Kind::WriteRead => format!("{to} read {} as {from} left it", step.list),
                Kind::ReadWrite => format!("{from} read {} without what {to} appended", step.list),
                Kind::RealTime => format!("{to} began after {from} had ended"),
            }
        });
        let accesses = circle.iter().map(|step| {
            let transaction = &self.history[step.from];
            format!("{}: {:?}", self.name(step.from), transaction.accesses)
        });
        let lines: Vec<String> = steps.chain(accesses).collect();
        lines.join("; ")
    }
}
