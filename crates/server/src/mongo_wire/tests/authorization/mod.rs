//! Authorization: MongoDB's recorded decisions (`matrix`), multi-step cases (`scenarios`), and the
//! resources that a client with few privileges can hold.

mod idle_cursors;
mod leftovers;
mod long_names;
mod matrix;
mod scenarios;
mod synonym_sources;
mod transaction_limits;

use bson::{Document, doc};

use super::harness::{TestClient, TestServer};
use super::wrong_uses;
use crate::settings::Settings;

const UNAUTHORIZED: i32 = 13;

/// A server with `--auth`, an administrator, and one user whose roles the test changes.
struct Fixture {
    server: TestServer,
    root: TestClient,
    tester: TestClient,
}

impl Fixture {
    async fn start() -> Fixture {
        Fixture::start_with(|_| {}).await
    }

    async fn start_with(change: impl FnOnce(&mut Settings)) -> Fixture {
        let server = TestServer::start_with(|settings| {
            settings.auth = true;
            change(settings);
        })
        .await;
        let (mut root, mut tester) = (server.connect().await, server.connect().await);
        assert_ok(&root.command(&create_user("root", &["root"])).await);
        assert_ok(&root.log_in("root", "secret").await);
        assert_ok(&root.command(&create_user("tester", &[])).await);
        assert_ok(&tester.log_in("tester", "secret").await);
        Fixture {
            server,
            root,
            tester,
        }
    }

    /// Replaces the tester's roles with `role@db+role@db`, or `none`; returns the reply.
    async fn try_set_roles(&mut self, names: &str) -> Document {
        let names = names.split('+').filter_map(|name| name.split_once('@'));
        let roles: Vec<_> = names
            .map(|(role, db)| doc! {"role": role, "db": db})
            .collect();
        let update = doc! {"updateUser": "tester", "roles": roles, "$db": "admin"};
        self.root.command(&update).await
    }

    async fn set_roles(&mut self, names: &str) {
        assert_ok(&self.try_set_roles(names).await);
    }

    /// Runs a command that must succeed, as the administrator.
    async fn setup(&mut self, json: &str) {
        assert_ok(&self.root.command(&command(json)).await);
    }

    /// Runs a command as the tester and checks its error code (0 for success).
    async fn expect(&mut self, expected: i32, json: &str) -> Document {
        let reply = self.tester.command(&command(json)).await;
        assert_eq!(code(&reply), expected, "{json}: {reply}");
        reply
    }
}

fn create_user(name: &str, roles: &[&str]) -> Document {
    doc! {
        "createUser": name, "pwd": "secret", "roles": roles, "mechanisms": ["SCRAM-SHA-256"],
        "$db": "admin",
    }
}

/// Parses extended JSON; the default database is `shop`.
fn command(json: &str) -> Document {
    let mut command = wrong_uses::command(json);
    if !json.contains("$db") {
        command.insert("$db", "shop");
    }
    command
}

fn code(reply: &Document) -> i32 {
    reply.get_i32("code").unwrap_or(0)
}

#[track_caller]
fn assert_ok(reply: &Document) {
    assert!(
        code(reply) == 0 && !reply.contains_key("writeErrors"),
        "{reply}"
    );
}
