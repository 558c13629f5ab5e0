//! Generates the operations of a cost run.

use bson::{RawBson, RawDocumentBuf, rawbson, rawdoc};
use writes::{BulkStatement, DeleteStatement, UpdateStatement};

use super::shape::{HOT_DOCUMENTS, Shape};
use crate::Random;

const BULK_STATEMENTS_MAX: u64 = 600;
/// The most bytes of documents that the statements of one operation rewrite.
const REWRITTEN_BYTES_MAX: u64 = 12 << 20;

#[derive(Clone, Debug)]
pub(super) struct Statement {
    pub write: BulkStatement,
    /// Whether it adds one to the `n` of each counted document that it modifies.
    pub counts: bool,
    /// The most documents that it is expected to match, and at least one.
    pub reach: u64,
}

#[derive(Clone, Debug)]
pub(super) enum Operation {
    Bulk {
        statements: Vec<Statement>,
        is_ordered: bool,
    },
    /// The statements one by one, with this pause in microseconds before the commit.
    Transaction(Vec<Statement>, u64),
    /// A retryable write, which is sent again while a transaction has locked its first document.
    Retry(Vec<Statement>),
    /// Two ordered bulks at once. Each sets a flag and later searches for the other's.
    Handshake([Vec<Statement>; 2]),
    /// A bulk whose searches each find one document, by a value that an earlier statement has stored.
    Chain {
        statements: Vec<Statement>,
        is_ordered: bool,
    },
    /// Sets this field of all counted documents to `$$NOW`.
    Stamp(String),
    /// Increments the documents with these `_id`s through `$merge`.
    Merge(Vec<i64>),
    Expire,
    /// Builds an index on this field, and drops it.
    Index(String),
}

impl Operation {
    pub fn name(&self) -> &'static str {
        match self {
            Operation::Bulk { is_ordered, .. } if *is_ordered => "an ordered bulk",
            Operation::Bulk { .. } => "an unordered bulk",
            Operation::Transaction(..) => "a transaction",
            Operation::Retry(_) => "a retried write",
            Operation::Handshake(_) => "a pair of ordered bulks",
            Operation::Chain { .. } => "a bulk of dependent statements",
            Operation::Stamp(_) => "an update with $$NOW",
            Operation::Merge(_) => "a $merge",
            Operation::Expire => "a TTL pass",
            Operation::Index(_) => "an index build",
        }
    }

    /// The most statements and matches that it is expected to have.
    pub fn reach(&self, shape: &Shape) -> u64 {
        let sum = |statements: &[Statement]| statements.iter().map(|it| it.reach).sum::<u64>();
        match self {
            Operation::Bulk { statements, .. }
            | Operation::Chain { statements, .. }
            | Operation::Transaction(statements, _)
            | Operation::Retry(statements) => sum(statements),
            Operation::Handshake([one, other]) => sum(one) + sum(other),
            Operation::Merge(ids) => ids.len() as u64,
            Operation::Stamp(_) | Operation::Expire | Operation::Index(_) => shape.documents as u64,
        }
    }
}

/// One client's source of operations.
pub(super) struct Generator {
    pub shape: Shape,
    pub random: Random,
    pub client: i64,
    /// Distinguishes the client's flags and fields.
    pub issued: i64,
}

pub(super) fn update(filter: RawDocumentBuf, update: RawBson) -> UpdateStatement {
    UpdateStatement {
        filter,
        update,
        array_filters: Vec::new(),
        multi: false,
        upsert: false,
        hint: None,
        sort: None,
        collation: None,
    }
}

impl From<BulkStatement> for Statement {
    fn from(write: BulkStatement) -> Statement {
        Statement {
            write,
            counts: false,
            reach: 1,
        }
    }
}

impl From<UpdateStatement> for Statement {
    fn from(update: UpdateStatement) -> Statement {
        BulkStatement::Update(update, RawDocumentBuf::new()).into()
    }
}

