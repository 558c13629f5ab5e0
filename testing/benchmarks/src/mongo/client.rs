//! Closed-loop clients with a connection each, as drivers have under load.

use std::net::SocketAddr;
use std::ops::Range;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use bson::rawdoc;
use client::nonblocking::Connection;
use load_generator::{Connector, Template};
use splitmix::Random;

use super::message::Requests;
use super::reply::{self, FindCheck, InsertCheck};
use crate::load::{Id, Ids, LoadError, Values};

/// What each client does, over and over.
#[derive(Debug, Clone)]
pub(crate) enum Operation {
    /// A retryable insert of new documents, `batch` at a time.
    Insert { ids: Ids, batch: usize },
    /// A read by `_id` of one of `documents` documents, chosen at random.
    Find { ids: Ids, documents: u64 },
}

/// Clients of one member.
#[derive(Debug)]
pub(crate) struct Connections {
    pub member: SocketAddr,
    pub collection: &'static str,
    pub operation: Operation,
    pub values: Values,
}

impl Connector for Connections {
    type Client = ConnectionClient;

    async fn connect(
        &self,
        clients: Range<usize>,
        _total: usize,
    ) -> Result<Vec<ConnectionClient>, LoadError> {
        let mut made = Vec::with_capacity(clients.len());
        for client in clients {
            made.push(self.connect_one(client).await?);
        }
        Ok(made)
    }
}

impl Connections {
    /// Clients that insert `batch` documents at a time, with values drawn from `seed`.
    pub(crate) fn inserting(member: SocketAddr, ids: Ids, batch: usize, seed: u64) -> Self {
        Connections {
            member,
            collection: super::WRITE_COLLECTION,
            operation: Operation::Insert { ids, batch },
            values: Values::new(seed),
        }
    }

    async fn connect_one(&self, client: usize) -> Result<ConnectionClient, LoadError> {
        let (link, requests) = handshake(self.member, self.collection).await?;
        let now = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        let random = Random::new(now.as_nanos() as u64 ^ (client as u64).rotate_left(40));
        let (message, work) = match &self.operation {
            Operation::Insert { ids, batch } => (
                requests.insert(*batch),
                Work::Insert {
                    ids: ids.clone(),
                    check: InsertCheck::new(*batch as i32),
                },
            ),
            Operation::Find { ids, documents } => (
                requests.find(),
                Work::Find {
                    ids: ids.clone(),
                    documents: *documents,
                    check: FindCheck::new(),
                },
            ),
        };
        let mut values = self.values.for_client(client);
        let mut made = ConnectionClient {
            link,
            message,
            work,
            random,
            operations: 0,
            values: values.clone(),
        };
        for which in 0..made.message.values() {
            made.message.set_value(which, values.next());
        }
        Ok(made)
    }
}

/// Connects and starts a session. Its requests repeat the cluster time of `hello`, as drivers do.
pub(super) async fn handshake(
    address: SocketAddr,
    collection: &str,
) -> Result<(Connection, Requests<'_>), LoadError> {
    let opened = Connection::open(address.to_string(), None).await;
    let mut link = opened.map_err(|error| LoadError::Connect {
        address,
        reason: error.to_string(),
    })?;
    let hello = rawdoc! { "hello": 1, "helloOk": true, "$db": "admin" };
    let reply = link
        .round_trip(&client::message::encode(0, &hello, None))
        .await?;
    let body = reply::succeeded(reply)?;
    if reply::number(body, "isWritablePrimary") != Some(1.0) {
        return Err(LoadError::Refused(
            "the member is not the primary".to_owned(),
        ));
    }
    let requests = Requests {
        collection,
        session: load_generator::new_session(),
        cluster_time: body
            .get_document("$clusterTime")
            .ok()
            .map(|it| it.to_owned()),
    };
    Ok((link, requests))
}

#[derive(Debug)]
enum Work {
    Insert {
        ids: Ids,
        check: InsertCheck,
    },
    Find {
        ids: Ids,
        documents: u64,
        check: FindCheck,
    },
}

/// One closed-loop client.
pub(crate) struct ConnectionClient {
    link: Connection,
    message: Template,
    work: Work,
    values: Values,
    random: Random,
    operations: i64,
}

impl load_generator::Client for ConnectionClient {
    type Output = u64;
    type Error = LoadError;

    async fn operate(&mut self, _: Instant) -> Result<u64, LoadError> {
        self.operations += 1;
        self.message.set_number(self.operations);
        match &mut self.work {
            Work::Insert { ids, check } => {
                let documents = self.message.ids();
                for which in 0..documents {
                    self.message.set_id(which, &ids.take());
                }
                // Batches keep the values they were built with: a thousand different ones.
                if documents == 1 {
                    self.message.set_value(0, self.values.next());
                }
                let reply = self.link.round_trip(self.message.bytes()).await?;
                check.check(reply)?;
                Ok(documents as u64)
            }
            Work::Find {
                ids,
                documents,
                check,
            } => {
                let id: Id = ids.at(self.random.scaled(*documents));
                self.message.set_id(0, &id);
                let reply = self.link.round_trip(self.message.bytes()).await?;
                check.check(reply, &id)?;
                Ok(1)
            }
        }
    }
}
