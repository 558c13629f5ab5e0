//! A network of a test's own: machines are network namespaces, each with one cable (veth) to a switch (bridge) in one more.
//!
//! Promises: nothing of it touches the machine's own network; names are unique per process, and all is taken down when it is
//! dropped. What a process that was killed left behind, the next one removes.
//!
//! Assumes: Linux, root, and iproute2; [`Network::make`] says which is missing.
//! [`Network::with_regions`] adds delay and packet loss, and also needs TUN devices.

#[cfg_attr(target_os = "linux", path = "network/linux.rs")]
#[cfg_attr(not(target_os = "linux"), path = "network/unsupported.rs")]
mod system;
mod wide_area;

use std::ffi::OsStr;
use std::fs::File;
use std::net::Ipv4Addr;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use wide_area::{DEVICE, Endpoint, PACKETS_MAX, WideArea};
pub use wide_area::{Link, Region};

const PREFIX: &str = "cstore-test-";
const SWITCH: &str = "switch";
static NETWORKS: AtomicU32 = AtomicU32::new(0);

/// Machines `0..machines`, all connected.
pub struct Network {
    prefix: String,
    machines: usize,
    wide_area: Arc<WideArea>,
}

/// Leads onto a machine.
pub struct Door(File);

impl Door {
    /// Moves the calling thread onto the machine: its sockets, and those of threads it starts, are that machine's.
    pub fn enter(&self) -> std::io::Result<()> {
        system::enter_namespace(&self.0)
    }
}

impl Network {
    /// Sets up the machines and their cables; otherwise why this machine cannot.
    pub fn make(machines: usize) -> Result<Network, String> {
        if !cfg!(target_os = "linux") || !rustix::process::geteuid().is_root() {
            return Err("network namespaces need Linux and root".to_owned());
        }
        remove_leftovers()?;
        let number = NETWORKS.fetch_add(1, Ordering::Relaxed);
        let prefix = format!("{PREFIX}{}-{number}-", std::process::id());
        // From here on a failure takes down what is already there.
        let network = Network {
            prefix,
            machines,
            wide_area: Arc::default(),
        };
        network.build()?;
        Ok(network)
    }

    fn build(&self) -> Result<(), String> {
        let switch = self.switch();
        ip(&["netns", "add", &switch])?;
        self.at_switch("link add name hub0 type bridge")?;
        self.at_switch("link set hub0 up")?;
        for machine in 0..self.machines {
            let (namespace, port) = (self.namespace(machine), port(machine));
            ip(&["netns", "add", &namespace])?;
            let pair = format!("link add {port} type veth peer name eth0 netns {namespace}");
            self.at_switch(&pair)?;
            self.at_switch(&format!("link set {port} master hub0 up"))?;
            self.at_machine(machine, "link set lo up")?;
            self.at_machine(machine, "link set eth0 up")?;
            let address = format!("addr add {}/24 dev eth0", self.address(machine));
            self.at_machine(machine, &address)?;
            // The first rule would deliver what comes for this machine before any other could stop it.
            self.at_machine(machine, "rule add pref 10 lookup local")?;
            self.at_machine(machine, "rule del pref 0")?;
        }
        Ok(())
    }

    /// Puts the first machines into `regions`. Packets from one region to another then take the
    /// path that `link` describes. The remaining machines still reach all others directly.
    pub fn with_regions(
        mut self,
        regions: &[Region],
        link: impl Fn(Region, Region) -> Link,
    ) -> Result<Network, String> {
        let mut endpoints = Vec::new();
        for (machine, region) in regions.iter().enumerate() {
            let address = self.address(machine);
            let endpoint = self
                .door(machine)
                .and_then(|door| Endpoint::create(door, region, address));
            endpoints
                .push(endpoint.map_err(|error| format!("cannot create a TUN device: {error}"))?);
            self.at_machine(
                machine,
                &format!("link set {DEVICE} txqueuelen {PACKETS_MAX} up"),
            )?;
            for other in (0..regions.len()).filter(|other| regions[*other] != *region) {
                let to = self.address(other);
                self.at_machine(
                    machine,
                    &format!("route add {to} dev {DEVICE} src {address}"),
                )?;
            }
        }
        self.wide_area = WideArea::start(endpoints, link);
        Ok(self)
    }

    /// A machine's namespace.
    pub fn namespace(&self, machine: usize) -> String {
        assert!(machine < self.machines, "there is no machine {machine}");
        format!("{}{machine}", self.prefix)
    }

    fn switch(&self) -> String {
        format!("{}{SWITCH}", self.prefix)
    }

    /// A machine's address.
    pub fn address(&self, machine: usize) -> Ipv4Addr {
        let host = u8::try_from(machine + 1).expect("the machines fit into one /24 network");
        Ipv4Addr::new(10, 77, 0, host)
    }

