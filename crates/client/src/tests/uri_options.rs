//! Goes through every option of the "URI Options" specification.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use bson::rawdoc;

use super::{access, serve};
use crate::uri_options::{OPTIONS, Treatment};
use crate::{Client, ConnectionString};

/// Each option of the specification, with a valid value other than its default.
const SPECIFIED: &str = "appname=a authMechanism=SCRAM-SHA-1 authMechanismProperties=a:secret \
    authSource=a compressors=zlib connectTimeoutMS=5 directConnection=true \
    enableOverloadRetargeting=true heartbeatFrequencyMS=500 journal=true loadBalanced=true \
    localThresholdMS=5 maxAdaptiveRetries=5 maxConnecting=5 maxIdleTimeMS=5 maxPoolSize=5 \
    maxStalenessSeconds=90 minPoolSize=5 proxyHost=a proxyPassword=secret proxyPort=5 \
    proxyUsername=a readConcernLevel=majority readPreference=nearest readPreferenceTags=a:b \
    replicaSet=a retryReads=false retryWrites=false serverMonitoringMode=poll \
    serverSelectionTimeoutMS=5 serverSelectionTryOnce=false socketTimeoutMS=5 srvMaxHosts=5 \
    srvServiceName=a ssl=true timeoutMS=5 tls=true tlsAllowInvalidCertificates=true \
    tlsAllowInvalidHostnames=true tlsCAFile=a tlsCertificateKeyFile=a \
    tlsCertificateKeyFilePassword=secret tlsDisableCertificateRevocationCheck=true \
    tlsDisableOCSPEndpointCheck=true tlsInsecure=true w=2 waitQueueTimeoutMS=5 wTimeoutMS=5 \
    zlibCompressionLevel=5";

fn with(options: &str) -> ConnectionString {
    format!("mongodb://u@h/?{options}").parse().expect(options)
}

fn reports(options: &str) -> Vec<String> {
    let ignored = with(options).ignored;
    ignored.iter().map(ToString::to_string).collect()
}

#[test]
fn every_option_is_honoured_harmless_or_reported() {
    assert_eq!(SPECIFIED.split(' ').count(), OPTIONS.len());
    for option in SPECIFIED.split(' ') {
        let (given, _) = option.split_once('=').expect("a value");
        let row = OPTIONS.iter().find(|it| it.0.eq_ignore_ascii_case(given));
        let (name, treatment) = row.expect(given);
        let base = if *name == "tlsInsecure" {
            "tls=true"
        } else {
            ""
        };
        let is_unchanged = with(&format!("{base}&{option}")) == with(base);
        match (treatment, &reports(option)[..]) {
            (Treatment::Required(_) | Treatment::Optional(_), []) => {
                assert!(!is_unchanged, "{name}");
            }
            (Treatment::Harmless, []) => assert!(is_unchanged, "{name}"),
            (Treatment::Reported(_), [report]) => {
                assert!(report.contains(name) && !report.contains("secret"));
            }
            (_, reports) => panic!("{name}: {reports:?}"),
        }
    }
}

#[test]
fn unknown_options_and_invalid_values_are_reported() {
    for name in ["tlsInsecure", "w", "journal", "connectTimeoutMS", "wrong"] {
        let found = reports(&format!("{name}=-1"));
        assert!(matches!(&found[..], [it] if it.contains(name)), "{found:?}");
    }
    for option in ["w=51", "wTimeoutMS=4000000000", "readConcernLevel=Majority"] {
        let mut parsed = with(option);
        assert_eq!(std::mem::take(&mut parsed.ignored).len(), 1, "{option}");
        assert_eq!(parsed, with(""));
    }
    assert_eq!(reports("loadBalanced=false&timeoutMS=0&"), [""; 0]);
    let parsed: ConnectionString = "mongodb://me:12?secret@h".parse().expect("host me");
    assert!(!parsed.ignored[0].to_string().contains("secret"));
}

#[test]
fn no_part_of_a_password_is_reported() {
    for options in [
        "tlsCertificateKeyFilePassword=ab&secret",
        "tlsCertificateKeyFilePassword=ab&w=1&secret=x",
        "proxyPassword:secret",
        "proxyPassword:secret=",
        "proxyPassword:ab&secret=",
        "sslPEMKeyPassword=ab&secret=",
        "authMechanismProperties=TOKEN:ab&secret=",
        "secret",
    ] {
        let found = reports(options).join("\n");
        assert!(found.contains('…') && !found.contains("secret"), "{found}");
    }
}

