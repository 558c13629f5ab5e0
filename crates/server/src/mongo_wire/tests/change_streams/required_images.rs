//! A missing pre-image or post-image that a change stream requires fails the stream only if the
//! stream's filter may select the event.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_events_that_the_filter_may_select_need_their_images() {
    let server = TestServer::start().await;
    let mut client = server.connect().await;
    let update = doc! { "q": {}, "u": { "$set": { "x": 1 } } };
    for command in [
        doc! { "create": "a", "changeStreamPreAndPostImages": { "enabled": true } },
        doc! { "insert": "a", "documents": [{ "_id": 1 }] },
        doc! { "insert": "b", "documents": [{ "_id": 2 }] },
    ] {
        run(&mut client, command).await;
    }
    let start = open(&mut client, watch(1, doc! {}, 10)).await.token;
    for command in [
        doc! { "update": "b", "updates": [&update] },
        doc! { "update": "a", "updates": [&update] },
        doc! { "delete": "b", "deletes": [{ "q": {}, "limit": 1 }] },
    ] {
        run(&mut client, command).await;
    }
    let only = |filter: Document| vec![doc! { "$match": filter }];
    let then_a = |stage: Document| vec![stage, doc! { "$match": { "ns.coll": "a" } }];
    let (in_a, after) = (doc! { "ns.coll": "a" }, doc! { "fullDocument.x": 1 });
    let both = doc! { "ns.coll": "a", "fullDocument.x": 1 };
    let both_by_expression = doc! { "$expr": { "$and": [
        { "$eq": ["$fullDocument.x", 1] }, { "$eq": ["$ns.coll", "a"] },
    ] } };
    let neither = doc! { "$nor": [{ "ns.coll": "b" }, { "fullDocument.x": 7 }] };
    // The expected event count or error code, first with a required post-image and then with a
    // required pre-image. The values are MongoDB 8.0's.
    for (stages, expected) in [
        (only(in_a.clone()), [Ok(1), Ok(1)]),
        (only(doc! { "documentKey._id": 1 }), [Ok(1), Ok(1)]),
        (only(both.clone()), [Ok(1), Ok(0)]),
        (only(both_by_expression), [Ok(1), Ok(0)]),
        (
            only(doc! { "$or": [both, { "ns.coll": "q" }] }),
            [Ok(1), Ok(0)],
        ),
        (only(neither), [Ok(1), Ok(1)]),
        (
            only(doc! { "$or": [in_a, { "fullDocument.x": 7 }] }),
            [Err(47), Ok(1)],
        ),
        (only(doc! { "fullDocument.x": 7 }), [Err(47), Ok(0)]),
        (
            only(doc! { "fullDocumentBeforeChange.x": 7 }),
            [Ok(0), Err(47)],
        ),
        (then_a(doc! { "$match": after }), [Ok(1), Ok(0)]),
        (then_a(doc! { "$set": { "q": 1 } }), [Ok(1), Ok(1)]),
        (then_a(doc! { "$project": { "ns": 1 } }), [Ok(1), Ok(1)]),
        (vec![doc! { "$project": { "ns": 1 } }], [Err(47), Err(47)]),
    ] {
        let images = ["fullDocument", "fullDocumentBeforeChange"];
        for (image, expected) in images.into_iter().zip(expected) {
            let mut command = watch(1, doc! { image: "required", "resumeAfter": &start }, 10);
            let pipeline = command.get_array_mut("pipeline").expect("stages");
            pipeline.extend(stages.iter().map(Bson::from));
            let reply = client.command(&command).await;
            let found = match reply.get_i32("code") {
                Ok(code) => Err(code),
                Err(_) => Ok(Batch::of(&reply).events.len()),
            };
            assert_eq!(found, expected, "{image} {stages:?}");
        }
    }
}
