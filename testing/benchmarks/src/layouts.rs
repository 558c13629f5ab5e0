//! `layouts`: the server CPU time of a clustered collection and of one in insertion order.
//!
//! Promises: one node, one client, the same documents in both collections. The layouts alternate,
//! and swap places in every round. A measurement ends when the node is idle again, so it includes
//! the flushes and compactions that it triggered; medians over the rounds leave out the rare ones.
//! Does not: measure secondary indexes, or `_id`s that do not ascend.

use std::path::PathBuf;
use std::time::Duration;

use bson::oid::ObjectId;
use bson::raw::RawDocumentBuf;
use bson::rawdoc;
use clap::Args;
use splitmix::Random;

use crate::cluster::{self, Cluster};
use crate::load::{Ids, LoadError};
use crate::mongo::{self, DATABASE, Exchange};
use crate::scenario::{ScenarioError, beside_this_program, create_directory, file};
use crate::statistics::median;

const DOCUMENT_BYTES: usize = 200;
const BATCH: u64 = 1_000;
const IDLE_PATIENCE: Duration = Duration::from_secs(10);
/// Each with the documents that it handles per round: enough for dozens of clock ticks.
const OPERATIONS: [(&str, Operation, u64); 3] = [
    ("`insertOne`", Operation::Insert { batch: 1 }, 2_000),
    (
        "`insertMany` of 1,000",
        Operation::Insert { batch: BATCH },
        30_000,
    ),
    ("Read by a random `_id`", Operation::Read, 6_000),
];

/// Flags of the comparison of layouts.
#[derive(Debug, Args)]
pub(crate) struct LayoutsArgs {
    /// Documents in each collection before the first round, which adds 32,000 as every round does
    #[arg(long, default_value_t = 200_000)]
    documents: u64,
    /// Number of rounds
    #[arg(long, default_value_t = 7, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    rounds: u32,
    /// Path of cstore (default: the directory of this program)
    #[arg(long, value_name = "PROGRAM")]
    cstore: Option<PathBuf>,
    /// Directory for data and logs; put it on the disk to be measured
    #[arg(long, default_value = "target/layouts", value_name = "DIR")]
    work_dir: PathBuf,
}

#[derive(Clone, Copy)]
enum Operation {
    Insert { batch: u64 },
    Read,
}

struct Collection {
    name: &'static str,
    ids: Ids,
    documents: u64,
    random: Random,
    /// CPU microseconds per document, by operation and round.
    costs: [Vec<f64>; OPERATIONS.len()],
}

/// Measures and prints a Markdown table.
pub(crate) fn run(args: &LayoutsArgs) -> Result<bool, ScenarioError> {
    let directory = create_directory(&args.work_dir)?;
    let program = args.cstore.clone().unwrap_or_else(beside_this_program);
    let mut cluster = cluster::start_members(&program, &directory, 1, &[])?;
    let mut connection = Exchange::connect(cluster.wait_ready()?)?;
    let [clustered, ordered] = measure(args, &cluster, &mut connection)?;
    drop(cluster);
    std::fs::remove_dir_all(&directory).map_err(file(&directory))?;
    println!(
        "| CPU time per document | Clustered | Insertion order | Ratio | Range of the ratio |"
    );
    println!("|---|--:|--:|--:|--:|");
    let costs = clustered.costs.into_iter().zip(ordered.costs);
    for ((name, ..), (mut clustered, mut ordered)) in OPERATIONS.into_iter().zip(costs) {
        let mut ratios: Vec<f64> = ordered.iter().zip(&clustered).map(|(a, b)| a / b).collect();
        let [clustered, ordered, ratio] = [&mut clustered, &mut ordered, &mut ratios]
            .map(|rounds| median(rounds).expect("there is at least one round"));
        let (min, max) = (ratios[0], ratios[ratios.len() - 1]);
        println!(
            "| {name} | {clustered:.1} µs | {ordered:.1} µs | {ratio:.2} | {min:.2}-{max:.2} |"
        );
    }
    Ok(true)
}

fn measure(
    args: &LayoutsArgs,
    cluster: &Cluster,
    connection: &mut Exchange,
) -> Result<[Collection; 2], LoadError> {
    let index = rawdoc! { "key": { "_id": 1 }, "unique": true };
    connection.run(&rawdoc! { "create": "clustered", "clusteredIndex": index, "$db": DATABASE })?;
    let ids = Ids::fresh();
    let mut collections = ["clustered", "ordered"].map(|name| Collection {
        name,
        ids: ids.clone(),
        documents: 0,
        random: Random::new(1),
        costs: Default::default(),
    });
    // In turns, so that both collections are spread over the same levels of the engine.
    for _ in 0..args.documents.div_ceil(BATCH) {
        for collection in &mut collections {
            collection.insert(connection, BATCH)?;
        }
    }
    cluster.wait_idle(IDLE_PATIENCE);
    for round in 0..args.rounds as usize {
        for (at, (_, operation, documents)) in OPERATIONS.into_iter().enumerate() {
            for which in [round % 2, 1 - round % 2] {
                let collection = &mut collections[which];
                let before = cluster.processor_seconds();
                match operation {
                    Operation::Insert { batch } => (0..documents / batch)
                        .try_for_each(|_| collection.insert(connection, batch))?,
                    Operation::Read => {
                        (0..documents).try_for_each(|_| collection.read(connection))?
                    }
                }
                cluster.wait_idle(IDLE_PATIENCE);
                let seconds = cluster.processor_seconds() - before;
                collection.costs[at].push(seconds * 1e6 / documents as f64);
            }
        }
    }
    Ok(collections)
}

impl Collection {
    fn insert(&mut self, connection: &mut Exchange, count: u64) -> Result<(), LoadError> {
        let numbers = self.documents..self.documents + count;
        let batch: Vec<_> = numbers.map(|number| self.document(number)).collect();
        self.documents += count;
        connection.insert(self.name, &batch)
    }

    fn read(&mut self, connection: &mut Exchange) -> Result<(), LoadError> {
        let number = self.random.below(self.documents);
        let find = rawdoc! {
            "find": self.name, "filter": { "_id": self.id(number) }, "limit": 1, "singleBatch": true, "$db": DATABASE,
        };
        match mongo::batch(connection.run(&find)?.0)?[..] {
            [found] if found.as_bytes() == self.document(number).as_bytes() => Ok(()),
            _ => Err(LoadError::Wrong(format!(
                "document {number} of {} is missing or changed",
                self.name
            ))),
        }
    }

    fn id(&self, number: u64) -> ObjectId {
        ObjectId::from_bytes(self.ids.at(number))
    }

    fn document(&self, number: u64) -> RawDocumentBuf {
        let with =
            |text: &str| rawdoc! { "_id": self.id(number), "n": number as i64, "text": text };
        let mut random = Random::new(splitmix::mix64(number));
        let letter = |_| char::from(b'a' + random.below(26) as u8);
        let text: String = (with("").as_bytes().len()..DOCUMENT_BYTES)
            .map(letter)
            .collect();
        with(&text)
    }
}
