//! The cost of applying a log entry grows at most linearly with the data that it touches. Every
//! update operator and every kind of index is run on a document of one size and of ten times that
//! size. Steps, allocated bytes and the size of the change history are measured from planning down
//! to the storage engine. This test is a separate executable because it replaces the allocator.

#[path = "growth/limits.rs"]
mod limits;
#[path = "growth/pipelines.rs"]
mod pipelines;
mod support;

use bson::{Bson, Document, doc};
use state_machine::{Command, Reply};
use writes::{InsertRequest, StatementOutcome, UpdateStatement, WriteOptions, WritePlanner};

use support::{Database, namespace, raw};

/// One update of one document.
struct Case {
    /// Key pattern and options of an index.
    index: Option<(Document, Document)>,
    /// Options of the collection.
    options: Document,
    before: Document,
    filter: Document,
    update: Bson,
    array_filters: Vec<Document>,
    upsert: bool,
}

type Make = fn(i32) -> Case;

fn update(before: Document, update: Document) -> Case {
    Case {
        index: None,
        options: doc! {},
        before,
        filter: doc! {},
        update: update.into(),
        array_filters: Vec::new(),
        upsert: false,
    }
}

/// A case that pushes one element onto an indexed array of `size` elements.
fn indexed(key: Document, options: Document, member: fn(i32) -> Bson, size: i32) -> Case {
    let pushed = doc! { "$push": { "a": member(size) } };
    Case {
        index: Some((key, options)),
        ..update(doc! { "k": 1, "a": array(size, member) }, pushed)
    }
}

fn array(size: i32, member: fn(i32) -> Bson) -> Vec<Bson> {
    (0..size).map(member).collect()
}

/// Maps consecutive indexes to numbers in a scrambled order.
fn number(index: i32) -> Bson {
    Bson::Int64(i64::from(index) * 7_919 % 1_000_003)
}

fn embedded(index: i32) -> Bson {
    doc! { "x": number(index), "n": index }.into()
}

fn word(index: i32) -> Bson {
    Bson::String(format!("word{index}x"))
}

fn fields(size: i32, value: impl Fn(i32) -> Bson) -> Document {
    let name = |index: i32| format!("f{:06}", i64::from(index) * 7_919 % 1_000_003);
    (0..size).map(|index| (name(index), value(index))).collect()
}

/// A case that applies the update `operator` to each of `size` fields.
fn on_fields(operator: &str, argument: impl Into<Bson>, size: i32) -> Case {
    let argument = argument.into();
    let changes = fields(size, |_| argument.clone());
    update(fields(size, Bson::Int32), doc! { operator: changes })
}

/// Replaces the value of a field whose name grows with `size`.
fn below_long_name(size: i32, before: impl Into<Bson>, after: impl Into<Bson>) -> Case {
    let name = "n".repeat(size as usize * 5);
    update(
        doc! { &name: before.into() },
        doc! { "$set": { &name: after.into() } },
    )
}

