//! Members that stop responding without closing their connections.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::sync::{Barrier, mpsc};
use std::time::Duration;

use bson::{RawDocumentBuf, oid::ObjectId, rawdoc};

use super::{access, client_with, serve};
use crate::liveness::supersedes;
use crate::{Client, ClientError, Connection};

fn hello(set: &str, me: &str, term: u8, is_primary: bool, other: &str) -> RawDocumentBuf {
    let election = ObjectId::from_bytes([term; 12]);
    rawdoc! {
        "isWritablePrimary": is_primary, "setName": set, "me": me, "electionId": election,
        "hosts": [other], "ok": 1.0,
    }
}

/// The primary of term 2, and the commands other than `hello` that it receives.
fn successor() -> (String, mpsc::Receiver<RawDocumentBuf>) {
    let (sender, commands) = mpsc::channel();
    let address = serve(move |command| {
        if command.get_i32("hello").is_err() {
            sender.send(command.to_owned()).ok()?;
        }
        Some(hello("cstore", "new", 2, true, ""))
    });
    (address, commands)
}

fn patient_client(address: &str) -> Client {
    client_with(address, Duration::from_secs(600)).with_reply_timeout(Duration::MAX)
}

fn client_of_hanging_primary(successor: String) -> Client {
    patient_client(&hanging_member(true, successor))
}

/// A member in term 1, which hangs completely at its first command.
fn hanging_member(is_primary: bool, successor: String) -> String {
    let is_hung = AtomicBool::new(false);
    serve(move |command| {
        is_hung.fetch_or(command.get_i32("hello").is_err(), SeqCst);
        while is_hung.load(SeqCst) {
            std::thread::park();
        }
        Some(hello("cstore", "old", 1, is_primary, &successor))
    })
}

fn assert_waits_for_its_timeout(mut connection: Connection) {
    let time_for_one_check = Duration::from_millis(3300);
    connection
        .set_reply_timeout(time_for_one_check)
        .expect("open");
    let error = connection
        .run("d", rawdoc! { "count": "c" })
        .expect_err("hung");
    assert!(error.to_string().contains("timed out"), "{error}");
}

#[test]
fn a_silent_secondary_is_not_abandoned() {
    let client = patient_client(&hanging_member(false, successor().0));
    assert_waits_for_its_timeout(client.any_member().expect("not hung yet"));
}

#[test]
fn a_client_can_choose_to_wait_for_a_hung_primary() {
    let mut client = client_of_hanging_primary(successor().0);
    let mut connection = client.find_primary().expect("not hung yet");
    client
        .wait_for_hung_primary(Some(&mut connection))
        .expect("open");
    assert_waits_for_its_timeout(connection);
}

#[test]
fn a_direct_connection_keeps_to_its_seed() {
    // The listed address sorts before this name.
    let seed = hanging_member(true, successor().0).replace("127.0.0.1", "localhost");
    let uri = format!("mongodb://{seed}/?directConnection=true");
    let mut client = Client::new(&access(&uri, Duration::from_secs(600)));
    client.primary().expect("not hung yet");
    let connection = client.sibling().find_primary().expect("not hung yet");
    assert_eq!(connection.address(), seed);
    assert_waits_for_its_timeout(connection);
}

#[test]
fn a_retryable_write_moves_from_a_hung_primary_to_its_successor() {
    let (address, commands) = successor();
    let written = client_of_hanging_primary(address).write("d", &rawdoc! { "insert": "c" }, None);
    written.expect("the successor answers");
    let numbers = commands
        .try_iter()
        .map(|command| command.get_i64("txnNumber").ok());
    assert_eq!(Vec::from_iter(numbers), [Some(1)]);
}

#[test]
fn a_plain_write_to_a_hung_primary_fails_and_is_not_repeated() {
    let (address, commands) = successor();
    let mut connection = client_of_hanging_primary(address)
        .find_primary()
        .expect("not hung yet");
    let error = connection
        .run("d", rawdoc! { "insert": "c" })
        .expect_err("hung");
    assert!(matches!(error, ClientError::Network { .. }), "{error}");
    assert_eq!(commands.try_iter().count(), 0);
}

#[test]
fn a_long_request_survives_a_step_down_and_refused_connections() {
    let (other, _commands) = successor();
    let hellos = AtomicUsize::new(0);
    let third_check = Barrier::new(2);
    let address = serve(move |command| {
        let number = command
            .get_i32("hello")
            .ok()
            .map(|_| hellos.fetch_add(1, SeqCst));
        if matches!(number, None | Some(3)) {
            third_check.wait();
        }
        (number != Some(2)).then(|| hello("cstore", "old", 1, number == Some(0), &other))
    });
    let reply = patient_client(&address).run("d", &rawdoc! { "count": "c" });
    assert_eq!(reply.expect("answered").get_str("me").ok(), Some("old"));
}

#[test]
fn only_a_later_primary_of_the_same_set_takes_over() {
    let own = hello("cstore", "a", 2, true, "");
    for (set, me, term, is_primary, expected) in [
        ("cstore", "b", 3, true, true),
        ("cstore", "b", 3, false, false),
        ("cstore", "b", 1, true, false),
        ("cstore", "a", 3, true, false),
        ("other", "b", 3, true, false),
    ] {
        let other = hello(set, me, term, is_primary, "");
        assert_eq!(supersedes(&other, &own), expected, "{other:?}");
    }
}
