//! Sends every nestable construct at the greatest depth that a client can send, because a stack
//! overflow cannot be caught. Each command must get a result or a MongoDB error, and the server
//! must keep running.

use bson::{Bson, Document, doc};

use super::harness::{TestClient, TestServer};
use crate::request::COMMAND_NESTING_MAX;

type Build = fn(usize) -> Document;

fn fold(levels: usize, innermost: impl Into<Bson>, around: fn(Bson) -> Bson) -> Bson {
    (0..levels).fold(innermost.into(), |inner, _| around(inner))
}

fn find(filter: impl Into<Bson>) -> Document {
    doc! { "find": "c", "filter": filter.into() }
}

fn aggregate(pipeline: impl Into<Bson>) -> Document {
    doc! { "aggregate": "c", "pipeline": pipeline.into(), "cursor": {} }
}

fn update(modification: impl Into<Bson>) -> Document {
    doc! { "update": "c", "updates": [{ "q": { "_id": 1 }, "u": modification.into() }] }
}

fn document(levels: usize) -> Bson {
    fold(levels, 1, |inner| doc! { "a": inner }.into())
}

fn array(levels: usize) -> Bson {
    fold(levels, 1, |inner| vec![inner].into())
}

/// Each construct's name, and a function that builds a command with that nesting depth.
const NESTED: &[(&str, Build)] = &[
    ("$and", |levels| {
        find(fold(levels / 2, doc! { "a": 1 }, |inner| {
            doc! { "$and": [inner, { "b": { "$ne": 1 } }] }.into()
        }))
    }),
    ("$nor", |levels| {
        find(fold(levels / 2, doc! { "a": 1 }, |inner| {
            doc! { "$nor": [inner] }.into()
        }))
    }),
    ("$elemMatch", |levels| {
        find(fold(levels / 2, doc! { "a": 1 }, |inner| {
            doc! { "a": { "$elemMatch": inner } }.into()
        }))
    }),
    ("$not", |levels| {
        find(doc! { "a": fold(levels, doc! { "$gt": 1 }, |inner| doc! { "$not": inner }.into()) })
    }),
    ("$jsonSchema", |levels| {
        find(
            doc! { "$jsonSchema": fold(levels / 2, doc! {}, |inner| doc! { "properties": { "a": inner } }.into()) },
        )
    }),
    ("equality", |levels| find(doc! { "a": document(levels) })),
    ("$in", |levels| {
        find(doc! { "a": { "$in": [document(levels), array(levels)] } })
    }),
    ("expression", |levels| {
        find(doc! { "$expr": fold(levels, "$n", |inner| doc! { "$abs": inner }.into()) })
    }),
    ("$cond", |levels| {
        find(
            doc! { "$expr": fold(levels / 2, 1, |inner| doc! { "$cond": [true, inner, 1] }.into()) },
        )
    }),
    ("$let", |levels| {
        find(
            doc! { "$expr": fold(levels / 2, 1, |inner| doc! { "$let": { "vars": { "x": 1 }, "in": inner } }.into()) },
        )
    }),
    ("$map", |levels| {
        find(
            doc! { "$expr": fold(levels / 2, 1, |inner| doc! { "$map": { "input": [1], "in": inner } }.into()) },
        )
    }),
    ("$literal", |levels| {
        aggregate(vec![
            doc! { "$project": { "x": { "$literal": document(levels) } } },
        ])
    }),
    ("sort", |levels| {
        aggregate(vec![
            doc! { "$addFields": { "x": document(levels) } },
            doc! { "$sort": { "x": 1 } },
            doc! { "$group": { "_id": "$x" } },
        ])
    }),
    (
        "projection",
        |levels| doc! { "find": "c", "projection": document(levels) },
    ),
    ("$facet in $lookup", |levels| {
        aggregate(fold(levels / 6, Bson::Array(vec![]), |inner| {
            vec![doc! { "$lookup": { "from": "one", "pipeline": [{ "$facet": { "x": inner } }], "as": "x" } }].into()
        }))
    }),
    ("$lookup", |levels| {
        aggregate(fold(levels / 4, Bson::Array(vec![]), |inner| {
            vec![doc! { "$lookup": { "from": "one", "pipeline": inner, "as": "x" } }].into()
        }))
    }),
    ("$unionWith", |levels| {
        aggregate(fold(levels / 4, Bson::Array(vec![]), |inner| {
            vec![doc! { "$unionWith": { "coll": "c", "pipeline": inner } }].into()
        }))
    }),
    ("$set", |levels| {
        update(doc! { "$set": { "x": document(levels) } })
    }),
    ("$push", |levels| {
        update(doc! { "$push": { "y": array(levels) } })
    }),
    ("$pull", |levels| {
        update(doc! { "$pull": { "y": array(levels) } })
    }),
    ("update pipeline", |levels| {
        update(vec![
            doc! { "$set": { "z": fold(levels, "$n", |inner| vec![inner].into()) } },
        ])
    }),
    (
        "insert",
        |levels| doc! { "insert": "c", "documents": [{ "x": document(levels) }] },
    ),
    (
        "_id",
        |levels| doc! { "insert": "c", "documents": [{ "_id": document(levels) }] },
    ),
    ("replacement", |levels| update(doc! { "x": array(levels) })),
    (
        "array filter",
        |levels| doc! { "update": "c", "updates": [{ "q": {}, "u": { "$set": { "y.$[e]": 1 } }, "arrayFilters": [{ "e": document(levels) }] }] },
    ),
    (
        "validator",
        |levels| doc! { "create": format!("v{levels}"), "validator": { "a": document(levels) } },
    ),
    (
        "partial index",
        |levels| doc! { "createIndexes": "c", "indexes": [{ "key": { "q": 1 }, "name": "q", "partialFilterExpression": { "a": document(levels) } }] },
    ),
    (
        "explain",
        |levels| doc! { "explain": find(fold(levels / 2, doc! { "a": 1 }, |inner| doc! { "$or": [inner, { "b": 1 }] }.into())) },
    ),
    (
        "comment",
        |levels| doc! { "ping": 1, "comment": document(levels) },
    ),
    (
        "let",
        |levels| doc! { "find": "c", "let": { "x": document(levels) } },
    ),
];