fn increment(filter: RawDocumentBuf, adjust: impl FnOnce(&mut UpdateStatement)) -> Statement {
    let change = rawbson!({ "$inc": { "n": 1 }, "$currentDate": { "at": true } });
    let mut statement = update(filter, change);
    adjust(&mut statement);
    Statement {
        counts: true,
        ..statement.into()
    }
}

impl Generator {
    /// An operation on a few documents.
    pub fn small(&mut self, prefers_transactions: bool) -> Operation {
        if self.shape.is_focused {
            let first = increment(rawdoc! { "_id": 0 }, |_| {});
            return Operation::Transaction(vec![first], self.random.below(2_000));
        }
        if !self.shape.is_capped
            && self
                .random
                .chance(if prefers_transactions { 7 } else { 1 }, 8)
        {
            let count = self.random.within(1..4);
            let statements = (0..count).map(|_| self.by_id()).collect();
            return Operation::Transaction(statements, self.random.below(2_000));
        }
        let kind = self.random.index(KINDS);
        let mut statement = Some(self.statement(kind, false)).filter(|it| it.reach <= 4);
        if self.shape.is_short_of_memory && self.random.chance(1, 8) {
            // Builds a string of 2 MiB.
            let twice = rawdoc! { "$concat": ["$$value", "$$value"] };
            let text = rawdoc! { "input": { "$range": [0, 21] }, "initialValue": "x", "in": twice };
            let large = rawbson!([{ "$set": { "m": { "$strLenBytes": { "$reduce": text } } } }]);
            statement = Some(update(rawdoc! { "_id": self.id() }, large).into());
        }
        Operation::Bulk {
            statements: vec![statement.unwrap_or_else(|| self.by_id())],
            is_ordered: true,
        }
    }

    pub fn large(&mut self) -> Operation {
        self.issued += 1;
        let affordable = REWRITTEN_BYTES_MAX / (self.shape.padding as u64 + 1);
        let reach = self.random.within(2..affordable.min(BULK_STATEMENTS_MAX));
        let is_capped = self.shape.is_capped;
        match self.random.below(13) {
            0..6 if self.shape.is_short_of_memory => self.merge(reach),
            0 | 1 => self.update_many(0..self.shape.groups),
            2 => Operation::Stamp(format!("now{}x{}", self.client, self.issued)),
            3 => self.merge(reach),
            4 if !is_capped => Operation::Retry((0..reach).map(|_| self.by_id()).collect()),
            5 if !is_capped => {
                Operation::Transaction((0..reach.min(30)).map(|_| self.by_id()).collect(), 0)
            }
            6 if !is_capped => self.handshake(),
            7 if self.random.chance(1, 2) => Operation::Expire,
            7 => Operation::Index(format!("field{}", self.client)),
            8 if !is_capped => self.chain(reach),
            _ => self.bulk(reach),
        }
    }

    pub fn update_many(&self, groups: std::ops::Range<i64>) -> Operation {
        let filter = rawdoc! { "k": { "$gte": groups.start, "$lt": groups.end } };
        let statement = Statement {
            reach: self.shape.group_size() * groups.count() as u64,
            ..increment(filter, |it| it.multi = true)
        };
        Operation::Bulk {
            statements: vec![statement],
            is_ordered: true,
        }
    }

    /// A bulk of a few kinds of statement, so that the effects of each kind can accumulate.
    fn bulk(&mut self, mut reach: u64) -> Operation {
        let is_ordered = self.random.chance(1, 2);
        let count = self.random.within(1..5);
        let kinds = Vec::from_iter((0..count).map(|_| self.random.index(KINDS)));
        let mut statements = Vec::new();
        while reach > 0 {
            let kind = kinds[self.random.index(kinds.len())];
            // A failure would end an ordered bulk early.
            let statement = self.statement(kind, !is_ordered);
            reach = reach.saturating_sub(statement.reach);
            statements.push(statement);
        }
        Operation::Bulk {
            statements,
            is_ordered,
        }
    }

