//! The operations of all clients, as one sequence that depends only on the seed.
//!
//! The sequence consists of short *epochs*. Each has new collections and indexes, so that states
//! such as "empty" and "not yet multikey" recur, and a few searches that most statements share. The
//! next epoch's collections are prepared during the current one.

use std::collections::VecDeque;

use bson::{Bson, Document, doc};

use super::history::{
    Action, Ddl, Image, MARKER, Modify, Mutation, Operation, Read, Scope, Statement,
};
use super::values::{Domain, Search, pick, shared_id};
use crate::Random;

/// Documents of a large collection: enough that a sorted write reuses its search when it is
/// retried, instead of repeating it.
const LARGE_DOCUMENTS: usize = 530;
/// The first `_id` that is used only once.
const FRESH_IDS_FROM: i32 = 100;

/// An endless source of operations.
pub struct Generator {
    random: Random,
    /// Operations so far.
    issued: i64,
    fresh_id: i32,
    epoch: Epoch,
    next_epoch: Epoch,
    /// Statements that prepare or retire collections.
    chores: VecDeque<Statement>,
}

struct Epoch {
    number: u64,
    domain: Domain,
    searches: Vec<Search>,
    /// Those that were requested for the main collection.
    indexes: Vec<Document>,
    /// The main collection is a large work queue, which sorted writes compete for.
    is_queue: bool,
    operations_left: u64,
}

/// The collections of an epoch.
#[derive(Clone, Copy)]
enum Role {
    Main,
    /// Used less often, and renamed to or from the main one.
    Side,
    /// Holds the markers of transactions that might otherwise leave none.
    Markers,
}

const ROLES: [Role; 3] = [Role::Main, Role::Side, Role::Markers];

fn name(epoch: u64, role: Role) -> String {
    format!("{}{epoch}", ["main", "side", "markers"][role as usize])
}

impl Epoch {
    fn draw(number: u64, random: &mut Random) -> Epoch {
        let (domain, is_queue) = (Domain::draw(random), random.chance(1, 8));
        let searches = 0..if is_queue { 1 } else { random.within(1..4) };
        let mut searches: Vec<Search> = searches.map(|_| domain.search(random)).collect();
        let indexes = 0..if is_queue { 0 } else { random.within(1..3) };
        let mut indexes: Vec<Document> = indexes.map(|_| domain.index(random)).collect();
        indexes.extend(domain.extra_index(random));
        searches.extend(
            indexes
                .iter()
                .filter_map(|it| domain.search_by_key(random, it)),
        );
        Epoch {
            number,
            domain,
            searches,
            indexes,
            is_queue,
            operations_left: random.within(12..30) * if is_queue { 3 } else { 1 },
        }
    }

    fn statement(&self, role: Role, action: Action) -> Statement {
        Statement {
            collection: name(self.number, role),
            action,
        }
    }
}

impl Generator {
    /// The sequence of this stream of numbers.
    pub fn new(mut random: Random) -> Generator {
        let mut generator = Generator {
            issued: 0,
            fresh_id: FRESH_IDS_FROM,
            epoch: Epoch {
                operations_left: 0,
                ..Epoch::draw(0, &mut random)
            },
            next_epoch: Epoch::draw(1, &mut random),
            chores: VecDeque::new(),
            random,
        };
        generator.prepare_next_epoch();
        generator
    }

    /// Every collection that the operations so far may have used.
    pub fn collections(&self) -> Vec<String> {
        let epochs = 1..=self.next_epoch.number;
        (epochs.flat_map(|epoch| ROLES.map(|role| name(epoch, role)))).collect()
    }

