//! The cluster under measurement: how data gets into it, and the three ways in which it is timed
//! (once, in a closed loop, and query by query). Every measurement starts on an idle cluster.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use benchmarks::machine;
use bson::raw::{RawArrayBuf, RawDocument, RawDocumentBuf, cstr};
use bson::rawdoc;
use load_generator::{Client, Connector};

use super::answers::Answer;
use super::results::{Figures, Outcome};
use crate::cluster::process::own_processor_seconds;
use crate::cluster::{ANSWER_TIMEOUT, Cluster};
use crate::load::{self, LoadError, Shape};
use crate::mongo::{self, DATABASE, Exchange, Script, Sessions};
use crate::statistics::{Usage, quantile_seconds, share};

const LOAD_CONNECTIONS: usize = 3;
const LOAD_BATCH: u64 = 1_000;
/// How long a measurement waits for the background work of the previous one.
const IDLE_PATIENCE: Duration = Duration::from_secs(2);
/// Executions of a query whose results are kept for the comparison.
const ANSWERS_KEPT: usize = 8;
/// A slow query is executed this often, unless that takes more than `OVERTIME` times its share.
const EXECUTIONS_MIN: usize = 4;
const OVERTIME: u32 = 4;

pub(super) struct Target {
    pub cluster: Cluster,
    pub leader: SocketAddr,
    /// The duration of a closed-loop measurement.
    pub window: Duration,
    pub query_limit: Duration,
    /// Differs between workloads, so that one does not read the keys that another has cached.
    pub seed: u64,
}

impl Target {
    /// Runs a command outside any measurement.
    pub fn command(&self, mut command: RawDocumentBuf) -> Result<(), LoadError> {
        command.append(cstr!("$db"), DATABASE);
        Exchange::connect(self.leader)?.run(&command).map(drop)
    }

    /// Runs a query outside any measurement.
    pub fn read(&self, query: RawDocumentBuf) -> Result<Answer, LoadError> {
        let mut answer = Answer::new();
        execute(
            &mut Exchange::connect(self.leader)?,
            query,
            Some(&mut answer),
        )?;
        Ok(answer)
    }

    pub fn expect_count(
        &self,
        collection: &str,
        filter: RawDocumentBuf,
        expected: u64,
    ) -> Result<(), LoadError> {
        let described = mongo::readable(&filter);
        let count = rawdoc! { "aggregate": collection, "pipeline": [{ "$match": filter }, { "$count": "n" }] };
        let answer = self.read(count)?;
        let found = answer.first().and_then(|it| mongo::number(it, "n"));
        match found.unwrap_or(0.0) as u64 {
            found if found == expected => Ok(()),
            found => Err(LoadError::Wrong(format!(
                "{found} documents of {collection} match {described}, not {expected}"
            ))),
        }
    }

    /// Builds indexes with these key patterns, in one command.
    pub fn create_indexes(
        &self,
        collection: &str,
        keys: impl IntoIterator<Item = RawDocumentBuf>,
    ) -> Result<(), LoadError> {
        let index = |(at, key)| rawdoc! { "key": key, "name": format!("index{at}") };
        let indexes: RawArrayBuf = keys.into_iter().enumerate().map(index).collect();
        self.command(rawdoc! { "createIndexes": collection, "indexes": indexes })
    }

    /// Inserts the documents with the numbers below `count`, over several connections.
    pub fn load(
        &self,
        collection: &str,
        count: u64,
        document: impl Fn(u64) -> RawDocumentBuf + Sync,
    ) -> Result<(), LoadError> {
        let (leader, next) = (self.leader, AtomicU64::new(0));
        let insert_batches = || {
            let mut connection = Exchange::connect(leader)?;
            loop {
                let first = next.fetch_add(LOAD_BATCH, Ordering::Relaxed);
                if first >= count {
                    return Ok(());
                }
                let batch: Vec<_> = (first..count.min(first + LOAD_BATCH))
                    .map(&document)
                    .collect();
                connection.insert(collection, &batch)?;
            }
        };
        std::thread::scope(|scope| {
            let threads = [(); LOAD_CONNECTIONS].map(|()| scope.spawn(insert_batches));
            let mut results = threads.into_iter().map(|thread| thread.join());
            results.try_for_each(|result| result.unwrap_or(Err(LoadError::ThreadLost)))
        })
    }

