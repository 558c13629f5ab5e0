//! Goes through every option of the "URI Options" specification.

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
    assert_eq!(reports("loadBalanced=false&timeoutMS=0&"), [""; 0]);
    let parsed: ConnectionString = "mongodb://me:12?secret@h".parse().expect("host me");
    assert!(!parsed.ignored[0].to_string().contains("secret"));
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
    let all = rawdoc! { "w": "majority", "j": true, "wtimeout": 7_i64 };
    for (options, command, expected) in [
        ("", &plain, None),
        ("w=majority&journal=true&wtimeoutMS=7", &plain, Some(all)),
        ("w=0", &plain, Some(rawdoc! { "w": 1 })),
        ("w=2", &own, Some(rawdoc! { "w": 3 })),
    ] {
        let access = access(&format!("mongodb://{address}/?{options}"), Duration::ZERO);
        let reply = Client::new(&access).write("d", command, None);
        let reply = reply.expect("answered");
        let seen = reply.get_document("seen").expect("echoed");
        assert_eq!(seen.get_document("writeConcern").ok(), expected.as_deref());
    }
}