const CASES: &[(&str, Make)] = &[
    ("fields changed below a long name", |size| {
        below_long_name(size, fields(size, number), fields(size, word))
    }),
    ("fields removed below a long name", |size| {
        below_long_name(size, fields(size, number), doc! {})
    }),
    ("members changed below a long name", |size| {
        below_long_name(size, array(size, number), array(size, word))
    }),
    ("fields removed from members below a long name", |size| {
        below_long_name(size, array(size, embedded), array(size, |_| doc! {}.into()))
    }),
    ("arrays truncated below a long name", |size| {
        below_long_name(
            size,
            fields(size, |_| vec![1, 2].into()),
            fields(size, |_| vec![1].into()),
        )
    }),
    ("$set of a map with different keys", |size| {
        let other: Document = (0..size)
            .map(|key| (key.to_string(), number(key)))
            .collect();
        update(
            doc! { "m": fields(size, number) },
            doc! { "$set": { "m": other } },
        )
    }),
    ("array padding", |size| {
        update(
            doc! { "a": [] },
            doc! { "$set": { format!("a.{size}"): 1 } },
        )
    }),
    ("pre-images", |size| Case {
        options: doc! { "changeStreamPreAndPostImages": { "enabled": true } },
        ..on_fields("$inc", 1, size)
    }),
    ("validator", |size| Case {
        options: doc! { "validator": { "$jsonSchema": {
            "properties": fields(size, |_| doc! { "bsonType": "int" }.into()),
        } } },
        ..on_fields("$inc", 1, size)
    }),
    ("$addToSet", |size| {
        let values: Vec<Bson> = (0..size / 2)
            .map(|index| number(index + size - size / 4))
            .collect();
        update(
            doc! { "a": array(size, number) },
            doc! { "$addToSet": { "a": { "$each": values } } },
        )
    }),
    ("$bit", |size| on_fields("$bit", doc! { "or": 1 }, size)),
    ("$currentDate", |size| on_fields("$currentDate", true, size)),
    ("$inc", |size| on_fields("$inc", 1, size)),
    ("$max", |size| on_fields("$max", 5, size)),
    ("$min", |size| on_fields("$min", 5, size)),
    ("$mul", |size| on_fields("$mul", 2, size)),
    ("$pop", |size| {
        update(
            doc! { "a": array(size, number) },
            doc! { "$pop": { "a": -1 } },
        )
    }),
    ("$pull a value", |size| {
        update(
            doc! { "a": array(size, number) },
            doc! { "$pull": { "a": number(3) } },
        )
    }),
    ("$pull $in", |size| {
        update(
            doc! { "a": array(size, number) },
            doc! { "$pull": { "a": { "$in": array(size / 2, number) } } },
        )
    }),
    ("$pull of documents", |size| {
        update(
            doc! { "a": array(size, embedded) },
            doc! { "$pull": { "a": { "n": { "$gt": size / 2 } } } },
        )
    }),
    ("$pullAll", |size| {
        update(
            doc! { "a": array(size, number) },
            doc! { "$pullAll": { "a": array(size / 2, number) } },
        )
    }),
    ("$push $each $sort $slice", |size| {
        let each =
            doc! { "$each": array(size, number), "$position": 3, "$sort": -1, "$slice": -size };
        update(
            doc! { "a": array(size, number) },
            doc! { "$push": { "a": each } },
        )
    }),
    ("$push $sort by fields", |size| {
        let each = doc! { "$each": [embedded(0)], "$sort": { "x": 1, "n": -1 } };
        update(
            doc! { "a": array(size, embedded) },
            doc! { "$push": { "a": each } },
        )
    }),
    ("$rename", |size| {
        let renamed =
            (0..size).map(|index| (format!("g{index}"), Bson::String(format!("h.{index}x"))));
        let before = (0..size).map(|index| (format!("g{index}"), Bson::Int32(index)));
        update(
            before.collect(),
            doc! { "$rename": renamed.collect::<Document>() },
        )
    }),
    ("$rename within a document", |size| {
        let renamed =
            (0..size).map(|index| (format!("d.g{index}"), Bson::String(format!("d.h{index}"))));
        let before = (0..size).map(|index| (format!("g{index}"), Bson::Int32(index)));
        update(
            doc! { "d": before.collect::<Document>() },
            doc! { "$rename": renamed.collect::<Document>() },
        )
    }),
    ("$set of new fields", |size| {
        update(doc! { "k": 1 }, doc! { "$set": fields(size, Bson::Int32) })
    }),
    ("$set of fields", |size| on_fields("$set", "x", size)),
    ("$set of members", |size| {
        let members = (0..size).map(|index| (format!("a.{index}"), Bson::Int32(1)));
        update(
            doc! { "a": array(size / 2, number) },
            doc! { "$set": members.collect::<Document>() },
        )
    }),
    ("$setOnInsert", |size| {
        let set = fields(size, Bson::Int32);
        Case {
            upsert: true,
            filter: doc! { "_id": 7 },
            ..update(doc! {}, doc! { "$setOnInsert": set })
        }
    }),
    ("$unset", |size| on_fields("$unset", 1, size)),
    ("upsert of equalities", |size| Case {
        upsert: true,
        filter: fields(size, number),
        ..update(doc! {}, doc! { "$set": { "k": 1 } })
    }),
    ("replacement", |size| {
        update(fields(size, number), fields(size, Bson::Int32))
    }),
    ("a.$", |size| Case {
        filter: doc! { "a.n": size - 1 },
        ..update(
            doc! { "a": array(size, embedded) },
            doc! { "$set": { "a.$.n": 0 } },
        )
    }),
    ("a.$ of $all", |size| Case {
        filter: doc! { "a": { "$all": [number(1), number(size - 1)] } },
        ..update(
            doc! { "a": array(size, number) },
            doc! { "$set": { "a.$": 0 } },
        )
    }),
    ("a.$[]", |size| {
        update(
            doc! { "a": array(size, embedded) },
            doc! { "$inc": { "a.$[].n": 1 } },
        )
    }),
    ("a.$[x]", |size| Case {
        array_filters: vec![doc! { "x": { "$in": array(size / 2, number) } }],
        ..update(
            doc! { "a": array(size, number) },
            doc! { "$set": { "a.$[x]": 0 } },
        )
    }),
    ("a.$[x] and a.$[y]", |size| Case {
        array_filters: vec![
            doc! { "x.n": { "$gt": 5 } },
            doc! { "y.n": { "$lt": size - 5 } },
        ],
        ..update(
            doc! { "a": array(size, embedded) },
            doc! { "$set": { "a.$[x].p": 0, "a.$[y].q": 0 } },
        )
    }),
    ("a.$[x] with many fields", |size| Case {
        array_filters: vec![doc! { "x.n": 1 }, doc! { "y.n": 1 }],
        ..update(
            doc! { "a": array(3, embedded) },
            doc! { "$set": {
                "a.$[x].p": 1,
            }, "$inc": (0..size).map(|index| (format!("a.$[{}].f{index}", if index % 2 == 0 { "x" } else { "y" }), Bson::Int32(1)))
                .collect::<Document>() },
        )
    }),
    ("pipeline: $set", |size| {
        let stage = doc! { "$set": fields(size, Bson::Int32) };
        Case {
            update: vec![stage].into(),
            ..update(fields(size, number), doc! {})
        }
    }),
    ("pipeline: $unset", |size| {
        let names: Vec<Bson> = fields(size / 2, number)
            .keys()
            .map(|name| Bson::from(name.as_str()))
            .collect();
        Case {
            update: vec![doc! { "$unset": names }].into(),
            ..update(fields(size, number), doc! {})
        }
    }),
    ("pipeline: $project", |size| {
        let stage = doc! { "$project": fields(size / 2, |_| Bson::Int32(0)) };
        Case {
            update: vec![stage].into(),
            ..update(fields(size, number), doc! {})
        }
    }),
    ("pipeline: $replaceWith", |size| {
        let stage = doc! { "$replaceWith": { "$mergeObjects": ["$$ROOT", { "$literal": fields(size, Bson::Int32) }] } };
        Case {
            update: vec![stage].into(),
            ..update(fields(size, number), doc! {})
        }
    }),
    ("index", |size| {
        indexed(doc! { "a": 1 }, doc! {}, number, size)
    }),
    ("descending compound index", |size| {
        indexed(
            doc! { "k": 1, "a.x": -1, "a.n": 1 },
            doc! {},
            embedded,
            size,
        )
    }),
    ("unique index", |size| {
        indexed(doc! { "a": 1 }, doc! { "unique": true }, number, size)
    }),
    ("sparse index", |size| {
        indexed(doc! { "a.x": 1 }, doc! { "sparse": true }, embedded, size)
    }),
    ("partial index", |size| {
        indexed(
            doc! { "a": 1 },
            doc! { "partialFilterExpression": { "k": 1 } },
            number,
            size,
        )
    }),
    ("index with a collation", |size| {
        indexed(
            doc! { "a": 1 },
            doc! { "collation": { "locale": "en", "strength": 2 } },
            word,
            size,
        )
    }),
    ("index on a position", |size| {
        indexed(doc! { "a.1": 1 }, doc! {}, number, size)
    }),
    ("hashed index", |size| Case {
        index: Some((doc! { "d": "hashed" }, doc! {})),
        ..update(
            doc! { "d": fields(size, number) },
            doc! { "$set": { "d.new": 1 } },
        )
    }),
    ("wildcard index", |size| {
        indexed(doc! { "$**": 1 }, doc! {}, embedded, size)
    }),
    ("wildcard index of fields", |size| Case {
        index: Some((doc! { "$**": 1 }, doc! {})),
        ..update(
            doc! { "d": fields(size, number) },
            doc! { "$set": { "d.new": 1 } },
        )
    }),
    ("text index", |size| {
        indexed(doc! { "a": "text" }, doc! {}, word, size)
    }),
];

