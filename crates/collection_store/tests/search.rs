//! Searches at old snapshots, in strict transactions, past their first hits and at the memory limit.

use collection_store::{
    Collection, Database, Document, Error, Isolation, Options, Result, SearchIndex, doc,
};

use crate::{open, wait_until};

fn text_index(name: &str) -> SearchIndex {
    let fields = doc! { "text": { "type": "string" } };
    SearchIndex::text(doc! { "mappings": { "fields": fields } }).name(name)
}

fn vector_index(dimensions: i32) -> SearchIndex {
    let field = doc! { "type": "vector", "path": "v", "numDimensions": dimensions, "similarity": "euclidean" };
    SearchIndex::vector(doc! { "fields": [field] }).name("v")
}

fn ids(notes: &Collection<Document>, stage: Document) -> Result<Vec<i32>> {
    let rows = notes.aggregate::<Document>([stage])?;
    rows.map(|row| Ok(row?.get_i32("_id").expect("an integer")))
        .collect()
}

fn matches(notes: &Collection<Document>, index: &str, word: &str) -> Result<Vec<i32>> {
    let text = doc! { "path": "text", "query": word };
    ids(notes, doc! { "$search": { "index": index, "text": text } })
}

fn nearest(notes: &Collection<Document>, vector: Vec<i32>) -> Result<Vec<i32>> {
    let search =
        doc! { "index": "v", "path": "v", "queryVector": vector, "limit": 1, "numCandidates": 10 };
    ids(notes, doc! { "$vectorSearch": search })
}

fn wait_for_statuses(notes: &Collection<Document>, expected: &[&str]) {
    wait_until(|| {
        let indexes = notes.search_indexes().expect("listed");
        let statuses = indexes.iter().map(|it| it.get_str("status").expect("text"));
        statuses.eq(expected.iter().copied())
    });
}

#[test]
fn a_sort_by_dynamically_mapped_strings_uses_the_snapshot() -> Result<()> {
    let (_directory, database) = open();
    let notes = database.collection::<Document>("notes");
    let names = ["pear", "apple", "fig"];
    notes.insert_many(
        (0..)
            .zip(names)
            .map(|(id, name)| doc! { "_id": id, "name": name }),
    )?;
    notes.create_search_index(SearchIndex::text(doc! { "mappings": { "dynamic": true } }))?;
    wait_for_statuses(&notes, &["READY"]);
    let by_name = || doc! { "$search": { "exists": { "path": "name" }, "sort": { "name": 1 } } };
    let transaction = database.begin(Isolation::Snapshot)?;
    let within = notes.within(&transaction);
    within.insert_many([doc! { "_id": 3, "name": "lime" }])?;
    notes.update_many(doc! { "_id": 1 }, doc! { "$set": { "name": "quince" } })?;
    assert_eq!(ids(&within, by_name())?, [1, 2, 3, 0]);
    assert_eq!(ids(&notes, by_name())?, [2, 0, 1]);
    Ok(())
}

#[test]
fn a_transaction_searches_its_snapshot_after_many_writes_and_a_dropped_index() -> Result<()> {
    let (_directory, database) = open();
    let notes = database.collection::<Document>("notes");
    notes.insert_many((0..1_500).map(|id| doc! { "_id": id, "text": "old", "v": [id] }))?;
    notes.create_search_index(text_index("t"))?;
    notes.create_search_index(vector_index(1))?;
    wait_for_statuses(&notes, &["READY", "READY"]);
    let transaction = database.begin(Isolation::Snapshot)?;
    let within = notes.within(&transaction);
    within.delete_one(doc! { "_id": 0 })?;

    // Make more changes than a search index keeps in its list of recent changes.
    let change = doc! { "$set": { "text": "new" }, "$inc": { "v.0": 5_000 } };
    notes.update_many(doc! { "_id": { "$gt": 0 } }, change)?;
    assert_eq!(matches(&notes, "t", "old")?, [0]);
    let check = || {
        // There are more hits than a search collects at first (1,000), so it has to be repeated for
        // the rest.
        assert_eq!(matches(&within, "t", "old")?, Vec::from_iter(1..1_500));
        assert_eq!(matches(&within, "t", "new")?, [0; 0]);
        assert_eq!(nearest(&within, vec![-3])?, [1]);
        Result::<()>::Ok(())
    };
    check()?;
    notes.drop_search_index("t")?;
    notes.drop_search_index("v")?;
    check()
}

#[test]
fn a_strict_transaction_conflicts_with_a_write_that_its_search_would_find() -> Result<()> {
    let (_directory, database) = open();
    let notes = database.collection::<Document>("notes");
    notes.insert_one(&doc! { "_id": 1, "text": "fox" })?;
    notes.create_search_index(text_index("t"))?;
    let transaction = database.begin(Isolation::Strict)?;
    let within = notes.within(&transaction);
    assert_eq!(matches(&within, "t", "owl")?, [0; 0]);
    within.insert_one(&doc! { "_id": 2, "text": "owl" })?;
    notes.insert_one(&doc! { "_id": 3, "text": "owl" })?;
    drop(within);
    assert!(matches!(transaction.commit(), Err(Error::Conflict)));
    Ok(())
}

