//! Capped collections and tailable cursors.

use std::time::Duration;

use collection_store::{CollectionOptions, Document, Error, Result, doc};

use crate::{TEST_TIMEOUT, ids, open};

#[test]
fn a_capped_collection_evicts_and_can_be_tailed() -> Result<()> {
    let (_directory, database) = open();
    let log = database.collection::<Document>("log");
    assert!(matches!(log.find(doc! {}).tail(), Err(Error::NotFound(_))));
    assert!(
        log.create(CollectionOptions::new().capped(0, None))
            .is_err()
    );
    log.create(CollectionOptions::new().capped(4_096, Some(3)))?;
    let mut tail = log.find(doc! { "_id": { "$ne": 1 } }).tail()?;
    assert_eq!(tail.next_timeout(Duration::ZERO)?, None);
    std::thread::scope(|scope| {
        scope.spawn(|| log.insert_many([1, 0].map(|id| doc! { "_id": id })));
        assert_eq!(tail.next_timeout(TEST_TIMEOUT)?, Some(doc! { "_id": 0 }));
        Result::<()>::Ok(())
    })?;
    log.insert_many((2..6).map(|id| doc! { "_id": id }))?;
    assert_eq!(ids(&log), [3, 4, 5]);
    let lost = tail.next_timeout(TEST_TIMEOUT);
    assert!(matches!(lost, Err(Error::Rejected(_))), "{lost:?}");
    let written = database.transaction(|it| log.within(it).insert_one(&doc! {}));
    assert!(matches!(written, Err(Error::Rejected(_))), "{written:?}");
    Ok(())
}
