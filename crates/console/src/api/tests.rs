use bson::RawBsonRef;

use super::request::parse_document;
use super::*;
use crate::sessions::Sessions;
use crate::sessions::tests::silent_database;
use crate::{literal, tree};

/// The error of `attempt`, which must not have connected to the database.
fn refusal(attempt: impl FnOnce(&Session, &str) -> Option<Error>) -> Error {
    let (database, uri, access) = silent_database();
    let session = Sessions::new(uri.clone(), access, false)
        .find(None)
        .expect("shared");
    let error = attempt(&session, &uri.hosts[0]).expect("refused");
    assert!(database.accept().is_err(), "the console connected");
    error
}

#[test]
fn read_only_mode_refuses_every_change() {
    for (name, _) in WRITES {
        let error = refusal(|session, _| run(name, &Arguments::default(), session, true).err());
        assert!(matches!(error, Error::ReadOnly), "{name}: {error}");
    }
}

#[test]
fn previews_explain_and_export_never_write() {
    for stage in [
        "{$out: 'a'}",
        "{$merge: {into: 'a'}}",
        r"{'\u0024out': 'a'}",
        "{$match: {}, $out: 'a'}",
        "{$facet: {a: [{$unionWith: {pipeline: [{$merge: 'a'}]}}]}}",
        "BSON(3, 'EQAAAAIkb3V0AAIAAABhAAA=')",
    ] {
        let arguments = Arguments {
            stages: Some(vec!["{$match: {}}".into(), stage.into()]),
            ..Arguments::default()
        };
        for name in ["page", "explain", "export"] {
            for read_only in [false, true] {
                let error = refusal(|session, _| run(name, &arguments, session, read_only).err());
                assert!(
                    matches!(error, Error::WritingStage),
                    "{name} {stage}: {error}"
                );
            }
        }
    }
}

#[test]
fn a_page_cannot_choose_a_server_or_a_command() {
    refusal(|session, unlisted| session.pool.member(unlisted).err());
    refusal(|session, _| run("shutdown", &Arguments::default(), session, false).err());
    assert!(Arguments::from_json(br#"{"uri": "mongodb://other.test"}"#).is_err());
}

const STORED: &str =
    r#"{ _id: 1, "a.b": Long("1"), n: [ 2.0, { x: 7, x: 8 } ], "0": BSON(1, "AQAAAAAA+H8=") }"#;

#[test]
fn an_edit_changes_only_its_value() {
    let document = |text: &str| parse_document("text", text).expect("valid");
    let stored = document(STORED);
    let expected = document(&STORED.replace("x: 8", "x: 8.0"));
    assert_ne!(tree::version(&stored), tree::version(&expected));
    assert_eq!(
        edit::edited(&stored, &[2, 1, 1], RawBsonRef::Double(8.0)).expect("exists"),
        expected
    );
    let whole =
        document(&literal::indented(RawBsonRef::Document(&stored)).replace("x: 8", "x: 8.0"));
    assert_eq!(
        edit::edited(&stored, &[], RawBsonRef::Document(&whole)).expect("valid"),
        expected
    );
}

#[test]
fn an_edit_cannot_change_the_id_or_be_an_update_operator() {
    let stored = parse_document("text", STORED).expect("valid");
    for (path, text) in [
        (&[0][..], "1.0"),
        (&[], "{$set: {a: 1}}"),
        (&[], "[]"),
        (&[9], "1"),
        (&[1, 0], "1"),
    ] {
        let value = literal::parse(text).expect("valid");
        assert!(
            edit::edited(&stored, path, value.value()).is_err(),
            "{path:?} {text}"
        );
    }
}

#[test]
fn a_bare_integer_keeps_the_type_of_its_field() {
    use RawBsonRef::{Double, Int32, Int64};
    assert_eq!(edit::in_type_of(Double(5.0), Int32(6), "6"), Double(6.0));
    assert_eq!(edit::in_type_of(Int64(5), Int32(6), "6"), Int64(6));
    assert_eq!(edit::in_type_of(Int64(5), Int32(6), "Int32(6)"), Int32(6));
}
