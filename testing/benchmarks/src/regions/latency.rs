//! The latency of each kind of operation, through the official driver on open connections.

use std::time::{Duration, Instant};

use bson::{Document, doc};
use end_to_end::regions::Application;
use mongodb::options::{Acknowledgment, ReadConcern, WriteConcern};
use mongodb::{Client, Collection};

use crate::{DATABASE, Result, Setup, TAGGED_MODE, median};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Operation {
    Insert,
    UpdateById,
    UpdateByFilter,
    Transaction,
    TaggedInsert,
    PrimaryRead,
    LocalRead,
    MajorityRead,
    LinearizableRead,
}

const OPERATIONS: [(Operation, &str); 9] = [
    (Operation::Insert, "Insert"),
    (Operation::UpdateById, "Update by `_id`"),
    (Operation::UpdateByFilter, "Update by filter"),
    (Operation::Transaction, "Transaction of two updates"),
    (Operation::TaggedInsert, "Insert with `w: \"twoRegions\"`"),
    (Operation::PrimaryRead, "Default read on the primary"),
    (Operation::LocalRead, "`local` read in the region"),
    (Operation::MajorityRead, "`majority` read in the region"),
    (
        Operation::LinearizableRead,
        "`linearizable` read in the region",
    ),
];

/// Prints the median latency of each operation from the leader's region and from another.
pub(crate) async fn report(setup: &Setup<'_>, samples: usize) -> Result<()> {
    let documents = ["ann", "bob"].map(|name| doc! { "_id": name, "name": name, "balance": 0 });
    let client = setup.cluster.client().await;
    accounts(&client).insert_many(documents).await?;
    let leader = setup.cluster.leader().await;
    let near = Drivers::beside(setup, leader).await;
    let far = Drivers::beside(setup, setup.remote_member(leader)).await;
    println!("\nLatency in ms (round trips), median of {samples}:\n");
    println!("| Operation | From the leader's region | From another region |\n|---|---|---|");
    for (operation, name) in OPERATIONS {
        if operation == Operation::TaggedInsert && !setup.has_tags {
            continue;
        }
        let near = setup.format(near.measure(operation, samples).await?);
        let far = setup.format(far.measure(operation, samples).await?);
        println!("| {name} | {near} | {far} |");
    }
    if setup.cluster.leader().await != leader {
        return Err("the leader changed while latency was measured".into());
    }
    Ok(())
}

/// Drivers on the machine of one member.
struct Drivers {
    replica_set: Client,
    local_member: Client,
    _application: Application,
}

impl Drivers {
    async fn beside(setup: &Setup<'_>, member: usize) -> Drivers {
        let application = setup.regions.application(member);
        let address = setup.cluster.listen(member);
        let direct = format!("mongodb://{address}/?directConnection=true");
        Drivers {
            replica_set: application.client(&setup.cluster.uri()).await,
            local_member: application.client(&direct).await,
            _application: application,
        }
    }

    async fn measure(&self, operation: Operation, samples: usize) -> Result<Duration> {
        let mut times = Vec::new();
        for _ in 0..samples {
            let start = Instant::now();
            self.run(operation).await?;
            times.push(start.elapsed());
        }
        Ok(median(times))
    }

    async fn run(&self, operation: Operation) -> Result<()> {
        let primary = accounts(&self.replica_set);
        let ann = doc! { "name": "ann" };
        let add = |amount: i32| doc! { "$inc": { "balance": amount } };
        match operation {
            Operation::Insert => {
                primary.insert_one(doc! {}).await?;
            }
            Operation::UpdateById => {
                primary.update_one(doc! { "_id": "ann" }, add(1)).await?;
            }
            Operation::UpdateByFilter => {
                primary.update_one(ann, add(1)).await?;
            }
            Operation::Transaction => {
                let mut session = self.replica_set.start_session().await?;
                session.start_transaction().await?;
                for (name, amount) in [("ann", -1), ("bob", 1)] {
                    let update = primary.update_one(doc! { "name": name }, add(amount));
                    update.session(&mut session).await?;
                }
                session.commit_transaction().await?;
            }
            Operation::TaggedInsert => {
                let concern = WriteConcern::from(Acknowledgment::from(TAGGED_MODE));
                primary.insert_one(doc! {}).write_concern(concern).await?;
            }
            Operation::PrimaryRead => {
                primary.find_one(ann).await?;
            }
            Operation::LocalRead => self.read_locally(ReadConcern::local()).await?,
            Operation::MajorityRead => self.read_locally(ReadConcern::majority()).await?,
            Operation::LinearizableRead => self.read_locally(ReadConcern::linearizable()).await?,
        }
        Ok(())
    }

    async fn read_locally(&self, concern: ReadConcern) -> Result<()> {
        let accounts = accounts(&self.local_member);
        let read = accounts.find_one(doc! { "name": "ann" });
        read.read_concern(concern).await?;
        Ok(())
    }
}

fn accounts(client: &Client) -> Collection<Document> {
    client.database(DATABASE).collection("accounts")
}
