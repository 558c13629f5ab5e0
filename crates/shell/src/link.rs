//! The connections of one `Mongo` object: to a single server, or to a replica set's primary and one
//! secondary. A lost connection is opened again by the next command.

use std::time::Duration;

use bson::oid::ObjectId;
use bson::{RawBson, RawDocument, RawDocumentBuf, rawdoc};
use client::{Access, Client, ClientError, Connection, ConnectionString, Password};

use crate::address::Address;
use crate::interrupt::Interrupt;
use crate::{password, print_error};

const TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);
/// How long each step of killing an interrupted operation may delay the prompt.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);

/// A failure to reach a server or to authenticate. A failed command is a reply, not a `LinkError`.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LinkError {
    #[error("{0}")]
    Address(String),
    #[error(transparent)]
    Tls(#[from] tls::TlsError),
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error("no password was given, and there is no terminal to prompt for one ({0})")]
    NoPassword(std::io::Error),
    #[error("no secondary is available")]
    NoSecondary,
    #[error("{0:?} is not a read preference")]
    ReadPreference(String),
    #[error("a new connection to {0} could not be confirmed to reach the same server process")]
    OtherProcess(String),
}

/// A command and how to send it.
pub(crate) struct Request<'a> {
    pub database: &'a str,
    pub command: &'a RawDocument,
    pub sequence: Option<(&'a str, &'a [RawDocumentBuf])>,
    pub read_preference: &'a str,
    /// Whether the command may be sent a second time after a network error or a failover.
    pub retryable: bool,
}

#[derive(Clone, Copy)]
enum Member {
    /// The primary, or the only server of a direct connection.
    Main,
    Secondary,
}

struct Channel {
    connection: Connection,
    /// Set by [`identify`].
    id: Option<ConnectionId>,
}

/// Identifies a connection. Its number alone does not: after a restart, or behind a load balancer,
/// another client's connection can have the same one.
struct ConnectionId {
    /// The server's `connectionId`.
    number: RawBson,
    /// The server's `topologyVersion.processId`.
    process: Option<ObjectId>,
}

impl ConnectionId {
    fn of(connection: &mut Connection) -> Result<Option<Self>, ClientError> {
        let reply = connection.run("admin", rawdoc! { "isMaster": 1 })?;
        let version = reply.get_document("topologyVersion");
        let process = version.and_then(|it| it.get_object_id("processId")).ok();
        let number = reply.get("connectionId").ok().flatten().map(RawBson::from);
        Ok(number.map(|number| ConnectionId { number, process }))
    }
}

impl From<Connection> for Channel {
    fn from(connection: Connection) -> Self {
        Channel {
            connection,
            id: None,
        }
    }
}

pub(crate) struct Link {
    pub address: Address,
    pub database: String,
    access: Access,
    /// The client that discovers the replica set's members; `None` for a direct connection.
    replica_set: Option<Client>,
    connections: [Option<Channel>; 2],
}

impl Link {
    /// Connects and authenticates. A single host without `replicaSet` means a direct connection.
    pub fn open(address: Address) -> Result<Link, LinkError> {
        let uri = address.to_string().parse::<ConnectionString>();
        let uri = uri.map_err(|error| LinkError::Address(error.to_string()))?;
        report_ignored_options(&uri);
        let patience = uri.selection_timeout.unwrap_or(TIMEOUT_DEFAULT);
        let access = Access::new(&uri, patience, |_| password::of_login().map(Password::new))?;
        let is_direct = match address.option("directConnection").as_deref() {
            Some("true") if uri.hosts.len() > 1 => {
                let reason = "directConnection=true requires exactly one host";
                return Err(LinkError::Address(reason.to_owned()));
            }
            Some(value) => value == "true",
            None => uri.hosts.len() == 1 && uri.replica_set.is_none(),
        };
        let mut link = Link {
            database: uri.database.unwrap_or_else(|| "test".to_owned()),
            replica_set: (!is_direct)
                .then(|| Client::new(&access).with_reply_timeout(reply_timeout(&address))),
            connections: [None, None],
            address,
            access,
        };
        let preference = link.address.option("readPreference");
        link.select(preference.as_deref().unwrap_or("primary"))?;
        Ok(link)
    }

    pub fn is_direct(&self) -> bool {
        self.replica_set.is_none()
    }

    /// Sends a command and returns the reply, whether or not the command succeeded.
    pub fn send(
        &mut self,
        request: &Request<'_>,
        interrupt: &Interrupt,
    ) -> Result<RawDocumentBuf, LinkError> {
        let mut retries = u8::from(request.retryable);
        loop {
            let member = self.select(request.read_preference)?;
            let slot = &mut self.connections[member as usize];
            let Channel { connection, id } = slot.as_mut().expect("`select` has connected");
            let outcome = {
                let _watch = interrupt.watch(connection);
                identify(connection, id, interrupt).and_then(|()| {
                    let mut command = request.command.to_owned();
                    connection.exchange(request.database, &mut command, request.sequence)
                })
            };
            if outcome.is_err()
                && interrupt.is_raised()
                && let Some(id) = id
                && let Err(error) = kill_operations(&self.access, connection.address(), id)
            {
                print_error(format!("the operation may still be running: {error}"));
            }
            let is_stale = match &outcome {
                Ok(reply) => client::reply_error("", reply).is_some_and(|it| it.is_retryable()),
                Err(_) => true,
            };
            // Drop the connection so that `select` chooses a member again. A direct connection
            // stays open after an error reply, because there is no other member to try.
            if outcome.is_err() || (is_stale && self.replica_set.is_some()) {
                *slot = None;
            }
            if !is_stale || retries == 0 || interrupt.is_raised() {
                return Ok(outcome?);
            }
            retries -= 1;
        }
    }

