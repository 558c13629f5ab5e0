//! Lists in several collections: transactions read some and append numbers of their own to others, single writes append beside them.
//! What each saw must be possible under snapshot isolation or, in every other run, if all transactions are strict: see
//! [`crate::isolation`].

use std::collections::BTreeMap;
use std::ops::Range;

use bson::{RawBsonRef, RawDocument, doc};
use state_machine::Namespace;
use writes::StatementOutcome;

use super::documents::{documents, find_and_modify, namespace, number, read, statement, update};
use super::{Activity, Answer, Change, Job, Request, TransactionRequest};
use crate::history::Outcome;
use crate::isolation::{self, Access, Level, Transaction};
use crate::random::Random;

/// Strict transactions are rare at a member that does everything else as well, and have to meet.
const STRICT_SHARE: usize = 8;
/// Longest pause in the middle of a transaction: in it the lead may be lost and won again.
const PAUSE_MAX: u64 = 3_000_000;

pub(super) struct Lists {
    /// What the transactions of this run are promised.
    level: Level,
    collections: u64,
    /// Lists in each collection.
    keys: u64,
    /// The number that was appended last.
    value: i64,
    /// The longest committed version of each list that a client has read, by name.
    longest: BTreeMap<String, Vec<i64>>,
    jobs: u64,
    running: BTreeMap<u64, Running>,
    history: Vec<Transaction>,
    outcomes: [usize; 3],
}

/// A job, and when it began.
struct Running {
    invoked: u64,
    statements: Vec<Doing>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Doing {
    Append {
        place: Place,
        value: i64,
    },
    /// With the list as it is then.
    AppendAndGet {
        place: Place,
        value: i64,
    },
    Read(Place),
    /// A list and those behind it in its collection.
    ReadFrom(Place),
    /// All lists of a collection.
    ReadAll(u64),
    /// An update that changes nothing, and matches only if the list is not `length` long. If it
    /// matches nothing, it has read the list.
    Probe {
        place: Place,
        length: usize,
        /// Whether the planner searches for the list, and so needs no command if nothing matches.
        searches: bool,
    },
    /// One request: an update that matches if the length is odd, the append, and an update that
    /// matches if the length is even. On one snapshot both match, or neither does.
    AppendBetweenProbes {
        place: Place,
        value: i64,
    },
}

/// Where a list is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Place {
    collection: u64,
    key: i64,
}

impl Place {
    fn name(self) -> String {
        format!("{}/{}", self.collection, self.key)
    }

    fn filter(self) -> bson::Document {
        doc! { "_id": self.key }
    }
}

fn collection(number: u64) -> Namespace {
    namespace(&format!("lists{number}"))
}

impl Doing {
    fn request(self) -> Request {
        let write = |place: Place, change| Request::Write {
            namespace: collection(place.collection),
            change,
        };
        let no_op =
            |filter: &bson::Document| update(filter, &doc! { "$unset": { "absent": 1 } }, false);
        let push = |value: i64| doc! { "$push": { "values": value } };
        match self {
            Doing::Append { place, value } => {
                let change = update(&place.filter(), &push(value), true);
                write(place, Change::Update(vec![change]))
            }
            Doing::AppendAndGet { place, value } => {
                let change = find_and_modify(&place.filter(), &push(value), true);
                write(place, Change::FindAndModify(change))
            }
            Doing::Probe {
                place,
                length,
                searches,
            } => {
                let mut filter = place.filter();
                if searches {
                    filter.insert("_id", doc! { "$gte": place.key, "$lte": place.key });
                }
                filter.insert("values", doc! { "$not": { "$size": length as i64 } });
                write(place, Change::Update(vec![no_op(&filter)]))
            }
            Doing::AppendBetweenProbes { place, value } => {
                let [odd, even] = [1, 0].map(|parity| {
                    no_op(&doc! {
                        "_id": { "$gte": place.key, "$lte": place.key },
                        "$expr": { "$eq": [{ "$mod": [{ "$size": "$values" }, 2] }, parity] },
                    })
                });
                let append = update(&place.filter(), &push(value), true);
                write(place, Change::Update(vec![odd, append, even]))
            }
            Doing::Read(place) => read(&collection(place.collection), &place.filter()),
            Doing::ReadFrom(place) => {
                let filter = doc! { "_id": { "$gte": place.key } };
                read(&collection(place.collection), &filter)
            }
            Doing::ReadAll(number) => read(&collection(number), &doc! {}),
        }
    }

    fn append(self) -> Option<Access> {
        match self {
            Doing::Append { place, value }
            | Doing::AppendAndGet { place, value }
            | Doing::AppendBetweenProbes { place, value } => {
                Some(Access::Append(place.name(), value))
            }
            Doing::Probe { .. } | Doing::Read(_) | Doing::ReadFrom(_) | Doing::ReadAll(_) => None,
        }
    }

