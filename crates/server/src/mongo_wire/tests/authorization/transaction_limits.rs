//! One client's open transactions neither exceed the memory budget nor lock out other clients.

use std::time::Duration;

use bson::{Document, Uuid, doc};
use node::MemoryBudget;

use super::{Fixture, assert_ok, code};
use database::limits::{OPEN_TRANSACTIONS_MAX, RESERVED_TRANSACTIONS};

const OVERLOADED: i32 = 462;

async fn start(roles: &str) -> Fixture {
    let memory = MemoryBudget::new(512 << 20);
    let mut fixture = Fixture::start_with(|settings| settings.memory = memory).await;
    let transactions = fixture.server.server.database.transactions();
    transactions.set_lifetime(Duration::from_secs(3_600));
    fixture.setup(r#"{"create": "c"}"#).await;
    fixture.set_roles(roles).await;
    fixture
}

fn in_new_transaction(mut command: Document) -> Document {
    command.extend(doc! {
        "lsid": {"id": Uuid::new()}, "txnNumber": 1_i64, "startTransaction": true,
        "autocommit": false, "$db": "shop",
    });
    command
}

fn insert(bytes: usize) -> Document {
    in_new_transaction(doc! {"insert": "c", "documents": [{"text": "x".repeat(bytes)}]})
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run runs it"]
async fn one_client_cannot_take_every_transaction() {
    let mut fixture = start("none").await;
    let read = || {
        in_new_transaction(doc! {"aggregate": 1, "pipeline": [{"$documents": []}], "cursor": {}})
    };
    for _ in 0..OPEN_TRANSACTIONS_MAX - RESERVED_TRANSACTIONS {
        assert_ok(&fixture.tester.command(&read()).await);
    }
    assert_eq!(code(&fixture.tester.command(&read()).await), OVERLOADED);
    assert_ok(&fixture.root.command(&insert(1)).await);
    fixture.server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_small_transactions_stay_within_the_query_memory() {
    for bytes in [60_000, 900_000] {
        let mut fixture = start("readWrite@shop").await;
        let share = fixture.server.server.settings.memory.query_bytes();
        let mut held = 0;
        while code(&fixture.tester.command(&insert(bytes)).await) != OVERLOADED {
            held += bytes;
            assert!(held <= share, "{held} bytes in transactions of {bytes}");
        }
        assert!(held > share / 2, "rejected after {held} bytes");
        assert_ok(&fixture.root.command(&insert(2 << 20)).await);
        fixture.server.stop().await;
    }
}