    /// The way onto a machine, for threads to come.
    pub fn door(&self, machine: usize) -> std::io::Result<Door> {
        File::open(Path::new("/run/netns").join(self.namespace(machine))).map(Door)
    }

    /// Runs `work` to completion on a machine.
    pub fn run_on<T: Send>(&self, machine: usize, work: impl AsyncFnOnce() -> T + Send) -> T {
        let door = self.door(machine).expect("the machine exists");
        // A separate thread, because a thread stays in the namespace that it enters.
        let outcome = std::thread::scope(|scope| {
            let running = scope.spawn(move || {
                door.enter().expect("root may enter a namespace");
                let runtime = tokio::runtime::Builder::new_current_thread()
                    .enable_all()
                    .build();
                runtime.expect("a runtime").block_on(work())
            });
            running.join()
        });
        outcome.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }

    /// Takes a machine's cable out. Nobody is told: packets vanish.
    pub fn unplug(&self, machine: usize) {
        self.wide_area.set_unplugged(machine, true);
        self.must(self.at_switch(&format!("link set {} down", port(machine))));
    }

    /// Puts the cable back in.
    pub fn plug(&self, machine: usize) {
        self.wide_area.set_unplugged(machine, false);
        self.must(self.at_switch(&format!("link set {} up", port(machine))));
    }

    /// Nothing from `from` is heard on `to` any more; the other direction works.
    pub fn block(&self, from: usize, to: usize) {
        let rule = format!("rule add pref 5 from {} blackhole", self.address(from));
        self.must(self.at_machine(to, &rule));
    }

    /// Undoes [`Network::block`].
    pub fn unblock(&self, from: usize, to: usize) {
        let rule = format!("rule del pref 5 from {} blackhole", self.address(from));
        self.must(self.at_machine(to, &rule));
    }

    /// Silently drops all further packets between `region` and the other regions.
    pub fn cut_off(&self, region: Region) {
        self.wide_area.set_cut_off(region, true);
    }

    /// Undoes [`Network::cut_off`].
    pub fn reconnect(&self, region: Region) {
        self.wide_area.set_cut_off(region, false);
    }

    /// The bytes carried so far from one region to another, including IP and TCP headers.
    pub fn bytes_sent(&self, from: Region, to: Region) -> u64 {
        self.wide_area.bytes_sent(from, to)
    }

    fn at_switch(&self, words: &str) -> Result<(), String> {
        ip_in(&self.switch(), words)
    }

    fn at_machine(&self, machine: usize, words: &str) -> Result<(), String> {
        ip_in(&self.namespace(machine), words)
    }

    fn must(&self, outcome: Result<(), String>) {
        if let Err(reason) = outcome {
            panic!("the network cannot be changed: {reason}");
        }
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        // This stops the threads that read from the devices and keep the namespaces alive.
        for machine in 0..self.wide_area.endpoints.len() {
            self.at_machine(machine, &format!("link delete {DEVICE}"))
                .ok();
        }
        let machines = (0..self.machines).map(|machine| self.namespace(machine));
        for namespace in machines.chain([self.switch()]) {
            // One that was never made is not there.
            ip(&["netns", "delete", &namespace]).ok();
        }
    }
}

/// A command that runs `program` on the machine with this namespace, in a process with the id of the child.
pub fn command_in(namespace: &str, program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new("ip");
    command.args(["netns", "exec", namespace]).arg(program);
    command
}

fn port(machine: usize) -> String {
    format!("port{machine}")
}

fn ip_in(namespace: &str, words: &str) -> Result<(), String> {
    let words = ["-n", namespace].into_iter().chain(words.split(' '));
    ip(&words.collect::<Vec<_>>())
}

fn ip(arguments: &[&str]) -> Result<(), String> {
    let output = Command::new("ip").args(arguments).output();
    let output = output.map_err(|error| format!("ip: {error}"))?;
    if output.status.success() {
        return Ok(());
    }
    let said = String::from_utf8_lossy(&output.stderr);
    Err(format!("ip {}: {}", arguments.join(" "), said.trim()))
}

/// Removes the namespaces of processes that are gone.
fn remove_leftovers() -> Result<(), String> {
    let output = Command::new("ip").args(["netns", "list"]).output();
    let output = output.map_err(|error| format!("ip: {error}"))?;
    let text = String::from_utf8_lossy(&output.stdout);
    let names = text.lines().filter_map(|line| line.split(' ').next());
    for name in names {
        let process = name
            .strip_prefix(PREFIX)
            .and_then(|rest| rest.split('-').next());
        if let Some(process) = process
            && !Path::new("/proc").join(process).exists()
        {
            ip(&["netns", "delete", name]).ok();
        }
    }
    Ok(())
}
