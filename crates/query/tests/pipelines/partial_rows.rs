//! Rows that lack some of their document's fields on the way through a pipeline.

use bson::{Bson, Document, bson, doc};

use super::{database, measure};
use crate::support::{pipeline, raw, rows};

#[test]
fn nested_arrays_keep_their_own_large_fields_before_a_limited_sort() {
    let (outer, inner) = (
        |id: usize| id.to_string().repeat(5_000 + id),
        "y".repeat(5_000),
    );
    let document =
        |id| doc! { "_id": id as i32, "pad": outer(id), "a": [{ "p": &inner, "b": [2, 1, 3] }] };
    let database = database(&doc! {}, (0..4).map(document));
    let stages = [
        doc! { "$unwind": "$a" },
        doc! { "$unwind": "$a.b" },
        doc! { "$sort": { "a.b": 1 } },
        doc! { "$limit": 4 },
    ];
    let expected = |id| doc! { "_id": id as i32, "pad": outer(id), "a": { "p": &inner, "b": 1 } };
    assert!(measure(&database, pipeline(&stages)).0 == Vec::from_iter((0..4).map(expected)));
}

#[test]
fn an_index_on_a_dotted_path_does_not_hide_a_parent_that_is_no_document() {
    let mut database = database(&doc! {}, [doc! { "k": 1, "a": 5 }]);
    let index = doc! { "key": { "k": 1, "a.c": 1 }, "name": "covering" };
    database.create_index(raw(&index)).unwrap();
    let run = |later: &[Document]| {
        let stages = [&[doc! { "$match": { "k": { "$gte": 0 } } }], later].concat();
        measure(&database, pipeline(&stages)).0
    };
    let typed = doc! { "$project": { "_id": 0, "t": { "$type": "$a" }, "c": "$a.c" } };
    assert_eq!(run(&[typed]), [doc! { "t": "int" }]);
    let unwound = [
        doc! { "$unwind": "$a" },
        doc! { "$group": { "_id": "$a.c" } },
    ];
    assert_eq!(run(&unwound), [doc! { "_id": null }]);
}

#[test]
fn planning_and_batches_take_memory_in_proportion_to_the_request() {
    let text = |id| "x".repeat(if id == 7 { 200_000 } else { 1 });
    let database = database(
        &doc! {},
        (0..300).map(|id| doc! { "_id": id, "s": text(id) }),
    );
    let sources = Vec::from_iter((0..2_000).map(|it| Bson::from(format!("$f{it}"))));
    let merged = doc! { "$replaceWith": { "$mergeObjects": sources } };
    let repeated = bson!({ "$strLenBytes": { "$concat": vec!["$s"; 2_000] } });
    for (stages, is_valid) in [
        (
            vec![merged, doc! { "$project": { "n".repeat(100_000): 1 } }],
            true,
        ),
        (vec![doc! { "$group": { "_id": repeated } }], false),
    ] {
        let snapshot = database.reader().snapshot();
        let run = || {
            assert_eq!(
                rows(query::aggregate(&snapshot, pipeline(&stages))).is_ok(),
                is_valid
            )
        };
        let bytes = allocation_counter::measure(run).bytes_max;
        assert!(bytes < 20 << 20, "{bytes}");
    }
}

#[test]
fn a_join_finds_numbers_of_any_type_through_a_unique_index() {
    let key =
        |id: i32| [bson!(id), bson!(i64::from(id)), bson!(f64::from(id))][id as usize % 3].clone();
    let mut database = database(&doc! {}, (0..90).map(|id| doc! { "_id": id, "a": key(id) }));
    let index = doc! { "key": { "a": 1 }, "name": "a", "unique": true };
    database.create_index(raw(&index)).unwrap();
    let stages = [
        doc! { "$lookup": { "from": "things", "localField": "_id", "foreignField": "a", "as": "j" } },
        doc! { "$unwind": "$j" },
        doc! { "$replaceWith": "$j" },
    ];
    let expected = Vec::from_iter((0..90).map(|id| doc! { "_id": id, "a": key(id) }));
    assert_eq!(measure(&database, pipeline(&stages)).0, expected);
}

#[test]
fn a_filter_after_unwind_saves_copies_of_a_field_that_a_later_stage_reads() {
    let document = doc! { "pad": "x".repeat(100_000), "a": Vec::from_iter(0..1_000) };
    let database = database(&doc! {}, [document]);
    let filtered = [doc! { "$unwind": "$a" }, doc! { "$match": { "a": 5 } }];
    let reading = [
        &filtered[..],
        &[doc! { "$set": { "n": { "$strLenBytes": "$pad" } } }],
    ]
    .concat();
    for stages in [reading, vec![doc! { "$facet": { "f": filtered.to_vec() } }]] {
        let run = || assert_eq!(measure(&database, pipeline(&stages)).0.len(), 1);
        let bytes = allocation_counter::measure(run).bytes_total;
        assert!(bytes < 5 << 20, "{bytes} for {stages:?}");
    }
}

#[test]
fn a_filter_does_not_see_the_values_that_a_view_redacts() {
    let mut database = database(&doc! {}, [doc! { "hr": { "secret": true, "salary": 5 } }]);
    let redact = doc! { "$redact": { "$cond": ["$secret", "$$PRUNE", "$$DESCEND"] } };
    super::create(
        &mut database,
        "public",
        &doc! { "viewOn": "things", "pipeline": [redact] },
    );
    let index = doc! { "key": { "hr.salary": 1 }, "name": "salary" };
    database.create_index(raw(&index)).unwrap();
    for salary in [4, 5] {
        let mut request = super::from_client(&[doc! { "$match": { "hr.salary": salary } }]);
        request.namespace = state_machine::Namespace::new("test", "public");
        let (found, work) = measure(&database, request);
        assert_eq!((found.len(), work.keys, work.documents), (0, 0, 1));
    }
}
