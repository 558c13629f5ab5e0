//! Runs workloads on one system. Data is loaded when the first workload needs it, and an error
//! becomes the outcome of its workload.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bson::rawdoc;
use splitmix::Random;

use super::answers::Answer;
use super::queries::Parameters;
use super::results::{Figures, Footprint, Outcome, System};
use super::shop::{self, Shop};
use super::target::Target;
use super::workloads::{Group, Kind, Workload};
use super::ycsb::{self, Table, Ycsb};
use super::{SuiteArgs, bank, queue, schemas};
use crate::cluster::{Cluster, ClusterError};
use crate::load::{Ids, LoadError};
use crate::mongo::{Connections, Control, DATABASE, Exchange, Script, Session, number};
use crate::settle::bytes_in;

/// How long checkpoints, compaction and replication may continue after a load.
const SETTLE_PATIENCE: Duration = Duration::from_secs(10);
const FAILOVER_PATIENCE: Duration = Duration::from_secs(60);
const FAILOVER_POLL_PERIOD: Duration = Duration::from_millis(1);

pub(super) struct Runner {
    target: Target,
    directory: PathBuf,
    shop: Shop,
    records: u64,
    table: Arc<Table>,
    idle_memory: u64,
    /// The data sets whose loading was attempted, and how it went.
    loaded: Vec<(Data, Result<Figures, String>)>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Data {
    Orders,
    OrderIndexes,
    OtherCollections,
    Schemas,
    Ycsb,
}

impl Runner {
    /// `directory` holds the data directories of the members.
    pub fn new(
        mut cluster: Cluster,
        directory: &Path,
        scale: f64,
        args: &SuiteArgs,
    ) -> Result<Runner, ClusterError> {
        let target = Target {
            leader: cluster.wait_ready()?,
            cluster,
            window: args.window(),
            query_limit: Duration::from_secs_f64(args.query_limit),
            seed: 0,
        };
        let records = (ycsb::RECORDS * scale) as u64;
        Ok(Runner {
            idle_memory: target.memory_bytes(),
            target,
            directory: directory.to_owned(),
            shop: Shop::new(scale),
            records,
            table: Arc::new(Table::new(records)),
            loaded: Vec::new(),
        })
    }

    /// Loads the data that a workload needs. [`Runner::measure`] reports a failure.
    pub fn load_for(&mut self, workload: &Workload) {
        self.follow_leader();
        self.prepare(workload).ok();
    }

    /// The other system's load may have caused an election.
    fn follow_leader(&mut self) {
        if let Ok(leader) = self.target.cluster.leader() {
            self.target.leader = leader;
        }
    }

    /// Runs a workload; a query also returns the results of its first executions.
    pub fn measure(&mut self, workload: &Workload, linearizable: bool) -> (Outcome, Vec<Answer>) {
        // With a repeated seed, an update would write the value that is already there.
        self.target.seed = Random::new(linearizable.into())
            .split(&workload.name)
            .next();
        self.follow_leader();
        let prepared = self.prepare(workload);
        let result = prepared.and_then(|loading| {
            let result = self.run(workload, linearizable, loading);
            result.map_err(|error| error.to_string())
        });
        result.unwrap_or_else(|mut reason| {
            // The cause may have been an election, or a member that crashed.
            match self.target.cluster.wait_ready() {
                Ok(leader) => self.target.leader = leader,
                Err(error) => reason = format!("{reason}; {error}"),
            }
            (Outcome::Failed(reason), Vec::new())
        })
    }

    pub fn footprint(&self, system: System) -> Footprint {
        let largest = |inside: &str| {
            let members = std::fs::read_dir(&self.directory).into_iter().flatten();
            members
                .flatten()
                .map(|it| bytes_in(&it.path().join(inside)))
                .max()
        };
        Footprint {
            idle_memory: self.idle_memory,
            memory: self.target.memory_bytes(),
            // Our `dbStats` reports logical sizes, and MongoDB's files include the oplog.
            data: match system {
                System::Cstore => largest("engine"),
                System::Mongodb => self.reported_size(),
            },
            disk: largest("").unwrap_or(0),
        }
    }

    fn reported_size(&self) -> Option<u64> {
        let mut connection = Exchange::connect(self.target.leader).ok()?;
        let (stats, _) = connection
            .run(&rawdoc! { "dbStats": 1, "$db": DATABASE })
            .ok()?;
        number(stats, "totalSize").map(|bytes| bytes as u64)
    }

    /// Loads the data that a workload needs. Returns the figures of the last step.
    fn prepare(&mut self, workload: &Workload) -> Result<Figures, String> {
        let needed: &[Data] = match workload.kind {
            _ if workload.group == Group::Schemas => &[Data::Schemas],
            Kind::LoadOrders => &[Data::Orders],
            Kind::BuildIndexes | Kind::PointRead | Kind::Update => {
                &[Data::Orders, Data::OrderIndexes]
            }
            Kind::Query(_) => &[Data::Orders, Data::OrderIndexes, Data::OtherCollections],
            Kind::Ycsb(_) => &[Data::Ycsb],
            _ => &[],
        };
        let mut last = Figures::default();
        for &data in needed {
            last = match self.loaded.iter().find(|(loaded, _)| *loaded == data) {
                Some((_, result)) => result.clone()?,
                None => {
                    let result = self.target.run_once(|| self.load(data));
                    let result = result.map_err(|error| format!("loading {data:?}: {error}"));
                    self.loaded.push((data, result.clone()));
                    self.settle().map_err(|error| format!("fsync: {error}"))?;
                    result?
                }
            };
        }
        Ok(last)
    }