    /// Closes the connections.
    pub fn close(&mut self) {
        self.connections = [None, None];
    }

    /// Chooses a member and connects to it if necessary.
    fn select(&mut self, read_preference: &str) -> Result<Member, LinkError> {
        let [main, secondary] = &mut self.connections;
        let prefers_secondary = match read_preference {
            "primary" | "primaryPreferred" | "nearest" => false,
            "secondary" | "secondaryPreferred" => true,
            other => return Err(LinkError::ReadPreference(other.to_owned())),
        };
        let Some(client) = &mut self.replica_set else {
            if main.is_none() {
                *main = Some(connect_directly(&self.address, &self.access)?.into());
            }
            return Ok(Member::Main);
        };
        if !prefers_secondary && read_preference != "primary" && main.is_none() {
            *main = client.current_primary()?.map(Channel::from);
        }
        if prefers_secondary || (main.is_none() && read_preference != "primary") {
            if secondary.is_none() {
                *secondary = client.secondary()?.map(Channel::from);
            }
            match secondary {
                Some(_) => return Ok(Member::Secondary),
                None if read_preference == "secondary" => return Err(LinkError::NoSecondary),
                None => {}
            }
        }
        if main.is_none() {
            *main = Some(client.find_primary()?.into());
        }
        Ok(Member::Main)
    }
}

/// Asks for the connection's id, if Ctrl-C may need it to find the running operation.
fn identify(
    connection: &mut Connection,
    id: &mut Option<ConnectionId>,
    interrupt: &Interrupt,
) -> Result<(), ClientError> {
    if id.is_none() && interrupt.is_listening() {
        *id = ConnectionId::of(connection)?;
    }
    Ok(())
}

/// Kills what the server is running for another connection. A user needs no privilege to list and
/// kill its own operations.
fn kill_operations(access: &Access, host: &str, id: &ConnectionId) -> Result<(), LinkError> {
    let mut connection = access.connect(host, KILL_TIMEOUT, KILL_TIMEOUT)?;
    let process = ConnectionId::of(&mut connection)?.and_then(|it| it.process);
    if process.is_none() || process != id.process {
        return Err(LinkError::OtherProcess(host.to_owned()));
    }
    connection.log_in(access)?;
    let list = rawdoc! { "currentOp": 1, "$ownOps": true, "connectionId": id.number.clone() };
    let reply = connection.run("admin", list)?;
    let operations = reply.get_array("inprog").into_iter().flatten().flatten();
    for operation in operations.filter_map(|it| it.as_document()?.get("opid").ok()?) {
        let kill = rawdoc! { "killOp": 1, "op": RawBson::from(operation) };
        connection.run("admin", kill)?;
    }
    Ok(())
}

fn connect_directly(address: &Address, access: &Access) -> Result<Connection, ClientError> {
    let timeout = access.connect_timeout.unwrap_or(TIMEOUT_DEFAULT);
    let mut connection = access.connect(&access.hosts[0], timeout, timeout)?;
    let name = address.option("appName");
    let metadata = rawdoc! {
        "application": { "name": name.as_deref().unwrap_or("cstore shell") },
        "driver": { "name": "cstore shell", "version": env!("CARGO_PKG_VERSION") },
        "os": { "type": std::env::consts::OS },
    };
    let hello = connection.run("admin", rawdoc! { "isMaster": 1, "client": metadata })?;
    // An arbiter has no users, and drivers do not log in to one either.
    if !hello.get_bool("arbiterOnly").unwrap_or(false) {
        connection.log_in(access)?;
    }
    connection.set_reply_timeout(reply_timeout(address))?;
    Ok(connection)
}

/// Warns of each option once, although `db.auth` opens the link again.
fn report_ignored_options(uri: &ConnectionString) {
    static REPORTED: std::sync::Mutex<Vec<String>> = std::sync::Mutex::new(Vec::new());
    let mut reported = REPORTED.lock().expect("printing does not panic");
    // Unlike the other tools, the shell honours `socketTimeoutMS`.
    for option in uri.ignored.iter().filter(|it| it.name != "socketTimeoutMS") {
        if !reported.contains(&option.name) {
            reported.push(option.name.clone());
            print_error(option);
        }
    }
}

fn reply_timeout(address: &Address) -> Duration {
    let given = address.option("socketTimeoutMS");
    match given.and_then(|it| it.parse::<u32>().ok()) {
        None | Some(0) => Duration::MAX,
        Some(milliseconds) => Duration::from_millis(milliseconds.into()),
    }
}