    /// What the answer says.
    fn accesses(self, answer: Answer, lists: &Lists) -> Result<Vec<Access>, String> {
        let keys = lists.keys;
        let written = |answer| match statement(answer)? {
            (
                StatementOutcome::Updated {
                    matched, upserted, ..
                },
                image,
            ) if matched == 1 || upserted.is_some() => Ok(image),
            other => Err(format!("{self:?} ended as {other:?}")),
        };
        let mut accesses: Vec<Access> = self.append().into_iter().collect();
        match self {
            Doing::Append { .. } => {
                written(answer)?;
            }
            Doing::AppendAndGet { place, .. } => {
                let image =
                    written(answer)?.ok_or_else(|| format!("{self:?} gave nothing back"))?;
                accesses.push(Access::Read(place.name(), values(&image)?));
            }
            Doing::AppendBetweenProbes { .. } => {
                if matched_nothing(&answer, 0)? != matched_nothing(&answer, 2)? {
                    return Err(format!("the snapshot moved during {self:?}: {answer:?}"));
                }
            }
            Doing::Probe { place, length, .. } => {
                if matched_nothing(&answer, 0)? {
                    // Lists only grow, so the length identifies the version.
                    let seen = lists.longest(place)[..length].to_vec();
                    accesses.push(Access::Read(place.name(), seen));
                }
            }
            Doing::Read(place) => {
                let found = documents(answer)?;
                let values = found.first().map(|it| values(it)).transpose()?;
                accesses.push(Access::Read(place.name(), values.unwrap_or_default()));
            }
            Doing::ReadFrom(Place { collection, key }) => {
                accesses.extend(all_read(collection, key..keys as i64, answer)?);
            }
            Doing::ReadAll(collection) => {
                accesses.extend(all_read(collection, 0..keys as i64, answer)?);
            }
        }
        Ok(accesses)
    }
}

/// Whether the probe at this position of a request matched nothing.
fn matched_nothing(answer: &Answer, position: usize) -> Result<bool, String> {
    if let Answer::Written(outcome) = answer
        && outcome.errors().next().is_none()
        && let Some(StatementOutcome::Updated {
            matched,
            modified: 0,
            ..
        }) = outcome.statements.get(position)
    {
        return Ok(*matched == 0);
    }
    Err(format!("a probe ended as {answer:?}"))
}

/// These lists of a collection; who is not among the documents is empty.
fn all_read(collection: u64, keys: Range<i64>, answer: Answer) -> Result<Vec<Access>, String> {
    let mut lists: BTreeMap<i64, Vec<i64>> = keys.map(|key| (key, Vec::new())).collect();
    for document in &documents(answer)? {
        lists.insert(number(document, "_id")?, values(document)?);
    }
    let reads = lists.into_iter().map(|(key, values)| {
        let place = Place { collection, key };
        Access::Read(place.name(), values)
    });
    Ok(reads.collect())
}

fn values(document: &RawDocument) -> Result<Vec<i64>, String> {
    let array = document.get_array("values");
    let array = array.map_err(|error| format!("{document:?}: {error}"))?;
    let values = array.into_iter().map(|value| match value {
        Ok(RawBsonRef::Int64(value)) => Ok(value),
        other => Err(format!("{document:?} holds {other:?}")),
    });
    values.collect()
}

impl Lists {
    pub(super) fn new(random: &mut Random) -> Lists {
        // Drawn aside, so that the other runs go as they would without strict ones.
        let is_strict = random.clone().split("strictness").chance(1, 2);
        Lists {
            level: match is_strict {
                true => Level::Strict,
                false => Level::Snapshot,
            },
            collections: random.within(1..4),
            keys: random.within(1..5),
            value: 0,
            longest: BTreeMap::new(),
            jobs: 0,
            running: BTreeMap::new(),
            history: Vec::new(),
            outcomes: [0; 3],
        }
    }

    fn place(&self, random: &mut Random) -> Place {
        Place {
            collection: random.below(self.collections),
            key: random.below(self.keys) as i64,
        }
    }

    fn append(&mut self, place: Place, random: &mut Random) -> Doing {
        self.value += 1;
        let value = self.value;
        match random.chance(1, 3) {
            true => Doing::AppendAndGet { place, value },
            false => Doing::Append { place, value },
        }
    }

    fn any(&mut self, reads: bool, random: &mut Random) -> Doing {
        let place = self.place(random);
        match reads {
            true if random.chance(1, 3) => Doing::ReadAll(place.collection),
            true => Doing::Read(place),
            false => self.append(place, random),
        }
    }

    fn longest(&self, place: Place) -> &[i64] {
        self.longest.get(&place.name()).map_or(&[], Vec::as_slice)
    }

    fn probe(&mut self, in_transaction: bool, random: &mut Random) -> Doing {
        let place = self.place(random);
        if in_transaction && random.chance(2, 3) {
            self.value += 1;
            let value = self.value;
            return Doing::AppendBetweenProbes { place, value };
        }
        Doing::Probe {
            place,
            length: self.longest(place).len(),
            searches: random.chance(3, 4),
        }
    }