    fn merge(&mut self, reach: u64) -> Operation {
        Operation::Merge((0..reach).map(|_| self.id()).collect())
    }

    fn handshake(&mut self) -> Operation {
        let flags = [0, 1].map(|side| format!("{}/{}/{side}", self.client, self.issued));
        Operation::Handshake([0, 1].map(|side| {
            let raise = BulkStatement::Insert(rawdoc! { "flag": flags[side].as_str() });
            let others = (0..self.random.below(4)).map(|_| self.by_id());
            let other = rawdoc! { "flag": flags[1 - side].as_str() };
            let search = update(other, rawbson!({ "$set": { "seen": true } }));
            let statements = [raise.into()].into_iter().chain(others);
            statements.chain([search.into()]).collect()
        }))
    }

    /// Increments of counted documents stand between the links. They meet other clients' locks, so
    /// entries end at any link.
    fn chain(&mut self, reach: u64) -> Operation {
        let prefix = format!("{}/{}", self.client, self.issued);
        let flag = |link: u64| rawdoc! { "flag": format!("{prefix}/{link}") };
        let mut statements = vec![BulkStatement::Insert(flag(0)).into()];
        for link in 0..reach / 2 {
            let next = rawbson!({ "$set": flag(link + 1) });
            statements.push(match self.random.below(4) {
                0 => UpdateStatement {
                    multi: true,
                    ..update(flag(link), next)
                }
                .into(),
                1 => UpdateStatement {
                    upsert: true,
                    ..update(flag(link), next)
                }
                .into(),
                _ => update(flag(link), next).into(),
            });
            statements.extend(self.random.chance(1, 2).then(|| self.by_id()));
        }
        Operation::Chain {
            statements,
            is_ordered: self.random.chance(1, 2),
        }
    }

    fn id(&mut self) -> i64 {
        let is_hot = self.random.chance(1, 3);
        let bound = if is_hot {
            HOT_DOCUMENTS
        } else {
            self.shape.documents
        };
        self.random.below(bound as u64) as i64
    }

    fn by_id(&mut self) -> Statement {
        increment(rawdoc! { "_id": self.id() }, |_| {})
    }

    fn statement(&mut self, kind: usize, may_fail: bool) -> Statement {
        let (id, other) = (self.id(), self.id());
        let (group, uncounted) = (rawdoc! { "k": id % self.shape.groups }, -1 - id);
        let upsert = |filter, change| UpdateStatement {
            upsert: true,
            ..update(filter, change)
        };
        match kind {
            0 => increment(group, |_| {}),
            1 => Statement {
                reach: self.shape.group_size(),
                ..increment(group, |it| it.multi = true)
            },
            2 if self.shape.group_size() <= 4 => {
                increment(group, |it| it.sort = Some(rawdoc! { "n": 1 }))
            }
            3 => Statement {
                reach: 2,
                ..increment(rawdoc! { "_id": { "$in": [id, other] } }, |it| {
                    it.multi = true;
                })
            },
            4 if may_fail => {
                let key = rawbson!({ "$set": { "u": other % 8 } });
                update(rawdoc! { "_id": id }, key).into()
            }
            5 if may_fail => BulkStatement::Insert(Shape::uncounted(uncounted)).into(),
            5 | 6 => {
                let change = rawbson!({ "$inc": { "m": 1 }, "$set": { "k": -1 } });
                upsert(rawdoc! { "_id": uncounted }, change).into()
            }
            7 => {
                let name = ["a", "A"][self.random.index(2)];
                let filter = rawdoc! { "flag": format!("{name}{id}") };
                upsert(filter, rawbson!({ "$inc": { "m": 1 } })).into()
            }
            8 => BulkStatement::Delete(DeleteStatement {
                filter: rawdoc! { "_id": uncounted },
                multi: false,
                hint: None,
                collation: None,
            })
            .into(),
            _ => self.by_id(),
        }
    }
}

/// The number of kinds in [`Generator::statement`].
const KINDS: usize = 10;
