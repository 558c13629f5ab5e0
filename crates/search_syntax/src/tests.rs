//! Edge cases of options. The tests of text and vector search cover their ordinary use.

use bson::rawdoc;

use super::*;

#[test]
fn a_repeated_option_has_its_first_value() {
    let document = rawdoc! { "a": true, "a": false };
    let value = Setting::root("test", &document).options(|it| it.boolean("a", false));
    assert!(value.expect("valid options"));
}

#[test]
fn stored_source_accepts_any_string_as_a_path() {
    let document = rawdoc! { "_id": 1, "a": 2, "b": 3 };
    for option in [
        rawdoc! { "include": "a" },
        rawdoc! { "include": ["a", "", "b.".repeat(50_000)] },
        rawdoc! { "exclude": ["_id", "b", "a.".repeat(50_000)] },
    ] {
        let stored = StoredSource::parse(&Setting::root("test", &option));
        let stored = stored.expect("a valid option").expect("a projection");
        assert_eq!(stored.project(&document), rawdoc! { "_id": 1, "a": 2 });
    }
}
