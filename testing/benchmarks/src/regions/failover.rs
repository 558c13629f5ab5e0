//! The time from the loss of the leader to the next acknowledged write.
//!
//! It is measured twice: on open connections directly beside the surviving members, which shows the
//! cluster's own share, and through the official driver in a region that did not have the leader.

use std::time::{Duration, Instant};

use benchmarks::probe::Probes;
use bson::{Document, doc};
use end_to_end::regions::DRIVER_OPTIONS;
use end_to_end::{Cluster, PATIENCE};
use mongodb::Client;
use splitmix::Random;
use tokio::task::JoinSet;

use crate::{DATABASE, Result, Setup, median};

/// The interval between the driver's writes. Earlier ones may wait for the lost leader.
const WRITE_PERIOD: Duration = Duration::from_millis(20);

#[derive(Clone, Copy)]
enum Fault {
    Kill,
    CutOff,
}

struct Outcome {
    direct: Duration,
    driver: Duration,
    terms: i64,
}

/// Prints the results of `count` failovers for each fault.
pub(crate) async fn report(setup: &mut Setup<'_>, count: usize) -> Result<()> {
    println!(
        "\nTime to the next acknowledged write in ms (round trips), {count} failovers each:\n"
    );
    println!(
        "| Fault | At the new leader, median | Maximum | Remote driver, median | Maximum \
         | In one term | Most terms |\n|---|---|---|---|---|---|---|"
    );
    let mut random = Random::new(1);
    for (fault, name) in [
        (Fault::Kill, "Leader killed"),
        (Fault::CutOff, "Leader's region cut off"),
    ] {
        let mut outcomes = Vec::new();
        for _ in 0..count {
            outcomes.push(fail_over(setup, fault, &mut random).await?);
        }
        let columns = |time: fn(&Outcome) -> Duration| {
            let times: Vec<Duration> = outcomes.iter().map(time).collect();
            let longest = times.iter().copied().max().unwrap_or_default();
            format!(
                "{} | {}",
                setup.format(median(times)),
                setup.format(longest)
            )
        };
        let (direct, driver) = (columns(|it| it.direct), columns(|it| it.driver));
        let in_one_term = outcomes.iter().filter(|it| it.terms == 1).count();
        let terms_max = outcomes.iter().map(|it| it.terms).max().unwrap_or_default();
        println!("| {name} | {direct} | {driver} | {in_one_term} of {count} | {terms_max} |");
    }
    Ok(())
}

async fn fail_over(setup: &mut Setup<'_>, fault: Fault, random: &mut Random) -> Result<Outcome> {
    let regions = setup.regions;
    let leader = settled_leader(&setup.cluster).await?;
    let region = regions.layout[leader].region;
    let survivors = match fault {
        Fault::Kill => (0..regions.layout.len())
            .filter(|it| *it != leader)
            .collect(),
        Fault::CutOff => regions.members_outside(region),
    };
    // A new driver, whose view of the members is not affected by the previous fault.
    let application = regions.application(setup.remote_member(leader));
    let cluster = &mut setup.cluster;
    let uri = format!("{}&{DRIVER_OPTIONS}", cluster.uri());
    let client = application.client(&uri).await;
    // Lets the driver fill its pools, and spreads the faults over the heartbeat interval.
    let offset = Duration::from_millis(random.below(200));
    tokio::time::sleep(setup.round_trip * 3 + offset).await;
    let term_before = term(cluster, leader).await?;
    let addresses = survivors.iter().map(|it| cluster.listen(*it).parse());
    let probes = Probes::ready(&addresses.collect::<std::result::Result<Vec<_>, _>>()?)?;

    let start = probes.begin();
    match fault {
        Fault::Kill => cluster.signal_kill(leader),
        Fault::CutOff => regions.network.cut_off(region),
    }
    first_acknowledgement(&client).await?;
    let driver = start.elapsed();
    let direct = probes.finish().ok_or("no member acknowledged a write")?;
    let successor = cluster.leader_among(&survivors).await;
    let terms = term(cluster, successor).await? - term_before;

    match fault {
        Fault::Kill => {
            cluster.wait_for_exit(leader);
            cluster.start_member(leader);
        }
        Fault::CutOff => regions.network.reconnect(region),
    }
    Ok(Outcome {
        direct,
        driver,
        terms,
    })
}

/// Waits until all members are connected and have applied the same entries.
async fn settled_leader(cluster: &Cluster) -> Result<usize> {
    cluster.wait_until_connected().await;
    let hashes = cluster.hashes().await;
    if hashes.windows(2).any(|pair| pair[0] != pair[1]) {
        return Err("the members have different data".into());
    }
    Ok(cluster.leader().await)
}

async fn first_acknowledgement(client: &Client) -> Result<()> {
    let collection = client.database(DATABASE).collection::<Document>("writes");
    let mut writes = JoinSet::new();
    let mut ticks = tokio::time::interval(WRITE_PERIOD);
    let deadline = Instant::now() + PATIENCE;
    while Instant::now() < deadline {
        tokio::select! {
            _ = ticks.tick() => {
                let collection = collection.clone();
                writes.spawn(async move { collection.insert_one(doc! {}).await });
            }
            Some(Ok(Ok(_))) = writes.join_next() => return Ok(()),
        }
    }
    Err("the driver acknowledged no write".into())
}

async fn term(cluster: &Cluster, member: usize) -> Result<i64> {
    let status = cluster.command(member, doc! { "cstoreStatus": 1 }).await?;
    Ok(status.get_i64("term")?)
}