#[test]
fn an_index_that_does_not_fit_fails_alone_and_recovers_when_its_collection_shrinks() -> Result<()> {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let database = Database::open_with(&directory, Options::new().search_memory_bytes(256 << 10))?;
    let [small, large] = ["small", "large"].map(|name| database.collection::<Document>(name));
    small.insert_one(&doc! { "_id": 1, "text": "fox" })?;
    small.create_search_index(text_index("t"))?;
    wait_for_statuses(&small, &["READY"]);
    let note = |id| doc! { "_id": id, "text": format!("w{id}"), "v": [id] };
    large.insert_many((0..4_000).map(note))?;
    large.create_search_index(text_index("t"))?;
    large.create_search_index(vector_index(1))?;
    wait_for_statuses(&large, &["FAILED", "FAILED"]);

    let error = matches(&large, "t", "w5").expect_err("it has no index");
    assert!(error.to_string().contains("--search-memory"), "{error}");
    assert_eq!(nearest(&large, vec![3_500])?, [3_500]);
    assert_eq!(matches(&small, "t", "fox")?, [1]);

    large.delete_many(doc! { "_id": { "$gte": 10 } })?;
    wait_for_statuses(&large, &["READY", "READY"]);
    assert_eq!(matches(&large, "t", "w5")?, [5]);
    Ok(())
}

#[test]
fn a_document_that_exceeds_the_search_memory_fails_its_index_until_it_shrinks() -> Result<()> {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let database = Database::open_with(&directory, Options::new().search_memory_bytes(1 << 20))?;
    let notes = database.collection::<Document>("notes");
    // Its analysis takes more than the search memory, but its entries fit. It also keeps the
    // collection from halving.
    notes.insert_one(&doc! { "_id": 1, "text": "fox ".repeat(50_000) })?;
    let dynamic = SearchIndex::text(doc! { "mappings": { "dynamic": true } });
    notes.create_search_index(dynamic.name("t"))?;
    // The first is refused during its analysis, and the second overflows the index.
    for (fields, is_deleted) in [(5_000, true), (1_250, false)] {
        let votes: Document = (0..fields).map(|n| (format!("u{n}"), "y".into())).collect();
        notes.insert_one(&doc! { "_id": 2, "votes".repeat(96): votes })?;
        wait_for_statuses(&notes, &["FAILED"]);
        let error = matches(&notes, "t", "fox").expect_err("it has no index");
        assert!(error.to_string().contains("--search-memory"), "{error}");
        if is_deleted {
            notes.delete_one(doc! { "_id": 2 })?;
        } else {
            notes.update_one(
                doc! { "_id": 2 },
                doc! { "$unset": { "votes".repeat(96): 1 } },
            )?;
        }
        wait_for_statuses(&notes, &["READY"]);
        assert_eq!(matches(&notes, "t", "fox")?, [1]);
    }
    Ok(())
}

#[test]
fn an_index_that_fills_its_memory_survives_updates_of_the_same_size() -> Result<()> {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let database = Database::open_with(&directory, Options::new().search_memory_bytes(256 << 10))?;
    let notes = database.collection::<Document>("notes");
    // The index fills about 85% of the search memory, which leaves no room for a compacted copy.
    notes.insert_many((0..1_800).map(|id| doc! { "_id": id, "text": "v0" }))?;
    notes.create_search_index(text_index("t"))?;
    for version in 1..8 {
        let (word, some) = (format!("v{version}"), doc! { "_id": { "$lt": 150 } });
        notes.update_many(some, doc! { "$set": { "text": &word } })?;
        assert_eq!(matches(&notes, "t", &word)?, Vec::from_iter(0..150));
    }
    Ok(())
}

#[test]
fn each_thread_finds_its_last_write_during_indexing_and_compaction() -> Result<()> {
    let (_directory, database) = open();
    let notes = database.collection::<Document>("notes");
    notes.insert_many((0..4).map(|id| doc! { "_id": id }))?;
    notes.create_search_index(text_index("t"))?;
    notes.create_search_index(vector_index(1))?;
    let run = |id: i32| -> Result<()> {
        for round in 0..100 {
            let (word, point) = (|round| format!("w{id}r{round}"), id * 1_000 + round);
            let change = doc! { "$set": { "text": word(round), "v": [point] } };
            notes.update_one(doc! { "_id": id }, change)?;
            assert_eq!(matches(&notes, "t", &word(round))?, [id]);
            assert_eq!(matches(&notes, "t", &word(round - 1))?, [0; 0]);
            assert_eq!(nearest(&notes, vec![point])?, [id]);
        }
        Ok(())
    };
    std::thread::scope(|scope| {
        let threads = [0, 1, 2, 3].map(|id| scope.spawn(move || run(id)));
        (threads.into_iter()).try_for_each(|it| it.join().expect("its assertions hold"))
    })
}

#[test]
fn old_versions_of_one_large_document_count_as_garbage() -> Result<()> {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let database = Database::open_with(&directory, Options::new().search_memory_bytes(1 << 20))?;
    let notes = database.collection::<Document>("notes");
    notes.insert_many((0..2_000).map(|id| doc! { "_id": id, "text": "small" }))?;
    notes.create_search_index(text_index("t"))?;
    // Together the old versions exceed the search memory, although their count is only 2% of the
    // number of documents.
    for version in 0..40 {
        let words: Vec<_> = (0..500).map(|it| format!("v{version}w{it}")).collect();
        notes.update_one(
            doc! { "_id": 0 },
            doc! { "$set": { "text": words.join(" ") } },
        )?;
        assert_eq!(matches(&notes, "t", &words[0])?, [0]);
        // This call gives the background indexer time to index most of the versions.
        notes.search_indexes()?;
    }
    Ok(())
}