/// Commands that are flat themselves but create deep nesting: long paths, and stages that each add
/// levels.
const LONG: &[(&str, Build)] = &[
    ("path of $set", |levels| {
        update(doc! { "$set": { "a.".repeat(levels) + "a": 1 } })
    }),
    ("path of a filter", |levels| {
        find(doc! { "a.".repeat(levels) + "a": 1 })
    }),
    (
        "path of a projection",
        |levels| doc! { "find": "c", "projection": { "a.".repeat(levels) + "a": 1 } },
    ),
    ("path of a stage", |levels| {
        aggregate(vec![
            doc! { "$addFields": { "a.".repeat(levels) + "a": 1 } },
        ])
    }),
    ("path of $unset", |levels| {
        aggregate(vec![doc! { "$unset": "a.".repeat(levels) + "a" }])
    }),
    (
        "path of an index",
        |levels| doc! { "createIndexes": "c", "indexes": [{ "key": { "a.".repeat(levels) + "a": 1 }, "name": "long" }] },
    ),
    (
        "path of a sort",
        |levels| doc! { "find": "c", "sort": { "a.".repeat(levels) + "a": 1 } },
    ),
    ("groups of a pattern", |levels| {
        find(doc! { "s": { "$regex": "(".repeat(levels) + "a" + &")".repeat(levels) } })
    }),
    ("stages", |levels| {
        aggregate(vec![doc! { "$addFields": { "n": 2 } }; levels])
    }),
    ("stages that nest", |levels| {
        aggregate(vec![doc! { "$addFields": { "n": [["$n"]] } }; levels])
    }),
    ("stages that nest deep", |levels| {
        aggregate(vec![
            doc! { "$addFields": { "n": fold(150, "$n", |inner| vec![inner].into()) } };
            levels
        ])
    }),
    ("an update's stages that nest", |levels| {
        update(vec![
            doc! { "$set": { "n": fold(150, "$n", |inner| vec![inner].into()) } };
            levels
        ])
    }),
    ("stages in stages", |levels| {
        aggregate((0..15).fold(Vec::new(), |inner: Vec<Document>, _| {
            let mut stages = vec![doc! { "$addFields": { "n": 2 } }; levels.min(990)];
            stages.push(doc! { "$lookup": { "from": "one", "pipeline": inner, "as": "x" } });
            stages
        }))
    }),
    ("$reduce", |levels| {
        aggregate(vec![doc! { "$project": { "x": {
            "$reduce": { "input": { "$range": [0, levels as i64] }, "initialValue": [], "in": ["$$value"] }
        } } }])
    }),
];

