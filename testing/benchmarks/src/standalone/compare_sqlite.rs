//! Benchmarks the library beside SQLite at equal durability, and prints a Markdown table.
//!
//! ```sh
//! cargo run --release -p benchmarks -F bench --bin compare_sqlite -- [DOCUMENTS [DIRECTORY]]
//! ```
//!
//! Both sync their WAL before a write returns (SQLite: `journal_mode=WAL`, `synchronous=FULL`). Both
//! store the same records with one secondary index, have a 32 MiB cache, and decode what they read
//! into the same struct. SQLite uses typed columns, prepared statements and one connection per
//! thread. Each figure is the median of several rounds, in which the two take turns.
//!
//! `DIRECTORY` defaults to the current one, because the temporary directory is often in memory.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use collection_store::{Collection, Database, Index, doc};
use rusqlite::{Connection, TransactionBehavior, params};
use serde::{Deserialize, Serialize};

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

const DOCUMENTS_DEFAULT: i64 = 100_000;
const ROUNDS: i64 = 5;
const BATCH: i64 = 1_000;
const RANGE: i64 = 100;

#[derive(Serialize, Deserialize)]
struct Account {
    #[serde(rename = "_id")]
    id: i64,
    rank: i64,
    balance: i64,
    note: String,
}

/// The two systems under test. Each thread has its own connection.
trait Store: Send + Sized {
    fn connect(&self) -> Result<Self>;
    fn insert(&mut self, accounts: &[Account]) -> Result<()>;
    fn get(&mut self, id: i64) -> Result<Account>;
    fn range(&mut self, from: i64, to: i64) -> Result<Vec<Account>>;
    fn transfer(&mut self, from: i64, to: i64) -> Result<()>;
}

#[derive(Clone)]
struct Library {
    database: Database,
    accounts: Collection<Account>,
}

impl Library {
    fn create(path: &Path) -> Result<Library> {
        let database = Database::open(path)?;
        let accounts = database.collection("accounts");
        accounts.create_index(Index::new(doc! { "rank": 1 }))?;
        Ok(Library { database, accounts })
    }
}

impl Store for Library {
    fn connect(&self) -> Result<Self> {
        Ok(self.clone())
    }

    fn insert(&mut self, accounts: &[Account]) -> Result<()> {
        self.accounts.insert_many(accounts)?;
        Ok(())
    }

    fn get(&mut self, id: i64) -> Result<Account> {
        Ok(self.accounts.find_by_id(id)?.ok_or("missing account")?)
    }

    fn range(&mut self, from: i64, to: i64) -> Result<Vec<Account>> {
        let filter = doc! { "rank": { "$gte": from, "$lt": to } };
        Ok(self.accounts.find(filter).to_vec()?)
    }

    fn transfer(&mut self, from: i64, to: i64) -> Result<()> {
        Ok(self.database.transaction(|transaction| {
            let accounts = self.accounts.within(transaction);
            for (id, amount) in [(from, -1), (to, 1)] {
                accounts.update_one(doc! { "_id": id }, doc! { "$inc": { "balance": amount } })?;
            }
            Ok(())
        })?)
    }
}

struct Sqlite {
    path: PathBuf,
    connection: Connection,
}

impl Sqlite {
    fn create(path: &Path) -> Result<Sqlite> {
        let sqlite = Sqlite::open(path)?;
        sqlite.connection.execute_batch(
            "CREATE TABLE accounts (id INTEGER PRIMARY KEY, rank INTEGER, balance INTEGER, note TEXT);
             CREATE INDEX by_rank ON accounts (rank);",
        )?;
        Ok(sqlite)
    }

    fn open(path: &Path) -> Result<Sqlite> {
        let connection = Connection::open(path)?;
        connection.busy_timeout(Duration::from_secs(600))?;
        connection.execute_batch(
            "PRAGMA journal_mode=WAL; PRAGMA synchronous=FULL; PRAGMA cache_size=-32768;",
        )?;
        let path = path.to_owned();
        Ok(Sqlite { path, connection })
    }

    fn account(row: &rusqlite::Row<'_>) -> rusqlite::Result<Account> {
        Ok(Account {
            id: row.get(0)?,
            rank: row.get(1)?,
            balance: row.get(2)?,
            note: row.get(3)?,
        })
    }

    fn begin(&mut self) -> rusqlite::Result<rusqlite::Transaction<'_>> {
        let behavior = TransactionBehavior::Immediate;
        self.connection.transaction_with_behavior(behavior)
    }
}

impl Store for Sqlite {
    fn connect(&self) -> Result<Self> {
        Sqlite::open(&self.path)
    }

    fn insert(&mut self, accounts: &[Account]) -> Result<()> {
        let transaction = self.begin()?;
        let mut insert = transaction.prepare_cached("INSERT INTO accounts VALUES (?, ?, ?, ?)")?;
        for it in accounts {
            insert.execute(params![it.id, it.rank, it.balance, it.note])?;
        }
        drop(insert);
        Ok(transaction.commit()?)
    }

    fn get(&mut self, id: i64) -> Result<Account> {
        let sql = "SELECT * FROM accounts WHERE id = ?";
        let mut select = self.connection.prepare_cached(sql)?;
        Ok(select.query_row([id], Sqlite::account)?)
    }