    fn load(&self, data: Data) -> Result<(), LoadError> {
        let (target, shop) = (&self.target, self.shop);
        match data {
            Data::Orders => target.load("orders", shop.orders, |it| shop.order(it)),
            Data::OrderIndexes => target.create_indexes("orders", shop::order_indexes()),
            Data::OtherCollections => {
                target.load("products", shop::PRODUCTS, |it| shop.product(it))?;
                target.load("customers", shop.customers, |it| shop.customer(it))?;
                target.create_indexes(
                    "customers",
                    [rawdoc! { "email": 1 }, rawdoc! { "referrer": 1 }],
                )?;
                target.load("reviews", shop.reviews, |it| shop.review(it))?;
                target.create_indexes("reviews", [rawdoc! { "text": "text" }])?;
                target.load("jobs", shop.jobs, |it| shop.job(it))?;
                let agenda = rawdoc! { "name": 1, "nextRunAt": 1, "priority": -1, "lockedAt": 1, "disabled": 1 };
                target.create_indexes("jobs", [agenda])
            }
            Data::Schemas => schemas::load(target, shop),
            Data::Ycsb => target.load(ycsb::COLLECTION, self.records, ycsb::record),
        }
    }

    /// Without `fsync`, MongoDB would write the loaded data at its next checkpoint, up to a minute
    /// later and in the middle of another workload.
    fn settle(&self) -> Result<(), LoadError> {
        let cluster = &self.target.cluster;
        for member in cluster.clients() {
            Exchange::connect(*member)?.run(&rawdoc! { "fsync": 1, "$db": "admin" })?;
        }
        cluster.wait_idle(SETTLE_PATIENCE);
        Ok(())
    }

    fn run(
        &mut self,
        workload: &Workload,
        linearizable: bool,
        loading: Figures,
    ) -> Result<(Outcome, Vec<Answer>), LoadError> {
        let (target, clients, orders) = (&self.target, workload.clients, self.shop.orders);
        let figures = match workload.kind {
            Kind::LoadOrders | Kind::BuildIndexes => loading,
            Kind::Query(query) => {
                let mut parameters = Parameters::new(self.shop, query);
                return target.run_query(|| (query.command)(&mut parameters));
            }
            Kind::PointRead => {
                target.run_script(&Arc::new(PointRead { orders }), clients, linearizable)?
            }
            Kind::Update => target.run_script(&Arc::new(Update { orders }), clients, false)?,
            Kind::Insert { batch } => {
                let inserts =
                    Connections::inserting(target.leader, Ids::fresh(), batch, target.seed);
                target.run_clients(&inserts, clients)?
            }
            Kind::Ycsb(mix) => {
                let table = Arc::clone(&self.table);
                target.run_script(&Arc::new(Ycsb { table, mix }), clients, linearizable)?
            }
            Kind::Queue => queue::with_workers(target, clients)?,
            Kind::QueueAfterDeletes => queue::after_deletes(target)?,
            Kind::Transactions => bank::run(target, clients)?,
            Kind::Failover => self.fail_over()?,
        };
        Ok((Outcome::Measured(figures), Vec::new()))
    }

    /// The time from SIGKILL until a surviving member acknowledges a write.
    fn fail_over(&mut self) -> Result<Figures, LoadError> {
        let Target {
            cluster, leader, ..
        } = &mut self.target;
        cluster.wait_idle(SETTLE_PATIENCE);
        let mut survivors = cluster.clients().to_vec();
        let killed = survivors.iter().position(|member| member == leader);
        let killed = killed.expect("the leader is a member");
        survivors.remove(killed);
        let survivors = survivors
            .into_iter()
            .map(|it| Ok((it, Control::connect(it)?)));
        let mut survivors = survivors.collect::<Result<Vec<_>, LoadError>>()?;
        let begin = Instant::now();
        cluster.kill(killed);
        while begin.elapsed() < FAILOVER_PATIENCE {
            for (address, connection) in &mut survivors {
                match connection.insert_probe() {
                    Ok(()) => {
                        let time_ms = 1e3 * begin.elapsed().as_secs_f64();
                        return Ok(Figures {
                            time_ms,
                            operations: 1,
                            ..Figures::default()
                        });
                    }
                    Err(LoadError::Io(_)) => *connection = Control::connect(*address)?,
                    Err(_) => {}
                }
            }
            std::thread::sleep(FAILOVER_POLL_PERIOD);
        }
        Err(LoadError::Stalled(FAILOVER_PATIENCE))
    }
}

/// Reads a random order by `_id`.
struct PointRead {
    orders: u64,
}

impl Script for PointRead {
    async fn operate(&self, session: &mut Session, random: &mut Random) -> Result<(), LoadError> {
        let number = random.below(self.orders);
        let find = rawdoc! { "find": "orders", "filter": { "_id": shop::id(number) }, "limit": 1, "singleBatch": true };
        match session.find(find).await?[..] {
            [order] if order.get_i32("number").ok() == Some(number as i32) => Ok(()),
            _ => Err(LoadError::Wrong(format!("order {number} was not found"))),
        }
    }
}

/// Sets an unindexed field of a random order to a new value.
struct Update {
    orders: u64,
}

impl Script for Update {
    async fn operate(&self, session: &mut Session, random: &mut Random) -> Result<(), LoadError> {
        let revision = random.next() as i64;
        let id = shop::id(random.below(self.orders));
        let update = rawdoc! { "q": { "_id": id }, "u": { "$set": { "revision": revision } } };
        session
            .write_one(rawdoc! { "update": "orders", "updates": [update] })
            .await
    }
}
