use bson::{Bson, Document, bson, doc};
use state_machine::Namespace;

use crate::Supported;

/// Converts and validates, as restore and migration do. Also returns what is unsupported.
fn supported(options: Document, indexes: &[Document]) -> (Supported, Vec<String>) {
    let (namespace, mut unsupported) = (Namespace::new("d", "c"), Vec::new());
    let part = Supported::part_of(&namespace, options, indexes, &[], &mut unsupported);
    (part.expect("the collection can be created"), unsupported)
}

fn unique_index(extra: Document) -> Document {
    let mut index = doc! { "v": 2, "key": { "a": 1 }, "name": "k", "ns": "d.c", "unique": true };
    index.extend(extra);
    index
}

#[test]
fn a_unique_index_survives_each_conversion_with_one_notice() {
    let values = [
        bson!(0),
        bson!(true),
        bson!(""),
        bson!("-1"),
        bson!("DESC"),
        bson!(f64::NAN),
        Bson::Null,
    ];
    let keys = values.map(|value| doc! { "key": { "a": value } });
    let options = [
        doc! { "safe": null },
        doc! { "w": 1 },
        doc! { "weights": { "a": 1 } },
        doc! { "v": 0 },
        doc! { "v": 1 },
        doc! { "v": 4 },
        doc! { "dropDups": true },
        doc! { "unique": "false" },
        doc! { "background": null },
        doc! { "expireAfterSeconds": "60" },
        doc! { "storageEngine": { "mmapv1": {} } },
    ];
    for extra in keys.into_iter().chain(options) {
        let (part, unsupported) = supported(doc! {}, &[unique_index(extra.clone())]);
        let plain = doc! { "key": { "a": 1 }, "name": "k", "unique": true };
        assert_eq!(part.indexes, [plain], "{extra}");
        assert_eq!((part.notices.len(), unsupported.len()), (1, 0), "{extra}");
    }
}

#[test]
fn current_definitions_have_no_notice() {
    let options = doc! { "capped": 1, "size": 4096, "autoIndexId": true };
    let (part, _) = supported(options, &[unique_index(doc! { "unique": 1.0 })]);
    assert_eq!(part.options, doc! { "capped": true, "size": 4096 });
    assert_eq!(part.indexes[0].get("unique"), Some(&Bson::Boolean(true)));
    assert_eq!(part.notices, [""; 0]);
}

#[test]
fn the_servers_own_index_option_is_kept() {
    let index = doc! { "key": { "m.a": 1 }, "name": "k", "perSeries": true };
    assert_eq!(super::convert_index(&index).current, Some(index));
}

#[test]
fn an_invalid_lifetime_deletes_nothing() {
    for seconds in [
        -1.0,
        f64::NAN,
        2_147_483_648.0,
        9_999_999_999.0,
        f64::INFINITY,
    ] {
        let index = unique_index(doc! { "expireAfterSeconds": seconds });
        let (part, _) = supported(doc! {}, &[index]);
        assert!(!part.indexes[0].contains_key("expireAfterSeconds"));
        assert_eq!(part.notices.len(), 1, "{seconds}");
    }
    let longest = unique_index(doc! { "expireAfterSeconds": i32::MAX });
    assert!(supported(doc! {}, &[longest]).0.indexes[0].contains_key("expireAfterSeconds"));
    let compound = unique_index(doc! { "key": { "a": 1, "b": 1 }, "expireAfterSeconds": 1 });
    let (part, _) = supported(doc! {}, &[compound]);
    assert!(!part.indexes[0].contains_key("expireAfterSeconds"));
}

#[test]
fn an_index_without_an_equivalent_is_omitted_only_if_it_is_not_unique() {
    let haystack = |is_unique: bool| {
        let key = doc! { "p": "geoHaystack", "a": 1 };
        let index = unique_index(doc! { "key": key, "bucketSize": 1, "unique": is_unique });
        supported(doc! {}, &[index])
    };
    let (part, unsupported) = haystack(false);
    assert!(part.indexes.is_empty() && unsupported.is_empty());
    assert!(part.notices[0].starts_with("the index k is omitted"));
    assert!(haystack(true).1[0].starts_with("the unique index k: "));
}

#[test]
fn only_the_index_that_create_makes_is_left_out_silently() {
    let id = doc! { "_id": 1 };
    for (extra, expected) in [
        (doc! { "name": "_id_", "key": &id }, (0, 0)),
        (doc! { "clustered": true, "key": &id }, (0, 0)),
        (doc! { "clustered": false }, (1, 0)),
        (doc! { "clustered": 0 }, (1, 0)),
        (doc! { "clustered": true }, (0, 1)),
        (doc! { "name": "_id_" }, (0, 1)),
        (doc! { "name": "_id_", "key": { "_id": 1, "a": 1 } }, (0, 1)),
    ] {
        let (part, unsupported) = supported(doc! {}, &[unique_index(extra.clone())]);
        assert_eq!((part.indexes.len(), unsupported.len()), expected, "{extra}");
    }
}

#[test]
fn indexes_that_become_equal_are_created_once() {
    let old = unique_index(doc! { "key": { "a": true }, "name": "old" });
    let (part, unsupported) = supported(doc! {}, &[old, unique_index(doc! {})]);
    assert_eq!((part.indexes.len(), unsupported.len()), (1, 0));
    assert_eq!(
        part.notices[1],
        "the index k is omitted: it is the same as the index old"
    );
}

#[test]
fn obsolete_collection_options_are_removed_and_unknown_ones_are_reported() {
    let options = doc! {
        "create": "c", "flags": 1, "usePowerOf2Sizes": true, "autoIndexId": false, "size": 9,
        "storageEngine": { "documentDB": {} }, "validationLevel": "", "future": 1,
    };
    let (part, unsupported) = supported(options, &[]);
    assert_eq!((part.options, part.notices.len()), (doc! {}, 6));
    assert_eq!(unsupported, ["the option future"]);
}