    /// The next operation.
    pub fn operation(&mut self) -> Operation {
        if self.epoch.operations_left == 0 && self.chores.is_empty() {
            self.advance();
        }
        self.issued += 1;
        let is_chores_turn = self.epoch.operations_left == 0 || self.random.chance(1, 3);
        if is_chores_turn && let Some(chore) = self.chores.pop_front() {
            return self.single(chore);
        }
        self.epoch.operations_left -= 1;
        let search = self.search();
        let statement = match self.random.below(100) {
            0..=6 if !self.epoch.is_queue => self.ddl(),
            0..=44 => self.statement(&search),
            45..=74 if search.is_by_key => self.count_by_key(search),
            _ => return self.transaction(search),
        };
        self.single(statement)
    }

    /// The next operations, which are updates of one collection, to be sent as an ordered bulk.
    /// They share the epoch's searches, so they can depend on earlier ones. Empty between epochs.
    pub fn bulk(&mut self) -> Vec<Operation> {
        if self.epoch.operations_left == 0 {
            return Vec::new();
        }
        let count_max = pick(&mut self.random, &[4, 4, 8, 40]);
        let count = self.random.within(2..count_max) as usize;
        let is_retryable = self.epoch.is_queue || self.random.chance(3, 4);
        let mut operations = Vec::new();
        while operations.len() < count {
            let search = self.search();
            let modify = match self.random.below(6) {
                0 => self.claim(&search),
                1 => self.write(&search, !is_retryable),
                _ => self.write(&search, false),
            };
            let scope = match modify.scope {
                _ if modify.mutation == Mutation::Delete => continue,
                Scope::Many => Scope::Many,
                Scope::One | Scope::Returning(_) => Scope::One,
            };
            self.issued += 1;
            let action = Action::Modify(Modify { scope, ..modify });
            operations.push(self.single(self.epoch.statement(Role::Main, action)));
        }
        operations
    }

    fn advance(&mut self) {
        let next = Epoch::draw(self.next_epoch.number + 1, &mut self.random);
        let current = std::mem::replace(&mut self.next_epoch, next);
        let ended = std::mem::replace(&mut self.epoch, current);
        self.prepare_next_epoch();
        if ended.number > 0 && (ended.is_queue || self.random.chance(1, 2)) {
            // The final state will not show these documents.
            let (sort, limit) = (None, None);
            let read = Action::Read(doc! {}, Read::Find { sort, limit });
            for action in [read, Action::Ddl(Ddl::Drop)] {
                self.chores.push_back(ended.statement(Role::Main, action));
            }
        }
    }

    fn prepare_next_epoch(&mut self) {
        let (epoch, random) = (&self.next_epoch, &mut self.random);
        let indexes = epoch.indexes.iter().cloned();
        let mut actions: Vec<Action> = indexes.map(Ddl::CreateIndex).map(Action::Ddl).collect();
        let mut documents = Vec::new();
        for id in 0..random.below(6) as i32 {
            let mut fields = epoch.domain.fields(random);
            // Arrays are left to the epoch itself.
            let witness = pick(random, &epoch.searches).witness.into_iter();
            let witness =
                witness.filter(|(name, value)| name != "_id" && value.as_array().is_none());
            fields.extend(witness.filter(|_| random.chance(1, 2)));
            documents.push(with_id(id, fields));
        }
        for _ in 0..if epoch.is_queue { LARGE_DOCUMENTS } else { 0 } {
            self.fresh_id += 1;
            documents.push(doc! { "_id": self.fresh_id });
        }
        if !documents.is_empty() {
            actions.insert(random.index(actions.len() + 1), Action::Insert(documents));
        }
        if random.chance(1, 3) {
            actions.insert(0, Action::Ddl(Ddl::Create { clustered: true }));
        }
        let markers = Action::Ddl(Ddl::Create { clustered: false });
        let main = actions
            .into_iter()
            .map(|it| epoch.statement(Role::Main, it));
        self.chores.extend(main);
        (self.chores).push_back(epoch.statement(Role::Markers, markers));
    }

    fn search(&mut self) -> Search {
        match self.random.chance(3, 4) {
            true => pick(&mut self.random, &self.epoch.searches),
            false => self.epoch.domain.search(&mut self.random),
        }
    }