    /// [`Target::load`] over one connection.
    pub fn load_in_order(
        &self,
        collection: &str,
        count: u64,
        document: impl Fn(u64) -> RawDocumentBuf,
    ) -> Result<(), LoadError> {
        let mut connection = Exchange::connect(self.leader)?;
        (0..count)
            .step_by(LOAD_BATCH as usize)
            .try_for_each(|first| {
                let batch: Vec<_> = (first..count.min(first + LOAD_BATCH))
                    .map(&document)
                    .collect();
                connection.insert(collection, &batch)
            })
    }

    /// Times one long operation.
    pub fn run_once(
        &self,
        work: impl FnOnce() -> Result<(), LoadError>,
    ) -> Result<Figures, LoadError> {
        self.cluster.wait_idle(IDLE_PATIENCE);
        let (before, begin) = (self.usage(), Instant::now());
        work()?;
        let took = begin.elapsed();
        Ok(self.figures_of(&mut [took], [before, self.usage()], took))
    }

    /// One client thread is enough for any rate here, and leaves the other cores to the servers.
    pub fn shape(&self, clients: usize) -> Shape {
        Shape {
            clients,
            threads: 1,
            warm_up: self.window / 4,
            measure: self.window,
        }
    }

    pub fn run_script<S: Script>(
        &self,
        script: &Arc<S>,
        clients: usize,
        linearizable: bool,
    ) -> Result<Figures, LoadError> {
        let sessions = Sessions {
            member: self.leader,
            script: Arc::clone(script),
            linearizable,
            seed: self.seed,
        };
        self.run_clients(&sessions, clients)
    }

    /// Times clients that each start an operation when their previous one ends.
    pub fn run_clients<C>(&self, connector: &C, clients: usize) -> Result<Figures, LoadError>
    where
        C: Connector<Client: Client<Output = u64, Error = LoadError>>,
    {
        self.cluster.wait_idle(IDLE_PATIENCE);
        let mut usage = Vec::new();
        let measured = load::run(connector, self.shape(clients), || usage.push(self.usage()))?;
        let operations = measured.latency_ns.len();
        if operations == 0 {
            return Err(LoadError::Stalled(self.window));
        }
        let costs = self.costs(operations, [usage[0], usage[1]], self.window);
        Ok(Figures {
            time_ms: 1e3 * clients as f64 / costs.per_second,
            p99_ms: measured.quantile_ms(0.99),
            ..costs
        })
    }

    /// Times executions of a query on one connection, and returns the first results. The first
    /// execution is a warm-up, unless it is too slow to be repeated.
    pub fn run_query(
        &self,
        mut next: impl FnMut() -> RawDocumentBuf,
    ) -> Result<(Outcome, Vec<Answer>), LoadError> {
        self.cluster.wait_idle(IDLE_PATIENCE);
        let mut connection =
            Exchange::with_timeout(self.leader, self.query_limit + ANSWER_TIMEOUT)?;
        let (allotted, limit_ms) = (self.window / 3, self.query_limit.as_millis());
        let (mut times, mut answers) = (Vec::new(), Vec::new());
        let begin = Instant::now();
        let (mut before, mut from, mut is_warm) = (self.usage(), begin, false);
        loop {
            let mut query = next();
            query.append(cstr!("maxTimeMS"), limit_ms as i64);
            let mut answer = (answers.len() < ANSWERS_KEPT).then(Answer::new);
            let started = Instant::now();
            match execute(&mut connection, query, answer.as_mut()) {
                Ok(took) => times.push(took),
                // A server's coarse clock can expire the limit slightly early.
                Err(_) if started.elapsed() >= self.query_limit.mul_f64(0.95) => {
                    let limit_ms = limit_ms as f64;
                    return Ok((Outcome::TimedOut { limit_ms }, answers));
                }
                Err(error) => return Err(error),
            }
            answers.extend(answer);
            let has_enough = answers.len() >= EXECUTIONS_MIN && from.elapsed() >= allotted;
            if has_enough || begin.elapsed() >= allotted * OVERTIME {
                break;
            }
            if !is_warm {
                times.clear();
                (before, from, is_warm) = (self.usage(), Instant::now(), true);
            }
        }
        if answers.iter().all(Vec::is_empty) {
            return Err(LoadError::Wrong("the query matched nothing".to_owned()));
        }
        let figures = self.figures_of(&mut times, [before, self.usage()], from.elapsed());
        Ok((Outcome::Measured(figures), answers))
    }