/// Resets the test documents. The collection `one` has a single document, because nested lookups
/// would otherwise take exponential time.
async fn seed_documents(client: &mut TestClient) {
    let first = doc! { "_id": 1, "a": document(97), "n": 1, "s": "a", "y": [array(96), 2] };
    let second = doc! { "_id": 2, "a": array(98), "y": [] };
    for (collection, documents) in [("c", vec![&first, &second]), ("one", vec![&first])] {
        let delete =
            doc! { "delete": collection, "deletes": [{ "q": {}, "limit": 0 }], "$db": "test" };
        client.command(&delete).await;
        let insert = doc! { "insert": collection, "documents": documents, "$db": "test" };
        assert!(!client.command(&insert).await.contains_key("writeErrors"));
    }
}

async fn run() {
    let server = TestServer::start().await;
    let mut client = server.connect().await;
    let traces = std::env::var("DEPTHS_TRACE").is_ok();
    const MOST: usize = COMMAND_NESTING_MAX;
    let nested = [
        20,
        97,
        99,
        101,
        178,
        179,
        180,
        MOST - 9,
        MOST - 4,
        MOST,
        250,
    ];
    let long = [
        10, 99, 100, 101, 199, 200, 201, 249, 251, 900, 1_000, 1_001, 20_000,
    ];
    for (kinds, depths) in [(NESTED, &nested[..]), (LONG, &long[..])] {
        for (kind, build) in kinds {
            seed_documents(&mut client).await;
            for levels in depths {
                // A stack overflow aborts without naming the case, so tracing prints each case
                // first.
                if traces {
                    eprintln!("{kind}, {levels} levels");
                }
                let mut command = build(*levels);
                command.insert("$db", "test");
                client.send_command(&command, 0).await;
                let reply = client.reply().await;
                let Some(reply) = reply else {
                    panic!("{kind}, {levels} levels: the connection was closed");
                };
                let code = reply.get_i32("code").unwrap_or(0);
                let has_failed = code != 0 || reply.contains_key("writeErrors");
                let must_work = *levels < 50 && !kind.contains("stages that nest");
                let is_right = code != 1 && !(has_failed && must_work);
                assert!(is_right, "{kind}, {levels} levels: {reply}");
            }
        }
    }
    assert!(client.is_served().await);
    server.stop().await;
}

/// Runs nested sub-pipelines, in which the stage counts or the nesting depths of values add up.
async fn run_sub_pipelines() {
    let server = TestServer::start().await;
    let mut client = server.connect().await;
    seed_documents(&mut client).await;
    let unions = |levels: usize, stage: Document, stages: usize| {
        (0..levels).fold(Vec::new(), |inner: Vec<Document>, _| {
            let union = doc! { "$unionWith": { "coll": "one", "pipeline": inner } };
            [vec![union], vec![stage.clone(); stages]].concat()
        })
    };
    let group = doc! { "$group": { "_id": "$_id" } };
    let deeper = doc! { "$set": { "a.".repeat(199) + "a": "$a" } };
    let sort = doc! { "$sort": { "a": 1 } };
    let facet = doc! { "$facet": { "a": vec![deeper.clone(); 45] } };
    for (stages, codes) in [
        (unions(2, group.clone(), 900), &[0][..]),
        // Whether this fits depends on the size of the compiler's stack frames.
        (unions(19, group, 900), &[0, 232]),
        ([unions(5, deeper, 30), vec![sort]].concat(), &[15]),
        (vec![facet; 15], &[15]),
    ] {
        let mut command = aggregate(stages);
        command.insert("$db", "test");
        let reply = client.command(&command).await;
        let code = reply.get_i32("code").unwrap_or(0);
        assert!(codes.contains(&code), "{reply}");
    }
    server.stop().await;
}

fn on_server_stack(test: impl Future<Output = ()> + Send + 'static) {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .thread_stack_size(state_machine::limits::STACK_BYTES)
        .enable_all()
        .build()
        .expect("a runtime");
    let running = runtime.spawn(test);
    runtime.block_on(running).expect("all were answered");
}

#[test]
#[ignore = "slow; .ci/run runs it"]
fn nested_constructs_get_a_result_or_an_error_at_any_depth() {
    on_server_stack(run());
}

#[test]
fn nested_sub_pipelines_cannot_overflow_the_stack() {
    on_server_stack(run_sub_pipelines());
}
