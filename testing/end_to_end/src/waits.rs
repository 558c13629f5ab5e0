//! Polls the members until the cluster reaches a state, and panics after [`PATIENCE`].

use std::time::{Duration, Instant};

use bson::{Document, doc};

use crate::{Cluster, PATIENCE};

/// What a member of a whole cluster may lack: writes go on while it is asked.
const LAG_ENTRIES_MAX: i64 = 100;

impl Cluster {
    /// The member that takes writes; waits for one.
    pub async fn leader(&self) -> usize {
        self.leader_among(&self.running()).await
    }

    /// The one of these members that takes writes; waits for one.
    pub async fn leader_among(&self, members: &[usize]) -> usize {
        let deadline = Instant::now() + PATIENCE;
        loop {
            for member in members {
                if let Ok(hello) = self.command(*member, doc! { "hello": 1 }).await
                    && hello.get_bool("isWritablePrimary").unwrap_or(false)
                {
                    return *member;
                }
            }
            self.pause_before_asking_again(deadline, "no leader is elected")
                .await;
        }
    }

    /// Waits until `count` members vote.
    pub async fn wait_for_voters(&self, count: usize) {
        let deadline = Instant::now() + PATIENCE;
        loop {
            for member in self.running() {
                if self.voters_known_to(member).await == Some(count) {
                    return;
                }
            }
            self.pause_before_asking_again(deadline, "the members do not all vote")
                .await;
        }
    }

    async fn voters_known_to(&self, member: usize) -> Option<usize> {
        let Ok(status) = self.command(member, doc! { "cstoreStatus": 1 }).await else {
            // A member that asks for a login (`--auth`) tells strangers no more than this.
            let hello = self.command(member, doc! { "hello": 1 }).await.ok()?;
            return hello.get_array("hosts").ok().map(Vec::len);
        };
        let members = status.get_array("members").ok()?.iter();
        let members = members.filter_map(bson::Bson::as_document);
        let voters = members.filter(|member| member.get_bool("voter").unwrap_or(false));
        Some(voters.count())
    }

    /// Waits until every member is a voter that is reached and lacks nearly nothing, and one of them leads.
    pub async fn wait_until_whole(&self) {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let leader = self.leader().await;
            if let Ok(status) = self.command(leader, doc! { "cstoreStatus": 1 }).await
                && self.is_whole(&status)
            {
                return;
            }
            self.pause_before_asking_again(deadline, "the cluster is not whole")
                .await;
        }
    }

    /// Waits until every member is ready and connected to all others. [`Cluster::wait_until_whole`] checks only the
    /// leader's view, and followers connect to each other later.
    pub async fn wait_until_connected(&self) {
        let deadline = Instant::now() + PATIENCE;
        while !(0..self.size()).all(|member| self.is_connected(member)) {
            self.pause_before_asking_again(deadline, "the members are not all connected")
                .await;
        }
    }

    fn is_connected(&self, member: usize) -> bool {
        let get = |path| self.http_get(member, path).unwrap_or_default();
        let metrics = get("/metrics");
        let peers = metrics
            .lines()
            .filter(|line| line.starts_with("cstore_peer_connected{") && line.ends_with(" 1"));
        peers.count() == self.size() - 1 && get("/health/ready").starts_with("HTTP/1.1 200")
    }

    fn is_whole(&self, status: &Document) -> bool {
        let Ok(members) = status.get_array("members") else {
            return false;
        };
        let well = members
            .iter()
            .filter_map(bson::Bson::as_document)
            .filter(|member| {
                let lag = member.get_i64("lag_entries");
                member.get_bool("voter").unwrap_or(false)
                    && lag.is_ok_and(|lag| lag <= LAG_ENTRIES_MAX)
            });
        well.count() == self.size()
    }

    /// Hashes of every collection on every running member, at one index that all of them have applied.
    pub async fn hashes(&self) -> Vec<bson::Array> {
        let leader = self.leader().await;
        let deadline = Instant::now() + PATIENCE;
        let first = self
            .command(leader, doc! { "cstoreHash": 1 })
            .await
            .expect("the leader hashes its collections");
        let index = first.get_i64("index").expect("the hash names its index");
        let mut hashes = Vec::new();
        for member in self.running() {
            loop {
                match self
                    .command(member, doc! { "cstoreHash": 1, "atIndex": index })
                    .await
                {
                    Ok(reply) => {
                        hashes.push(
                            reply
                                .get_array("collections")
                                .expect("the collections' hashes")
                                .clone(),
                        );
                        break;
                    }
                    Err(error) => {
                        self.pause_before_asking_again(deadline, &error.to_string())
                            .await
                    }
                }
            }
        }
        hashes
    }

    pub(crate) async fn pause_before_asking_again(&self, deadline: Instant, what: &str) {
        if Instant::now() > deadline {
            for member in 0..self.size() {
                eprintln!("--- node {member}:\n{}", self.log(member));
            }
            panic!("{what}, {PATIENCE:?} long");
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