    fn single(&self, mut statement: Statement) -> Operation {
        mark(&mut statement, self.issued);
        Operation {
            number: self.issued,
            statements: vec![statement],
            is_transaction: false,
        }
    }

    /// Most transactions check a condition and then write something that affects it, which is the
    /// pattern of write skew.
    fn transaction(&mut self, mut search: Search) -> Operation {
        let mut statements = Vec::new();
        if self.random.chance(2, 3) {
            let check = match self.epoch.is_queue || self.random.chance(1, 4) {
                true => Action::Modify(self.claim(&search)),
                false => self.read(&search),
            };
            let insert = self.insert(&search);
            statements.extend([check, insert].map(|it| self.epoch.statement(Role::Main, it)));
        }
        while statements.is_empty() || statements.len() < 5 && self.random.chance(2, 5) {
            statements.push(self.statement(&search));
            if self.random.chance(1, 2) {
                search = self.search();
            }
        }
        // Only an update without a marker can leave a matching document as it is.
        let mut is_identified = true;
        for statement in &mut statements {
            let has_operators = matches!(&statement.action, Action::Modify(Modify {
                mutation: Mutation::Update { update: Bson::Document(update), .. }, ..
            }) if has_operators(update));
            let is_marked =
                !(has_operators && self.random.chance(1, 3)) && mark(statement, self.issued);
            is_identified &= is_marked || statement.is_read();
        }
        if !is_identified {
            let marker = doc! { "_id": self.fresh_id(), MARKER: self.issued };
            let insert = Action::Insert(vec![marker]);
            statements.push(self.epoch.statement(Role::Markers, insert));
        }
        Operation {
            number: self.issued,
            statements,
            is_transaction: true,
        }
    }

    fn statement(&mut self, search: &Search) -> Statement {
        let action = match self.random.below(10) {
            0..=5 if self.epoch.is_queue => Action::Modify(self.claim(search)),
            0..=2 => self.read(search),
            3..=6 => Action::Modify(self.modify(search)),
            7 if !self.epoch.is_queue => Action::Modify(self.claim(search)),
            _ => self.insert(search),
        };
        let is_side = self.random.chance(1, 8);
        let role = if is_side { Role::Side } else { Role::Main };
        self.epoch.statement(role, action)
    }

    /// An upsert that increments every match. If the unique index is partial, a match can enter it
    /// and fail after other matches were changed.
    fn count_by_key(&self, search: Search) -> Statement {
        let modify = Modify {
            filter: search.filter,
            sort: None,
            mutation: Mutation::Update {
                update: doc! { "$inc": { "n": 2 } }.into(),
                upsert: true,
            },
            scope: Scope::Many,
        };
        self.epoch.statement(Role::Main, Action::Modify(modify))
    }

    fn read(&mut self, search: &Search) -> Action {
        let random = &mut self.random;
        let read = match random.below(8) {
            0 | 1 => Read::Count,
            2 => Read::Distinct(pick(random, &["k", "a"])),
            _ => Read::Find {
                sort: random.chance(1, 2).then(|| search.sort.clone()),
                limit: random.chance(1, 2).then(|| random.between(1, 3)),
            },
        };
        Action::Read(search.filter.clone(), read)
    }

    fn fresh_id(&mut self) -> i32 {
        self.fresh_id += 1;
        self.fresh_id
    }

    fn insert(&mut self, search: &Search) -> Action {
        let documents = (0..pick(&mut self.random, &[1, 1, 1, 1, 2, 3])).map(|_| {
            let id = match self.random.chance(1, 6) {
                true => shared_id(&mut self.random),
                false => self.fresh_id(),
            };
            let mut document = with_id(id, self.epoch.domain.fields(&mut self.random));
            if self.random.chance(3, 4) {
                document.extend(search.witness.clone());
            }
            document
        });
        let mut documents: Vec<Document> = documents.collect();
        // An event names its document by `_id` alone.
        let mut ids = Vec::new();
        documents.retain(|document| {
            let is_new = !ids.contains(&document.get("_id").cloned());
            ids.push(document.get("_id").cloned());
            is_new
        });
        Action::Insert(documents)
    }

