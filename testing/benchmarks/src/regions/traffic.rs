//! Bytes between regions, when idle and per replicated document, including IP and TCP headers.
//!
//! The writers are outside all regions, so only traffic between members is counted.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use bson::{Document, doc};
use end_to_end::network::Region;
use splitmix::Random;
use tokio::task::JoinSet;

use crate::{DATABASE, Result, Setup};

const TEXT_BYTES: usize = 4_096;
const WRITERS: usize = 16;
const DOCUMENTS_PER_WRITER: usize = 16;

/// Generates one line of a document's text.
type Line = fn(&mut Random) -> String;

/// Prints the traffic of both directions together, for each pair of regions.
pub(crate) async fn report(setup: &Setup<'_>, idle_time: Duration) -> Result<()> {
    let leader = setup.regions.layout[setup.cluster.leader().await].region;
    let regions: BTreeSet<Region> = setup.regions.layout.iter().map(|it| it.region).collect();
    let mut pairs = Vec::new();
    for a in &regions {
        pairs.extend(regions.iter().filter(|b| a < *b).map(|b| (*a, *b)));
    }
    let idle = count(setup, &pairs, async {
        tokio::time::sleep(idle_time).await;
        Ok(())
    });
    let idle = idle.await?;
    let repetitive = count(setup, &pairs, insert(setup, repetitive_line)).await?;
    let log = count(setup, &pairs, insert(setup, log_line)).await?;
    println!(
        "\nBytes in both directions, with the leader in {leader}; \
         {WRITERS} writers, idle traffic subtracted:\n"
    );
    println!("| Link | Idle, per second | Per 4 KB of repetitive text | Per 4 KB of access log |");
    println!("|---|---|---|---|");
    for (pair, (a, b)) in pairs.iter().enumerate() {
        let idle_rate = idle.bytes[pair] / idle.seconds;
        let per_document = |counted: &Counted| {
            let bytes = counted.bytes[pair] - idle_rate * counted.seconds;
            bytes.max(0.0) / (WRITERS * DOCUMENTS_PER_WRITER) as f64
        };
        let (repetitive, log) = (per_document(&repetitive), per_document(&log));
        println!("| {a}-{b} | {idle_rate:.0} | {repetitive:.0} | {log:.0} |");
    }
    Ok(())
}

struct Counted {
    /// For each pair of regions.
    bytes: Vec<f64>,
    seconds: f64,
}

async fn count(
    setup: &Setup<'_>,
    pairs: &[(Region, Region)],
    work: impl Future<Output = Result<()>>,
) -> Result<Counted> {
    let network = &setup.regions.network;
    let total = |(a, b): &(Region, Region)| network.bytes_sent(a, b) + network.bytes_sent(b, a);
    let before: Vec<u64> = pairs.iter().map(total).collect();
    let start = Instant::now();
    work.await?;
    let totals = pairs.iter().map(total).zip(before);
    Ok(Counted {
        bytes: totals.map(|(now, before)| (now - before) as f64).collect(),
        seconds: start.elapsed().as_secs_f64(),
    })
}

/// Inserts the documents one by one, and returns when every member has them.
async fn insert(setup: &Setup<'_>, line: Line) -> Result<()> {
    let client = setup.cluster.client().await;
    let texts = client.database(DATABASE).collection::<Document>("texts");
    let mut writers = JoinSet::new();
    for writer in 0..WRITERS {
        let texts = texts.clone();
        writers.spawn(async move {
            let mut random = Random::new(writer as u64);
            for _ in 0..DOCUMENTS_PER_WRITER {
                let document = doc! { "text": text(line, &mut random) };
                texts.insert_one(document).await?;
            }
            Result::Ok(())
        });
    }
    writers
        .join_all()
        .await
        .into_iter()
        .collect::<Result<()>>()?;
    setup.cluster.hashes().await;
    Ok(())
}

fn text(line: Line, random: &mut Random) -> String {
    let mut text = String::new();
    while text.len() < TEXT_BYTES {
        text.push_str(&line(random));
    }
    text.truncate(TEXT_BYTES);
    text
}

fn repetitive_line(random: &mut Random) -> String {
    let order = random.below(1_000);
    format!(
        "Order {order} was packed at the central warehouse and handed to the carrier on time.\n"
    )
}

/// About a third of each line is random.
fn log_line(random: &mut Random) -> String {
    let (a, b) = (random.below(256), random.below(256));
    let (order, bytes) = (random.below(1_000_000), random.below(10_000));
    let trace = random.next() as u32;
    format!("10.0.{a}.{b} \"GET /api/orders/{order} HTTP/1.1\" 200 {bytes} trace={trace:08x}\n")
}
