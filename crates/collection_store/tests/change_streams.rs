//! Change streams: events, resuming, waiting and lost history.

use std::time::Duration;

use collection_store::{
    ChangeEvent, ChangeKind, ChangeStream, CollectionOptions, Database, Document, Error, Options,
    Result, ResumeToken, doc,
};

use crate::{TEST_TIMEOUT, open};

fn next(stream: &mut ChangeStream<Document>) -> Result<ChangeEvent<Document>> {
    Ok(stream.next_timeout(TEST_TIMEOUT)?.expect("an event"))
}

#[test]
fn events_describe_each_change_until_the_collection_is_dropped() -> Result<()> {
    let (_directory, database) = open();
    let items = database.collection::<Document>("items");
    items.create(CollectionOptions::new().change_images())?;
    let mut stream = items.watch().images().run()?;
    items.insert_one(&doc! { "_id": 1, "n": 1 })?;
    database.collection("other").insert_one(&doc! {})?;
    items.update_one(doc! {}, doc! { "$set": { "n": 2 } })?;
    items.delete_one(doc! {})?;
    items.drop()?;

    let inserted = next(&mut stream)?;
    assert_eq!(inserted.full_document, Some(doc! { "_id": 1, "n": 1 }));
    let updated = next(&mut stream)?;
    assert_eq!(updated.before_change, inserted.full_document);
    assert_eq!(updated.full_document, Some(doc! { "_id": 1, "n": 2 }));
    let description = updated.update_description.expect("an update");
    assert_eq!(description.updated_fields, doc! { "n": 2 });
    let kinds = stream.map(|event| Ok(event?.kind));
    let expected = [ChangeKind::Delete, ChangeKind::Drop, ChangeKind::Invalidate];
    assert_eq!(kinds.collect::<Result<Vec<_>>>()?, expected);
    Ok(())
}

#[test]
fn a_stored_token_resumes_after_a_reopen() -> Result<()> {
    let (directory, database) = open();
    let items = database.collection::<Document>("items");
    let mut stream = items.watch().run()?;
    let start = stream.resume_token();
    items.insert_many((0..3).map(|id| doc! { "_id": id }))?;
    let token = next(&mut stream)?.token;
    assert_eq!(stream.resume_token(), token);
    let tokens = database.collection::<ResumeToken>("tokens");
    tokens.insert_one(&token)?;
    database.close()?;

    let database = Database::open(directory.path())?;
    let token = database.collection("tokens").find_one(doc! {})?;
    let items = database.collection::<Document>("items");
    for (token, id) in [(start, 0), (token.expect("stored"), 1)] {
        let mut stream = items.watch().resume_after(token).run()?;
        assert_eq!(next(&mut stream)?.document_id(), Some(&id.into()));
    }
    Ok(())
}

#[test]
fn a_waiting_stream_wakes_for_a_match_and_for_close() -> Result<()> {
    let (_directory, database) = open();
    let only_large = doc! { "fullDocument.n": { "$gt": 1 } };
    let mut stream = database.watch().filter(only_large).run()?;
    assert!(stream.next_timeout(Duration::from_millis(20))?.is_none());
    let (sender, receiver) = std::sync::mpsc::channel();
    let watcher = std::thread::spawn(move || stream.for_each(|it| drop(sender.send(it))));
    let items = database.collection::<Document>("items");
    items.insert_many([doc! { "_id": 1, "n": 1 }, doc! { "_id": 2, "n": 2 }])?;
    let event = receiver.recv_timeout(TEST_TIMEOUT).expect("woken")?;
    assert_eq!(event.document_id(), Some(&2.into()));
    assert_eq!(event.collection(), Some("items"));
    database.close()?;
    let end = receiver.recv_timeout(TEST_TIMEOUT).expect("woken");
    assert!(matches!(end, Err(Error::Closed)), "{end:?}");
    watcher.join().expect("the iterator ends after an error");
    Ok(())
}

#[test]
fn a_token_older_than_the_history_is_an_error() -> Result<()> {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let open = || Database::open_with(directory.path(), Options::new().change_history_bytes(0));
    let database = open()?;
    let items = database.collection::<Document>("items");
    let token = items.watch().run()?.resume_token();
    for _ in 0..20 {
        let random = |_| collection_store::bson::Uuid::new().to_string();
        items.insert_one(&doc! { "text": (0..2_000).map(random).collect::<String>() })?;
    }
    database.close()?;
    let watch = open()?.watch().resume_after(token);
    let lost = watch.run().and_then(|mut stream| next(&mut stream));
    assert!(matches!(lost, Err(Error::HistoryLost)), "{:?}", lost.err());
    Ok(())
}