/// Creates the case's collection and index, and inserts its document unless the case is an upsert.
fn prepare(case: &Case) -> Database {
    let mut database = Database::new();
    let created = database.apply(Command::CreateCollection {
        namespace: namespace(),
        options: raw(&case.options),
    });
    assert!(matches!(created, Reply::Catalog(_)), "{created:?}");
    if let Some((key, options)) = &case.index {
        let mut spec = doc! { "key": key, "name": "i" };
        spec.extend(options.clone());
        database.create_index(raw(&spec)).expect("a valid index");
    }
    if !case.upsert {
        let documents = vec![raw(&case.before)];
        let insert =
            WritePlanner::insert(WriteOptions::new(namespace()), InsertRequest { documents });
        let outcome = database.write(insert).expect("a valid document");
        assert!(
            matches!(outcome.statements[..], [StatementOutcome::Inserted]),
            "{outcome:?}"
        );
    }
    database
}

fn execute(case: &Case, database: &mut Database) -> StatementOutcome {
    let statement = UpdateStatement {
        filter: raw(&case.filter),
        update: bson::RawBson::try_from(case.update.clone()).expect("valid names"),
        array_filters: case.array_filters.iter().map(raw).collect(),
        multi: false,
        upsert: case.upsert,
        hint: None,
        sort: None,
        collation: None,
    };
    let planner = WritePlanner::update(WriteOptions::new(namespace()), vec![statement]);
    let mut outcome = database.write(planner).expect("a valid update");
    outcome.statements.remove(0)
}