#[test]
fn tls_insecure_relaxes_both_checks_but_does_not_enable_tls() {
    let relaxed = with("tlsAllowInvalidCertificates=true&tlsAllowInvalidHostnames=true");
    assert_eq!(with("tlsInsecure=true&tls=true"), relaxed);
    assert_eq!(with("tlsInsecure=false&tls=true"), with("tls=true"));
    assert_eq!(with("tlsInsecure=true").tls, None);
    assert_eq!(with("tlsInsecure=true&tls=false").tls, None);
}

#[test]
fn a_write_without_a_write_concern_gets_that_of_the_connection_string() {
    let address = serve(|command| {
        Some(rawdoc! { "isWritablePrimary": true, "seen": command.to_owned(), "ok": 1.0 })
    });
    let own = rawdoc! { "insert": "c", "writeConcern": { "w": 3 } };
    let plain = rawdoc! { "insert": "c" };
    let all = rawdoc! { "w": "majority", "j": true, "wtimeout": 7 };
    for (options, command, expected) in [
        ("", &plain, None),
        ("w=majority&journal=true&wtimeoutMS=7", &plain, Some(all)),
        ("w=0", &plain, Some(rawdoc! { "w": 1, "wtimeout": 30_000 })),
        ("w=2", &own, Some(rawdoc! { "w": 3 })),
    ] {
        let access = access(&format!("mongodb://{address}/?{options}"), Duration::ZERO);
        let reply = Client::new(&access).write("d", command, None);
        let reply = reply.expect("answered");
        let seen = reply.get_document("seen").expect("echoed");
        assert_eq!(seen.get_document("writeConcern").ok(), expected.as_deref());
    }
}

#[test]
fn the_default_is_a_majority_unless_the_server_is_ours() {
    for (version, options, expected) in [
        (
            "version",
            "",
            Some(rawdoc! { "w": "majority", "wtimeout": 30_000 }),
        ),
        (
            "version",
            "w=1&wtimeoutMS=0",
            Some(rawdoc! { "w": 1, "wtimeout": 0 }),
        ),
        ("cstoreVersion", "", None),
    ] {
        let address = serve(move |command| {
            let mut reply =
                rawdoc! { "isWritablePrimary": true, "seen": command.to_owned(), "ok": 1.0 };
            reply.append(
                <&bson::raw::CStr>::try_from(version).expect("a name"),
                "4.2.0",
            );
            Some(reply)
        });
        let access = access(&format!("mongodb://{address}/?{options}"), Duration::ZERO);
        access.default_to_majority();
        let reply = Client::new(&access).write("d", &rawdoc! { "insert": "c" }, None);
        let reply = reply.expect("answered");
        let seen = reply.get_document("seen").expect("echoed");
        assert_eq!(seen.get_document("writeConcern").ok(), expected.as_deref());
    }
}

#[test]
fn an_unmet_write_concern_fails_only_the_write_that_names_it() {
    static WARNINGS: AtomicUsize = AtomicUsize::new(0);
    for code in [64, 79, 100] {
        let unmet = Arc::new(AtomicUsize::new(0));
        let counted = unmet.clone();
        let address = serve(move |command| {
            let number = command.get_i64("txnNumber").unwrap_or(0);
            if command.get_document("writeConcern").is_ok() {
                counted.fetch_add(1, SeqCst);
                return Some(rawdoc! { "writeConcernError": { "code": code }, "ok": 1.0 });
            }
            Some(rawdoc! { "isWritablePrimary": true, "number": number, "ok": 1.0 })
        });
        let mut access = access(&format!("mongodb://{address}/?w=5"), Duration::ZERO);
        access.on_outage = |_| _ = WARNINGS.fetch_add(1, SeqCst);
        let first = Client::new(&access);
        for mut client in [first.sibling(), first] {
            let reply = client.write("d", &rawdoc! { "insert": "c" }, None);
            assert_eq!(reply.expect("stored").get_i64("number").ok(), Some(1));
        }
        assert_eq!((unmet.load(SeqCst), WARNINGS.swap(0, SeqCst)), (1, 1));
        let own = rawdoc! { "insert": "c", "writeConcern": { "w": 5 } };
        assert!(Client::new(&access).write("d", &own, None).is_err());
    }
}
