//! Three voters and a read replica in four regions that are 80 ms apart, with drivers inside each
//! region, while one region after another is cut off and reconnected.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bson::{Document, doc};
use end_to_end::load::{self, Load};
use end_to_end::regions::{Application, DRIVER_OPTIONS, Placement, Regions, THREE_REGIONS};
use end_to_end::{Cluster, PATIENCE, cstore};
use futures_util::TryStreamExt;
use futures_util::future::join_all;
use mongodb::change_stream::ChangeStream;
use mongodb::change_stream::event::ChangeStreamEvent;
use mongodb::error::{ErrorKind, WriteFailure};
use mongodb::event::EventHandler;
use mongodb::event::command::CommandEvent;
use mongodb::options::{Acknowledgment, ClientOptions, ReadConcern, WriteConcern};
use mongodb::{Client, Collection};
use tokio::time::timeout;

const ROUND_TRIP: Duration = Duration::from_millis(80);
const REPLICA: usize = 3;
/// The time limit of operations that must fail: several times what they take when they succeed.
const TIME_LIMIT: Duration = Duration::from_millis(500);
const WRITE_CONCERN_FAILED: i32 = 64;
const MAX_TIME_EXPIRED: i32 = 50;

#[test]
#[ignore = "needs root; .ci/run runs it"]
fn a_region_reads_from_its_replica_while_regions_are_cut_off() {
    let regions = match Regions::make(THREE_REGIONS, ROUND_TRIP) {
        Ok(regions) => regions,
        Err(reason) => return test_support::skip(reason),
    };
    let start = Instant::now();
    let log = |event: &str| println!("{:.1?}: {event}", start.elapsed());
    regions.observe(async || {
        let cluster = regions.start(cstore(), arguments).await;
        log("the members are ready");
        let members = 0..cluster.size();
        let applications: Vec<_> = members.map(|it| regions.application(it)).collect();
        let loads = start_writers(&cluster, &applications).await;
        let mut reader = Reader::connect(&cluster, &applications[REPLICA]).await;
        reader.reads_a_new_write(&cluster).await;

        for cut_off_leader in [false, true] {
            let leader = cluster.leader().await;
            let member = if cut_off_leader {
                leader
            } else {
                (leader + 1) % REPLICA
            };
            let region = THREE_REGIONS[member].region;
            log(&format!("cutting off {region}"));
            regions.network.cut_off(region);
            reader.reads_locally().await;
            let connected = regions.members_outside(region);
            let leader = cluster.leader_among(&connected).await;
            join_all(connected.iter().map(|it| loads[*it].progress(4))).await;
            reader.reads_a_new_write(&cluster).await;
            times_out_for_all_regions(&cluster, leader).await;
            log(&format!("reconnecting {region}"));
            regions.network.reconnect(region);
            recovers(&cluster, &loads, &reader).await;
        }

        let region = THREE_REGIONS[REPLICA].region;
        log(&format!("cutting off {region}"));
        regions.network.cut_off(region);
        reader.reads_locally().await;
        reader.cannot_read_from_a_majority().await;
        join_all(loads[..REPLICA].iter().map(|load| load.progress(4))).await;
        times_out_for_all_regions(&cluster, cluster.leader().await).await;
        log(&format!("reconnecting {region}"));
        regions.network.reconnect(region);
        recovers(&cluster, &loads, &reader).await;
        reader.reads_a_new_write(&cluster).await;

        log("verifying");
        let written = join_all(loads.into_iter().map(Load::finish)).await;
        let written = written.into_iter().flatten().collect();
        load::verify(&cluster, &cluster.client().await, written).await;
        let hello = cluster.command(REPLICA, doc! { "hello": 1 }).await;
        let hello = hello.expect("the replica answers");
        let passives = hello.get_array("passives").expect("a list");
        assert_eq!(*passives, [cluster.listen(REPLICA).into()], "{hello}");
    });
}

fn arguments(placement: &Placement) -> Vec<String> {
    let mut arguments = placement.role_arguments();
    arguments.push(placement.tag_argument());
    arguments.push("--write-concern-mode=allRegions=region:4".to_owned());
    arguments
}

/// One writer in each region. While its region is cut off, it waits to retry its operation.
async fn start_writers(cluster: &Cluster, applications: &[Application]) -> Vec<Load> {
    // On a busy machine, a region stays cut off for longer than the default of 30 s.
    let wait = "serverSelectionTimeoutMS=600000";
    let uri = format!("{}&{DRIVER_OPTIONS}&{wait}", cluster.uri());
    let clients = join_all(applications.iter().map(|it| it.client(&uri))).await;
    let start = |(client, writer)| Load::start_numbered(client, writer..writer + 1);
    clients.iter().zip(0..).map(start).collect()
}

async fn write_to_all_regions(client: &Client, limit: Duration) -> mongodb::error::Result<()> {
    let mode = Acknowledgment::from("allRegions");
    let concern = WriteConcern::builder().w(mode).w_timeout(limit).build();
    let tagged = client.database("regions").collection("tagged");
    tagged.insert_one(doc! {}).write_concern(concern).await?;
    Ok(())
}