fn run(case: &Case, database: &mut Database) {
    let outcome = execute(case, database);
    let StatementOutcome::Updated {
        matched,
        modified,
        upserted,
    } = &outcome
    else {
        panic!("{outcome:?}");
    };
    assert!(
        upserted.is_some() || (*matched, *modified) == (1, 1),
        "{outcome:?}"
    );
}

/// The allowed ratio is above ten, because sorting adds a logarithmic factor and buffers grow by
/// doubling.
#[test]
fn ten_times_the_size_is_about_ten_times_the_work() {
    const RATIO_MAX: u64 = 16;
    let mut steep = Vec::new();
    for (name, make) in CASES {
        let [small, large] = [500, 5_000].map(|size| {
            let case = make(size);
            let mut database = prepare(&case);
            let before = document::steps::taken().expect("tests count steps");
            let allocated = allocation_counter::measure(|| run(&case, &mut database));
            let steps = document::steps::taken().expect("tests count steps") - before;
            let history = *database.history_bytes.last().expect("an entry was applied");
            assert!(history > 0, "{name} recorded no change");
            [
                ("steps", steps),
                ("allocated bytes", allocated.bytes_total),
                ("peak bytes", allocated.bytes_max),
                ("history bytes", history as u64),
            ]
        });
        for ((measure, small), (_, large)) in small.into_iter().zip(large) {
            if large > small * RATIO_MAX {
                steep.push((name, measure, small, large));
            }
        }
    }
    assert!(steep.is_empty(), "{steep:?}");
}

/// Prints the time that each case takes at both sizes. Run it with
/// `cargo test -p query --test growth -- --ignored --nocapture`.
#[test]
#[ignore = "prints how long each takes; proves nothing"]
#[allow(clippy::disallowed_methods, reason = "applies nothing: it measures")]
fn print_elapsed_times() {
    let size = 2_000;
    println!("{:<30} {:>10} {:>10}", "one update", size, size * 10);
    for (name, make) in CASES {
        let took = [size, size * 10].map(|size| {
            let case = make(size);
            let mut database = prepare(&case);
            let start = std::time::Instant::now();
            run(&case, &mut database);
            start.elapsed().as_secs_f64()
        });
        println!("{name:<30} {:>10.3} {:>10.3}", took[0], took[1]);
    }
}