    /// Reads two lists, always the same, and appends to one of them: of two that do so at once and miss each other, no
    /// one can have come first.
    fn skewed(&mut self, random: &mut Random) -> Vec<Doing> {
        let places = [(0, self.keys as i64 - 1), (self.collections - 1, 0)];
        let places = places.map(|(collection, key)| Place { collection, key });
        let reads = places.map(|place| match random.chance(1, 2) {
            true => Doing::ReadFrom(place),
            false => Doing::Read(place),
        });
        let append = self.append(places[random.index(2)], random);
        reads.into_iter().chain([append]).collect()
    }

    fn job(&mut self, invoked: u64, statements: Vec<Doing>, request: Request) -> Job {
        self.jobs += 1;
        let stamped = matches!(request, Request::Write { .. });
        let running = Running {
            invoked,
            statements,
        };
        self.running.insert(self.jobs, running);
        Job {
            number: self.jobs,
            request,
            stamped,
        }
    }
}

impl Activity for Lists {
    fn name(&self) -> &'static str {
        "lists"
    }

    fn share(&self) -> usize {
        match self.level {
            Level::Strict => STRICT_SHARE,
            Level::Snapshot => 1,
        }
    }

    fn collections(&self) -> Vec<Namespace> {
        (0..self.collections).map(collection).collect()
    }

    fn setup(&mut self) -> Vec<Request> {
        Vec::new()
    }

    fn next(&mut self, _: u32, random: &mut Random, order: u64) -> Option<Job> {
        let single = match random.below(9) {
            0 => Some(self.any(true, random)),
            1 | 2 => Some(self.any(false, random)),
            3 => Some(self.probe(false, random)),
            _ => None,
        };
        if let Some(doing) = single {
            return Some(self.job(order, vec![doing], doing.request()));
        }
        let is_strict = self.level == Level::Strict;
        let mut statements = match is_strict && random.chance(2, 3) {
            true => self.skewed(random),
            false => {
                let count = random.within(1..6);
                let mut statement = |_| {
                    let appends = random.chance(1, 2);
                    self.any(!appends, random)
                };
                (0..count).map(&mut statement).collect()
            }
        };
        if random.chance(1, 3) {
            statements.insert(0, self.probe(true, random));
        }
        let requests = statements.iter().map(|it| it.request());
        let request = transaction(requests, is_strict, random);
        Some(self.job(order, statements, request))
    }

    fn completed(&mut self, job: u64, outcome: Outcome<Answer>, order: u64) -> Result<(), String> {
        let Running {
            invoked,
            statements,
        } = self.running.remove(&job).expect("a job ends once");
        let (outcome, answers) = match outcome {
            Outcome::Unknown => (Outcome::Unknown, Vec::new()),
            Outcome::Failed => (Outcome::Failed, Vec::new()),
            Outcome::Done(Answer::Transaction {
                is_committed: true,
                answers,
            }) if answers.len() == statements.len() => (Outcome::Done(()), answers),
            Outcome::Done(Answer::Transaction {
                is_committed: false,
                answers,
            }) => (Outcome::Failed, answers),
            Outcome::Done(answer) => (Outcome::Done(()), vec![answer]),
        };
        self.outcomes[match outcome {
            Outcome::Done(()) => 0,
            Outcome::Failed => 1,
            Outcome::Unknown => 2,
        }] += 1;
        let unanswered = statements[answers.len()..].iter();
        let unanswered: Vec<Access> = unanswered.filter_map(|it| it.append()).collect();
        let mut accesses = Vec::new();
        for (doing, answer) in statements.iter().zip(answers) {
            accesses.extend(doing.accesses(answer, self)?);
        }
        accesses.extend(unanswered);
        for access in &accesses {
            if let (Outcome::Done(()), Access::Read(name, values)) = (&outcome, access) {
                let longest = self.longest.entry(name.clone()).or_default();
                if values.len() > longest.len() {
                    longest.clone_from(values);
                }
            }
        }
        self.history.push(Transaction {
            invoked,
            returned: order,
            accesses,
            outcome,
        });
        Ok(())
    }

    fn closing(&mut self, order: u64) -> Vec<Job> {
        let collections = 0..self.collections;
        collections
            .map(|number| {
                let all = Doing::ReadAll(number);
                self.job(order, vec![all], all.request())
            })
            .collect()
    }

    fn judge(&self) -> Result<(), String> {
        isolation::check(&self.history, self.level).map_err(|finding| finding.to_string())
    }

    fn outcomes(&self) -> [usize; 3] {
        self.outcomes
    }
}

/// These requests as one transaction, which now and then is given up, or takes its time.
pub(super) fn transaction(
    requests: impl Iterator<Item = Request>,
    is_strict: bool,
    random: &mut Random,
) -> Request {
    let statements: Vec<Request> = requests.collect();
    let pause = match random.chance(1, 6) {
        true => random.within(0..PAUSE_MAX),
        false => 0,
    };
    let pauses_after = match random.chance(1, 2) {
        true => statements.len(),
        false => random.within(1..statements.len() as u64 + 1) as usize,
    };
    Request::Transaction(TransactionRequest {
        commits: !random.chance(1, 12),
        pauses_after,
        pause,
        is_stubborn: random.chance(1, 3),
        is_strict,
        statements,
    })
}