    fn range(&mut self, from: i64, to: i64) -> Result<Vec<Account>> {
        let sql = "SELECT * FROM accounts WHERE rank >= ? AND rank < ?";
        let mut select = self.connection.prepare_cached(sql)?;
        let rows = select.query_map([from, to], Sqlite::account)?;
        Ok(rows.collect::<rusqlite::Result<_>>()?)
    }

    fn transfer(&mut self, from: i64, to: i64) -> Result<()> {
        let transaction = self.begin()?;
        let sql = "UPDATE accounts SET balance = balance + ? WHERE id = ?";
        for (id, amount) in [(from, -1), (to, 1)] {
            transaction.prepare_cached(sql)?.execute([amount, id])?;
        }
        Ok(transaction.commit()?)
    }
}

#[derive(Clone, Copy)]
enum Workload {
    Batches,
    Reads,
    Ranges,
    Transfers,
    Inserts { threads: i64 },
}

/// Maps `0..documents` onto itself in a scattered order. The factor is a prime above any size.
fn scatter(number: i64, documents: i64) -> i64 {
    number % documents * 2_147_483_647 % documents
}

fn account(id: i64, documents: i64) -> Account {
    Account {
        id,
        // Later inserts stay outside the ranges that are read.
        rank: scatter(id, documents) + id / documents * documents,
        balance: 0,
        note: format!("{id:0100}"),
    }
}

/// Runs one round and returns operations per second. `Batches` loads `documents` over all rounds.
fn measure(store: &mut impl Store, workload: Workload, round: i64, documents: i64) -> Result<f64> {
    let share = documents / ROUNDS;
    // Operations that sync, and range reads, are fewer.
    let few = (documents / 400).max(1) * 8;
    let threads = match workload {
        Workload::Inserts { threads } => threads,
        _ => 0,
    };
    let connections = (0..threads).map(|_| store.connect());
    let mut connections = connections.collect::<Result<Vec<_>>>()?;
    let began = Instant::now();
    let operations = match workload {
        Workload::Batches => {
            let end = (round + 1) * share;
            for first in (round * share..end).step_by(BATCH as usize) {
                let ids = first..end.min(first + BATCH);
                store.insert(&ids.map(|id| account(id, documents)).collect::<Vec<_>>())?;
            }
            share
        }
        Workload::Reads => {
            for number in 0..documents {
                let id = scatter(number, documents);
                assert_eq!(store.get(id)?.id, id);
            }
            documents
        }
        Workload::Ranges => {
            for number in round * few..(round + 1) * few {
                let from = scatter(number, documents - RANGE);
                assert_eq!(store.range(from, from + RANGE)?.len() as i64, RANGE);
            }
            few
        }
        Workload::Transfers => {
            for number in round * few..(round + 1) * few {
                let from = scatter(number, documents);
                store.transfer(from, (from + documents / 2) % documents)?;
            }
            few
        }
        Workload::Inserts { threads } => {
            let first = threads * documents + round * few;
            std::thread::scope(|scope| {
                let spawned = connections.iter_mut().zip(first..).map(|(store, start)| {
                    let mut ids = (start..first + few).step_by(threads as usize);
                    scope.spawn(move || {
                        ids.try_for_each(|id| store.insert(&[account(id, documents)]))
                    })
                });
                let mut writers = spawned.collect::<Vec<_>>().into_iter();
                writers.try_for_each(|writer| writer.join().expect("a writer does not panic"))
            })?;
            few
        }
    };
    Ok(operations as f64 / began.elapsed().as_secs_f64())
}

fn median(mut rates: Vec<f64>) -> f64 {
    rates.sort_by(f64::total_cmp);
    rates[rates.len() / 2]
}

fn main() -> Result<()> {
    let mut arguments = std::env::args().skip(1);
    let documents = arguments.next().map(|it| it.parse()).transpose()?;
    let documents = documents.unwrap_or(DOCUMENTS_DEFAULT).max(2 * RANGE) / ROUNDS * ROUNDS;
    let directory = tempfile::tempdir_in(arguments.next().as_deref().unwrap_or("."))?;
    let mut library = Library::create(&directory.path().join("library"))?;
    let mut sqlite = Sqlite::create(&directory.path().join("sqlite.db"))?;

    let version = rusqlite::version();
    println!("{documents} documents, median of {ROUNDS} rounds, SQLite {version}\n");
    println!("| Per second | Collection Store | SQLite | Ratio |\n|---|--:|--:|--:|");
    for (name, workload) in [
        ("Documents in batches of 1,000", Workload::Batches),
        ("Reads by `_id`", Workload::Reads),
        ("Indexed ranges of 100 documents", Workload::Ranges),
        ("Transactions of two updates", Workload::Transfers),
        ("Single inserts, 1 thread", Workload::Inserts { threads: 1 }),
        (
            "Single inserts, 8 threads",
            Workload::Inserts { threads: 8 },
        ),
    ] {
        let (mut ours, mut theirs) = (Vec::new(), Vec::new());
        for round in 0..ROUNDS {
            ours.push(measure(&mut library, workload, round, documents)?);
            theirs.push(measure(&mut sqlite, workload, round, documents)?);
        }
        let (ours, theirs) = (median(ours), median(theirs));
        let ratio = ours / theirs;
        println!("| {name} | {ours:.0} | {theirs:.0} | {ratio:.2} |");
    }
    Ok(())
}
