//! Clusters whose members are in several regions, and drivers that run inside those regions.
//!
//! Member `k` runs on machine `k`. The caller runs on one more machine, outside all regions, so it
//! can inspect every member without delay, even while the member's region is cut off.

use std::path::Path;
use std::time::Duration;

use bson::doc;
use mongodb::Client;
use mongodb::options::ClientOptions;
use tokio::runtime::{Builder, Runtime};

use crate::Cluster;
use crate::network::{Link, Network, Region};

/// The connection string options that docs/operations/multi_region.md recommends. With the defaults, a driver
/// waits for 20 s before it abandons an operation on a primary that is cut off.
pub const DRIVER_OPTIONS: &str = "heartbeatFrequencyMS=1000&connectTimeoutMS=2000&minPoolSize=2";

/// Where a member runs and whether it votes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Placement {
    /// The member's region.
    pub region: Region,
    /// The member's role.
    pub role: Role,
}

/// A member's part in elections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// A voting member.
    Voter {
        /// Its `--priority`.
        priority: u32,
    },
    /// A permanent non-voting member.
    ReadReplica,
}

/// One voter in each of three regions, and a read replica in a fourth.
pub const THREE_REGIONS: &[Placement] = &[
    voter("us", 1),
    voter("eu", 1),
    voter("ap", 1),
    Placement {
        region: "sa",
        role: Role::ReadReplica,
    },
];

/// Two voters in each of two regions, and a tiebreaker in a third place.
pub const TWO_REGIONS: &[Placement] = &[
    voter("us", 1),
    voter("us", 1),
    voter("eu", 1),
    voter("eu", 1),
    voter("ap", 0),
];

const fn voter(region: Region, priority: u32) -> Placement {
    Placement {
        region,
        role: Role::Voter { priority },
    }
}

impl Placement {
    /// The arguments of `cstore serve` for this role.
    pub fn role_arguments(&self) -> Vec<String> {
        match self.role {
            Role::Voter { priority } => vec![format!("--priority={priority}")],
            Role::ReadReplica => vec!["--learner".to_owned()],
        }
    }

    /// The argument of `cstore serve` that tags the member with its region.
    pub fn tag_argument(&self) -> String {
        format!("--tag=region={}", self.region)
    }
}

/// The machines of a layout, with the same round-trip time between any two regions.
pub struct Regions {
    /// The network between the machines.
    pub network: Network,
    /// Indexed by member.
    pub layout: Vec<Placement>,
}

impl Regions {
    /// Sets up the machines, or returns the reason why this host cannot.
    pub fn make(layout: &[Placement], round_trip: Duration) -> Result<Regions, String> {
        let regions: Vec<Region> = layout.iter().map(|it| it.region).collect();
        let network = Network::make(layout.len() + 1)?;
        Ok(Regions {
            network: network.with_regions(&regions, |_, _| Link::with_round_trip(round_trip))?,
            layout: layout.to_vec(),
        })
    }

    /// Runs `work` on the machine outside all regions.
    pub fn observe<T: Send>(&self, work: impl AsyncFnOnce() -> T + Send) -> T {
        self.network.run_on(self.layout.len(), work)
    }

    /// Starts the members, each with its `arguments`, and waits until all have joined and are
    /// ready. Must be called within [`Regions::observe`].
    pub async fn start(
        &self,
        program: &Path,
        arguments: impl Fn(&Placement) -> Vec<String>,
    ) -> Cluster {
        let arguments = self.layout.iter().map(arguments).collect();
        let mut cluster = Cluster::on_machines(&self.network, program, arguments);
        for member in 0..cluster.size() {
            cluster.start_member(member);
        }
        let voters = self.layout.iter().filter(|it| it.role != Role::ReadReplica);
        cluster.wait_for_voters(voters.count()).await;
        cluster.wait_until_connected().await;
        cluster
    }

    /// The members that are not in `region`.
    pub fn members_outside(&self, region: Region) -> Vec<usize> {
        let members = 0..self.layout.len();
        members
            .filter(|member| self.layout[*member].region != region)
            .collect()
    }

    /// An application on the machine of `member`.
    pub fn application(&self, member: usize) -> Application {
        let door = self.network.door(member).expect("the machine exists");
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .on_thread_start(move || door.enter().expect("root may enter a namespace"))
            .enable_all()
            .build();
        Application {
            runtime: Some(runtime.expect("a runtime")),
            address: self.network.address(member).to_string(),
        }
    }
}

/// Hosts drivers on one machine. They stop working when it is dropped.
pub struct Application {
    runtime: Option<Runtime>,
    address: String,
}

impl Application {
    /// A connected driver for this connection string.
    pub async fn client(&self, uri: &str) -> Client {
        let options = ClientOptions::parse(uri).await;
        self.client_with(options.expect("a connection string"))
            .await
    }

    /// A connected driver. Any runtime can use it: the driver opens its connections in background
    /// tasks, which stay on the runtime that created it.
    pub async fn client_with(&self, options: ClientOptions) -> Client {
        let runtime = self.runtime.as_ref().expect("only `drop` takes it");
        let created = runtime.spawn(async { Client::with_options(options) }).await;
        let client = created.expect("no panic").expect("valid options");
        let admin = client.database("admin");
        let reply = admin.run_command(doc! { "whatsmyuri": 1 }).await;
        let reply = reply.expect("the driver connects");
        let source = reply.get_str("you").ok().and_then(|it| it.split_once(':'));
        assert_eq!(source.map(|(host, _)| host), Some(self.address.as_str()));
        client
    }
}

impl Drop for Application {
    fn drop(&mut self) {
        // Dropping a runtime would block, which tokio forbids in asynchronous code.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
