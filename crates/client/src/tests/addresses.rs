//! Tests of connection string parsing.

use tls::ClientOptions;

use wire_protocol::scram::Mechanism;

use super::super::{ConnectionString, ConnectionStringError, Login, Password};

fn parse(text: &str) -> Result<ConnectionString, ConnectionStringError> {
    text.parse()
}

fn login(text: &str) -> Option<Login> {
    parse(text).expect(text).login
}

fn by_password(
    user: &str,
    password: Option<&str>,
    source: &str,
    mechanism: Option<Mechanism>,
) -> Option<Login> {
    Some(Login::Password {
        user: user.to_owned(),
        password: password.map(Password::new),
        source: source.to_owned(),
        mechanism,
    })
}

#[test]
fn hosts_database_and_replica_set() {
    let parsed = parse("mongodb://a:1,b,[::1]:3/shop?x=y&replicaSet=cstore").expect("sound");
    assert_eq!(parsed.hosts, ["a:1", "b:27017", "[::1]:3"]);
    assert_eq!(
        (parsed.database.as_deref(), parsed.replica_set.as_deref()),
        (Some("shop"), Some("cstore"))
    );
    assert_eq!((parsed.login, parsed.tls), (None, None));
    assert_eq!(
        parse("mongodb://[::1]").expect("sound").hosts,
        ["[::1]:27017"]
    );
    assert!(matches!(
        parse("localhost:27017"),
        Err(ConnectionStringError::Scheme(_))
    ));
    assert_eq!(
        parse("mongodb+srv://x.example"),
        Err(ConnectionStringError::Srv)
    );
    for wrong in [
        "mongodb://",
        "mongodb://a:b",
        "mongodb://a:0",
        "mongodb://a:70000",
        "mongodb://a,,b",
        "mongodb://u:p@a:b",
    ] {
        assert!(
            matches!(parse(wrong), Err(ConnectionStringError::Host(_))),
            "{wrong}"
        );
    }
}

/// Based on `source/auth/tests/legacy/connection-string.json` of mongodb/specifications.
#[test]
fn credentials_are_parsed_as_drivers_parse_them() {
    let sha1 = Some(Mechanism::Sha1);
    for (text, expected) in [
        ("u:p@h", by_password("u", Some("p"), "admin", None)),
        ("u:p@h/foo", by_password("u", Some("p"), "foo", None)),
        (
            "u:p@h/foo?authSource=bar",
            by_password("u", Some("p"), "bar", None),
        ),
        (
            "u:p@h/?AUTHMECHANISM=SCRAM-SHA-1&authSource=bar",
            by_password("u", Some("p"), "bar", sha1),
        ),
        ("u@h", by_password("u", None, "admin", None)),
        ("u:@h", by_password("u", None, "admin", None)),
        (
            "u%40x:%2F%3A%25%C3%A4@h?x=1",
            by_password("u@x", Some("/:%ä"), "admin", None),
        ),
        ("h/?authSource=foo", None),
        (
            "CN%3Dme@h/foo?authMechanism=MONGODB-X509&tlsCertificateKeyFile=me.pem",
            Some(Login::Certificate {
                user: Some("CN=me".to_owned()),
            }),
        ),
        (
            "h/?authMechanism=MONGODB-X509&tlsCertificateKeyFile=me.pem&authSource=$external",
            Some(Login::Certificate { user: None }),
        ),
    ] {
        assert_eq!(login(&format!("mongodb://{text}")), expected, "{text}");
    }
    for wrong in [
        "@h",
        ":@h",
        "u:p@h/foo?authSource=",
        "h/?authMechanism=SCRAM-SHA-256",
        "u:p@h/?authMechanism=PLAIN",
        "u:p@h/?authMechanism=MONGODB-X509&tlsCertificateKeyFile=me.pem",
        "h/?authMechanism=MONGODB-X509&tlsCertificateKeyFile=me.pem&authSource=foo",
        "h/?authMechanism=MONGODB-X509",
    ] {
        parse(&format!("mongodb://{wrong}")).expect_err(wrong);
    }
}

#[test]
fn tls_file_options_imply_tls() {
    let tls = |options: &str| parse(&format!("mongodb://h/?{options}")).map(|it| it.tls);
    assert_eq!(tls("tls=true"), Ok(Some(ClientOptions::default())));
    assert_eq!(tls("ssl=true"), tls("tls=true"));
    assert_eq!(tls("tls=false"), Ok(None));
    let expected = ClientOptions {
        ca_file: Some("/etc/my ca.pem".into()),
        certificate_key_file: Some("me.pem".into()),
        allow_invalid_certificates: true,
        allow_invalid_hostnames: false,
    };
    let all =
        "tlsCAFile=/etc/my%20ca.pem&tlsCertificateKeyFile=me.pem&tlsAllowInvalidCertificates=true";
    assert_eq!(tls(all), Ok(Some(expected)));
    for wrong in ["tls=yes", "tls=false&tlsCAFile=a", "tlsCAFile="] {
        tls(wrong).expect_err(wrong);
    }
}

#[test]
fn no_error_contains_a_password() {
    for text in [
        "mongodb://me:secret/x@h",
        "mongodb://me:secret?x@h",
        "mongodb://me:secret?x=1@h",
        "mongodb://me:12secret@x/secret@h",
        "mongodb://me:secret@secret@h",
        "mongodb://me:secret:x@h",
        "mongodb://me:secret%zz@h",
        "mongodb://me:secret%@h",
        "mongodb://me:secret@h:x",
        "mongodb://me:secret@h/?tls=secret",
        "mongodb://me:secret@h/?authMechanism=secret",
        "mongodb+srv://me:secret@h",
        "mongo://me:secret@h",
        "me:secret@h:1",
        "me:secret?x@h:1",
        "h/?tlsCertificateKeyFilePassword=secret",
    ] {
        let error = parse(text).expect_err(text).to_string();
        assert!(!error.contains("secret"), "{text}: {error}");
    }
    let parsed = parse("mongodb://me:secret@h").expect("sound");
    assert!(!format!("{parsed:?}").contains("secret"), "{parsed:?}");
}

#[test]
fn conflicting_options_are_rejected() {
    let with = |options: &str| parse(&format!("mongodb://u@h/?{options}"));
    for options in [
        "tls=true&ssl=false",
        "ssl=false&tls=true",
        "tls=true&TLS=false",
        "tlsCAFile=a&tlsCAFile=b",
        "tlsCertificateKeyFile=a&tlsCertificateKeyFile=b",
        "tlsAllowInvalidHostnames=false&tlsAllowInvalidHostnames=true",
        "tlsInsecure=false&tlsAllowInvalidCertificates=true",
        "tlsInsecure=false&tlsAllowInvalidHostnames=true",
        "authSource=a&authSource=b",
        "authMechanism=SCRAM-SHA-256&authMechanism=SCRAM-SHA-1",
        "replicaSet=a&replicaSet=b",
    ] {
        use ConnectionStringError::{Conflict, Repeated};
        assert!(
            matches!(with(options), Err(Conflict(..) | Repeated(_))),
            "{options}"
        );
    }
    for options in [
        "tls=true&ssl=true&tls=true",
        "authSource=a&authSource=%61",
        "readPreferenceTags=dc:a&readPreferenceTags=dc:b",
    ] {
        with(options).expect(options);
    }
}
