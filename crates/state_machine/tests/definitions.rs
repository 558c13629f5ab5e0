//! Validators and index options: the leader's checks, and the form that apply stores.

use std::sync::Arc;

use bson::{Document, doc};
use query_language::interruption::{self, Requester};
use state_machine::{Edition, Validator};

use super::host::{Host, create_index, places, raw};

#[test]
fn a_validator_has_the_limits_of_the_edition_that_evaluates_it() {
    let code = |validator: Document, edition| {
        let checked = Validator::check(&raw(validator), edition);
        checked.err().map(|error| error.kind.code())
    };
    let name = |n| {
        (
            format!("f{n}"),
            doc! { "$regex": r"^[\p{L} .-]{1,100}$" }.into(),
        )
    };
    let twelve: Document = (0..12).map(name).collect();
    assert_eq!(code(twelve.clone(), Edition::CURRENT), None);
    assert_eq!(code(twelve, Edition::Third), Some(2));
    let long = doc! { "a": { "$regex": r"^\p{L}{1,255}$" } };
    assert_eq!(code(long.clone(), Edition::CURRENT), None);
    assert_eq!(code(long, Edition::Second), Some(51091));
    assert_eq!(code(doc! { "a": { "$no": 1 } }, Edition::CURRENT), Some(2));
}

#[test]
fn entries_before_format_7_still_reject_what_released_members_rejected() {
    let commands = [
        create_index(doc! { "a": "text" }, "a", doc! { "textIndexVersion": 2 }),
        create_index(doc! { "a": 1 }, "a", doc! { "default_language": "en" }),
        create_index(doc! { "a": 1 }, "a", doc! { "textIndexVersion": 3 }),
        state_machine::Command::CreateCollection {
            namespace: state_machine::Namespace::new("tenant:1", "c"),
            options: bson::RawDocumentBuf::new(),
        },
    ];
    for command in &commands {
        for (edition, count) in [(Edition::Third, 0), (Edition::Fourth, 1)] {
            let mut host = Host::new();
            host.apply_in(edition, command);
            let created = host.snapshot().catalog().collections().count();
            assert_eq!(created, count, "{edition:?}: {command:?}");
        }
    }
}

#[test]
fn an_explicit_sparse_false_is_listed_from_format_7_on() {
    for (edition, listed) in [(Edition::Third, None), (Edition::Fourth, Some(false))] {
        let mut host = Host::new();
        host.apply_in(
            edition,
            &create_index(doc! { "a": 1 }, "a", doc! { "sparse": false }),
        );
        // Omitting `sparse` requests the same index, so this changes nothing.
        host.apply_in(edition, &create_index(doc! { "a": 1 }, "a", doc! {}));
        let snapshot = host.snapshot();
        let indexes = &snapshot.collection(&places()).expect("it exists").indexes;
        assert_eq!(indexes[1].spec.get_bool("sparse").ok(), listed);
    }
}

#[test]
fn a_partial_filter_gives_the_same_keys_for_an_interrupted_client() {
    struct Killed;
    impl Requester for Killed {
        fn has_given_up(&self) -> bool {
            true
        }
    }
    let mut host = Host::new();
    let partial = doc! { "partialFilterExpression": { "b": { "$gt": 0 } } };
    host.apply(&create_index(doc! { "a": 1 }, "a", partial));
    let snapshot = host.snapshot();
    let index = &snapshot.collection(&places()).expect("it exists").indexes[1];
    let keys = interruption::during(Arc::new(Killed), || {
        interruption::note(usize::MAX);
        index.keys(&raw(doc! { "a": 1, "b": 1 }))
    });
    assert_eq!(keys.expect("it can be indexed").0.len(), 1);
}