    /// A sorted write.
    fn claim(&mut self, search: &Search) -> Modify {
        let mut modify = self.write(search, false);
        modify.sort = Some(search.sort.clone());
        if modify.mutation == Mutation::Delete {
            modify.scope = Scope::Returning(Image::Before);
        }
        modify
    }

    fn modify(&mut self, search: &Search) -> Modify {
        let is_many = self.random.chance(1, 2);
        self.write(search, is_many)
    }

    fn write(&mut self, search: &Search, is_many: bool) -> Modify {
        let (domain, random) = (self.epoch.domain, &mut self.random);
        let update = match random.below(10) {
            0 | 1 => None,
            2 if !is_many => Some(domain.fields(random).into()),
            3 => {
                let stage = doc! { "$set": { "n": { "$add": [{ "$ifNull": ["$a", 0] }, 1] } } };
                Some(Bson::Array(vec![stage.into()]))
            }
            _ => Some(domain.operators(random, search).into()),
        };
        let scope = match random.below(3) {
            _ if is_many => Scope::Many,
            0 => Scope::One,
            1 if update.is_some() => Scope::Returning(Image::After),
            _ => Scope::Returning(Image::Before),
        };
        let upsert = random.chance(if search.is_by_key { 3 } else { 1 }, 4);
        Modify {
            filter: search.filter.clone(),
            sort: None,
            mutation: update.map_or(Mutation::Delete, |update| Mutation::Update {
                update,
                upsert,
            }),
            scope,
        }
    }

    fn ddl(&mut self) -> Statement {
        let (epoch, random) = (&mut self.epoch, &mut self.random);
        let (role, ddl) = match random.below(10) {
            0 => (Role::Main, Ddl::Drop),
            1 | 5 | 6 => (Role::Main, Ddl::Rename(name(epoch.number, Role::Side))),
            2 => (Role::Side, Ddl::Rename(name(epoch.number, Role::Main))),
            3 | 4 if let Some(index) = random.choose(&epoch.indexes) => {
                let rebuild = Action::Ddl(Ddl::CreateIndex(index.clone()));
                self.chores.push_front(epoch.statement(Role::Main, rebuild));
                let name = index.get_str("name").expect("an index has a name");
                (Role::Main, Ddl::DropIndex(name.to_owned()))
            }
            _ => {
                let index = epoch.domain.index(random);
                epoch.indexes.push(index.clone());
                (Role::Main, Ddl::CreateIndex(index))
            }
        };
        epoch.statement(role, Action::Ddl(ddl))
    }
}

fn with_id(id: i32, fields: Document) -> Document {
    let mut document = doc! { "_id": id };
    document.extend(fields);
    document
}

fn has_operators(update: &Document) -> bool {
    update.keys().any(|name| name.starts_with('$'))
}

/// Makes a statement store its operation's number. False if it writes no document to hold it.
fn mark(statement: &mut Statement, number: i64) -> bool {
    let update = match &mut statement.action {
        Action::Insert(documents) => {
            for document in documents {
                document.insert(MARKER, number);
            }
            return true;
        }
        Action::Modify(Modify {
            mutation: Mutation::Update { update, .. },
            ..
        }) => update,
        _ => return false,
    };
    match update {
        Bson::Array(stages) => stages.push(doc! { "$set": { MARKER: number } }.into()),
        Bson::Document(operators) if has_operators(operators) => {
            let mut set = operators.get_document("$set").cloned().unwrap_or_default();
            set.insert(MARKER, number);
            operators.insert("$set", set);
        }
        Bson::Document(replacement) => drop(replacement.insert(MARKER, number)),
        _ => return false,
    }
    true
}