    /// Resident memory of the largest member.
    pub fn memory_bytes(&self) -> u64 {
        self.cluster.resident_bytes().into_iter().max().unwrap_or(0)
    }

    fn usage(&self) -> Usage {
        Usage {
            server: self.cluster.processor_seconds(),
            client: own_processor_seconds(),
            machine: machine::busy_seconds(),
            ..Usage::default()
        }
    }

    fn figures_of(&self, times: &mut [Duration], usage: [Usage; 2], window: Duration) -> Figures {
        times.sort();
        Figures {
            time_ms: 1e3 * quantile_seconds(times, 0.5),
            p99_ms: 1e3 * quantile_seconds(times, 0.99),
            ..self.costs(times.len() as u64, usage, window)
        }
    }

    /// All figures except the latencies.
    fn costs(&self, operations: u64, [before, after]: [Usage; 2], window: Duration) -> Figures {
        let server = after.server - before.server;
        let client = after.client - before.client;
        let others = after.machine - before.machine - server - client;
        Figures {
            operations,
            per_second: operations as f64 / window.as_secs_f64(),
            server_cpu_ms: 1e3 * server / operations as f64,
            client_cpu_ms: 1e3 * client / operations as f64,
            others_share: share(others, window, machine::cores()),
            memory_bytes: self.memory_bytes(),
            ..Figures::default()
        }
    }
}

/// Runs a query to the end of its cursor. Returns the time spent waiting for the server.
fn execute(
    connection: &mut Exchange,
    mut command: RawDocumentBuf,
    mut answer: Option<&mut Answer>,
) -> Result<Duration, LoadError> {
    let collection = ["find", "aggregate"]
        .iter()
        .find_map(|name| command.get_str(name).ok());
    let collection = collection.unwrap_or_default().to_owned();
    if command.get_str("aggregate").is_ok() {
        command.append(cstr!("cursor"), rawdoc! {});
    }
    let mut total = Duration::ZERO;
    loop {
        command.append(cstr!("$db"), DATABASE);
        let (reply, took) = connection.run(&command)?;
        total += took;
        if let Some(answer) = &mut answer {
            answer.extend(documents(reply)?);
        }
        match reply.get_document("cursor").and_then(|it| it.get_i64("id")) {
            Ok(0) | Err(_) => return Ok(total),
            Ok(id) => command = rawdoc! { "getMore": id, "collection": collection.as_str() },
        }
    }
}

/// The batch of a cursor, or the values of `distinct` as the `_id`s of documents.
fn documents(reply: &RawDocument) -> Result<Answer, LoadError> {
    Ok(match reply.get_array("values") {
        Ok(values) => values
            .into_iter()
            .flatten()
            .map(|it| rawdoc! { "_id": it })
            .collect(),
        Err(_) => mongo::batch(reply)?
            .into_iter()
            .map(ToOwned::to_owned)
            .collect(),
    })
}
