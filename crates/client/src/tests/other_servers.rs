//! Tests against mocks of old MongoDB servers, standalone servers and mongos.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use bson::rawdoc;

use super::{access, serve};
use crate::{Client, ClientError, ReadMode, ReadPreference};

fn client(hosts: &str) -> Client {
    let patience = Duration::from_secs(60);
    Client::new(&access(&format!("mongodb://{hosts}"), patience))
}

#[test]
fn the_primary_is_found_among_members_without_hello() {
    let member = |is_primary: bool, other: String| {
        serve(move |command| {
            Some(match command.get_i32("hello") {
                Ok(_) => rawdoc! { "ok": 0.0, "code": 59, "errmsg": "no such command: 'hello'" },
                Err(_) => rawdoc! {
                    "ismaster": is_primary, "setName": "rs", "hosts": [other.as_str()], "ok": 1.0,
                },
            })
        })
    };
    let primary = member(true, String::new());
    let secondary = member(false, primary.clone());
    let found = client(&secondary).find_primary().expect("found");
    assert_eq!(found.address(), primary);
}

#[test]
fn a_standalone_server_or_mongos_suits_every_read_preference() {
    let router = || serve(|_| Some(rawdoc! { "isWritablePrimary": true, "ok": 1.0 }));
    let routers = [router(), router()];
    let mut preference = ReadPreference::new(ReadMode::Secondary);
    preference.tag_sets = vec![vec![("zone".to_owned(), "a".to_owned())]];
    for (hosts, avoided, expected) in [
        (&routers[..1], None, &routers[0]),
        (&routers[..1], Some(&*routers[0]), &routers[0]),
        (&routers[..], Some(&*routers[0]), &routers[1]),
    ] {
        let found = client(&hosts.join(",")).select(&preference, avoided);
        assert_eq!(found.expect("eligible").address(), expected);
    }
}

#[test]
fn a_server_without_retryable_writes_gets_each_write_once() {
    let writes = Arc::new(AtomicUsize::new(0));
    let counted = writes.clone();
    let address = serve(move |command| {
        if command.get_i64("txnNumber").is_ok() {
            let text = "Transaction numbers are only allowed on a replica set member or mongos";
            return Some(rawdoc! { "ok": 0.0, "code": 20, "errmsg": text });
        }
        let is_lost = command.get_str("insert").is_ok() && counted.fetch_add(1, SeqCst) == 1;
        (!is_lost).then(|| rawdoc! { "isWritablePrimary": true, "ok": 1.0 })
    });
    let mut client = client(&address);
    let mut write = || client.write("d", &rawdoc! { "insert": "c" }, None);
    write().expect("sent again without a number");
    assert!(matches!(write(), Err(ClientError::Network { .. })));
    write().expect("on a new connection");
    assert_eq!(writes.load(SeqCst), 3);
}