async fn times_out_for_all_regions(cluster: &Cluster, leader: usize) {
    let outcome = write_to_all_regions(&cluster.direct(leader).await, TIME_LIMIT).await;
    match *outcome.expect_err("a region is cut off").kind {
        ErrorKind::Write(WriteFailure::WriteConcernError(error)) => {
            assert_eq!(error.code, WRITE_CONCERN_FAILED, "{error:?}");
        }
        other => panic!("expected a write concern error: {other}"),
    }
}

/// Asserts that a write reaches all regions again, and that the writers in all of them continue.
async fn recovers(cluster: &Cluster, loads: &[Load], reader: &Reader) {
    let outcome = write_to_all_regions(&cluster.client().await, PATIENCE).await;
    outcome.expect("all regions are connected");
    reader.reads_locally().await;
    // A driver retries only once, so each retry must end before the next fault.
    join_all(loads.iter().map(|load| load.progress(2))).await;
}

fn markers(client: &Client) -> Collection<Document> {
    client.database("regions").collection("markers")
}

/// A driver that records the members to which it sends commands.
struct RecordingDriver {
    markers: Collection<Document>,
    addresses: Arc<Mutex<Vec<String>>>,
}

impl RecordingDriver {
    async fn connect(application: &Application, uri: &str) -> RecordingDriver {
        let addresses = Arc::<Mutex<Vec<String>>>::default();
        let recorded = addresses.clone();
        let mut options = ClientOptions::parse(uri).await.expect("a valid URI");
        options.command_event_handler = Some(EventHandler::callback(move |event| {
            if let CommandEvent::Started(started) = event
                && started.db == "regions"
            {
                let address = started.connection.address.to_string();
                recorded.lock().expect("no panic").push(address);
            }
        }));
        RecordingDriver {
            markers: markers(&application.client_with(options).await),
            addresses,
        }
    }

    /// Whether `address` received all commands since the last call, and at least one.
    fn used_only(&self, address: &str) -> bool {
        let used = std::mem::take(&mut *self.addresses.lock().expect("no panic"));
        !used.is_empty() && used.iter().all(|it| it == address)
    }
}

/// The application in the read replica's region.
struct Reader {
    replica: String,
    tagged: RecordingDriver,
    nearest: RecordingDriver,
    changes: ChangeStream<ChangeStreamEvent<Document>>,
    /// The `_id` of the last marker document that was written.
    marker: i32,
}

impl Reader {
    async fn connect(cluster: &Cluster, application: &Application) -> Reader {
        let uri = format!("{}&{DRIVER_OPTIONS}&readPreference=", cluster.uri());
        let region = THREE_REGIONS[REPLICA].region;
        let tagged = format!("{uri}secondary&readPreferenceTags=region:{region}");
        let nearest = format!("{uri}nearest&maxStalenessSeconds=90");
        let (tagged, nearest) = tokio::join!(
            RecordingDriver::connect(application, &tagged),
            RecordingDriver::connect(application, &nearest)
        );
        Reader {
            replica: cluster.listen(REPLICA).to_owned(),
            changes: tagged.markers.watch().await.expect("the stream opens"),
            tagged,
            nearest,
            marker: 0,
        }
    }

    /// Asserts that both read preferences select the replica, and that it serves `local` reads.
    async fn reads_locally(&self) {
        let read = self.tagged.markers.find_one(doc! { "_id": self.marker });
        assert!(read.await.expect("a local read").is_some());
        assert!(self.tagged.used_only(&self.replica));

        // On a busy machine, the driver's first estimates of the round trips can be wrong. Random
        // choices among the members would not give a streak of this length.
        let (deadline, mut streak) = (Instant::now() + PATIENCE, 0);
        while streak < 12 {
            assert!(Instant::now() < deadline, "`nearest` selects other members");
            let read = self.nearest.markers.find_one(doc! { "_id": self.marker });
            let found = matches!(read.await, Ok(Some(_)));
            let is_local = self.nearest.used_only(&self.replica);
            streak = if is_local && found { streak + 1 } else { 0 };
        }
    }

    /// Asserts that `majority` and `linearizable` reads and the change stream on the replica return
    /// a write that was just acknowledged. The writer is outside the regions, so the read starts
    /// before the news of the commit can reach the replica.
    async fn reads_a_new_write(&mut self, cluster: &Cluster) {
        let writer = markers(&cluster.client().await);
        for concern in [ReadConcern::majority(), ReadConcern::linearizable()] {
            self.marker += 1;
            let marker = doc! { "_id": self.marker };
            writer.insert_one(&marker).await.expect("a write");
            let read = self.tagged.markers.find_one(marker.clone());
            let found = read.read_concern(concern).await.expect("a read");
            assert_eq!(found.as_ref(), Some(&marker));
            let event = timeout(PATIENCE, self.changes.try_next()).await;
            let event = event.expect("an event").expect("the stream continues");
            assert_eq!(event.and_then(|it| it.full_document), Some(marker));
        }
        assert!(self.tagged.used_only(&self.replica));
    }

    async fn cannot_read_from_a_majority(&self) {
        let read = self.tagged.markers.find_one(doc! {}).max_time(TIME_LIMIT);
        let outcome = read.read_concern(ReadConcern::majority()).await;
        match *outcome.expect_err("the leader is unreachable").kind {
            ErrorKind::Command(error) => assert_eq!(error.code, MAX_TIME_EXPIRED, "{error:?}"),
            other => panic!("expected a command error: {other}"),
        }
    }
}
