//! The search operators that read more than one row of a text index: synonyms, `knnBeta` and
//! `embeddedDocument`.

use collection_store::{
    Collection, Database, Document, Error, Isolation, Result, SearchIndex, doc,
};

use crate::open;

fn scored(notes: &Collection<Document>, search: Document) -> Result<Vec<(i32, f64)>> {
    let project = doc! { "$project": { "score": { "$meta": "searchScore" } } };
    let read = |row: Document| row.get_i32("_id").ok().zip(row.get_f64("score").ok());
    let rows = notes.aggregate::<Document>([doc! { "$search": search }, project])?;
    rows.map(|row| Ok(read(row?).expect("both are projected")))
        .collect()
}

fn ids(notes: &Collection<Document>, search: Document) -> Result<Vec<i32>> {
    Ok(scored(notes, search)?.iter().map(|it| it.0).collect())
}

fn notes_and_words(database: &Database) -> Result<[Collection<Document>; 2]> {
    let [notes, words] = ["notes", "words"].map(|name| database.collection::<Document>(name));
    notes.insert_many(
        (0..)
            .zip(["sofa", "couch", "settee"])
            .map(|(id, it)| doc! { "_id": id, "text": it }),
    )?;
    let mapping =
        doc! { "name": "s", "analyzer": "lucene.standard", "source": { "collection": "words" } };
    notes.create_search_index(SearchIndex::text(
        doc! { "mappings": { "dynamic": true }, "synonyms": [mapping] },
    ))?;
    Ok([notes, words])
}

fn rule(id: i32, words: [&str; 2]) -> Document {
    doc! { "_id": id, "mappingType": "equivalent", "synonyms": words.to_vec() }
}

fn sofas(notes: &Collection<Document>) -> Result<Vec<i32>> {
    ids(
        notes,
        doc! { "text": { "path": "text", "query": "sofa", "synonyms": "s" } },
    )
}

#[test]
fn synonyms_are_those_of_the_snapshot() -> Result<()> {
    let (_directory, database) = open();
    let [notes, words] = notes_and_words(&database)?;
    assert_eq!(sofas(&notes)?, [0]);
    // The last rule has a write stamp of its own.
    words.insert_many((0..1_100).map(|id| rule(id, ["a", "b"])))?;
    words.insert_one(&rule(2_000, ["sofa", "couch"]))?;
    assert_eq!(sofas(&notes)?, [0, 1]);
    let transaction = database.begin(Isolation::Snapshot)?;
    assert_eq!(sofas(&notes.within(&transaction))?, [0, 1]);
    words
        .within(&transaction)
        .insert_one(&rule(-1, ["sofa", "settee"]))?;
    assert_eq!(sofas(&notes.within(&transaction))?, [0, 1, 2]);
    assert_eq!(sofas(&notes)?, [0, 1]);
    words.delete_many(doc! { "_id": { "$gt": 1_000 } })?;
    assert_eq!(sofas(&notes)?, [0]);
    words.update_many(
        doc! { "_id": 5 },
        doc! { "$set": rule(5, ["sofa", "settee"]) },
    )?;
    assert_eq!(sofas(&notes)?, [0, 2]);
    words.insert_one(&doc! { "_id": "bad" })?;
    let error = sofas(&notes).expect_err("a rule is invalid").to_string();
    assert!(
        error.contains("invalid document with _id \"bad\""),
        "{error}"
    );
    assert_eq!(sofas(&notes.within(&transaction))?, [0, 1, 2]);
    Ok(())
}

#[test]
fn a_strict_transaction_conflicts_with_a_new_synonym() -> Result<()> {
    let (_directory, database) = open();
    let [notes, words] = notes_and_words(&database)?;
    // At first, the source collection does not exist.
    for id in [10, 11] {
        let transaction = database.begin(Isolation::Strict)?;
        sofas(&notes.within(&transaction))?;
        notes.within(&transaction).insert_one(&doc! { "_id": id })?;
        words.insert_one(&rule(id, ["sofa", "couch"]))?;
        assert!(matches!(transaction.commit(), Err(Error::Conflict)), "{id}");
    }
    Ok(())
}

#[test]
fn knn_beta_finds_the_nearest_documents_that_pass_any_filter() -> Result<()> {
    let (_directory, database) = open();
    let notes = database.collection::<Document>("notes");
    notes.insert_many(
        (0..600).map(|id| doc! { "_id": id, "v": [id], "parts": [{ "n": id % 2 }] }),
    )?;
    let fields = doc! {
        "_id": { "type": "number" },
        "parts": { "type": "embeddedDocuments", "dynamic": true },
        "v": { "type": "knnVector", "dimensions": 1, "similarity": "euclidean" },
    };
    notes.create_search_index(SearchIndex::text(doc! { "mappings": { "fields": fields } }))?;
    crate::wait_until(|| {
        notes.search_indexes().expect("listed")[0]
            .get_str("status")
            .ok()
            == Some("READY")
    });
    let knn = |options: Document| {
        let mut operator = doc! { "path": "v", "vector": [0], "k": 2 };
        operator.extend(options);
        doc! { "knnBeta": operator }
    };
    assert_eq!(
        scored(&notes, knn(doc! { "score": { "boost": { "value": 4 } } }))?,
        [(0, 4.0), (1, 2.0)]
    );
    for first in [10, 300, 599, 600] {
        let filter = doc! { "filter": { "range": { "path": "_id", "gte": first } } };
        assert_eq!(
            ids(&notes, knn(filter))?,
            Vec::from_iter((first..600).take(2))
        );
    }
    let operator = doc! { "equals": { "path": "parts.n", "value": 1 } };
    let odd =
        knn(doc! { "filter": { "embeddedDocument": { "path": "parts", "operator": operator } } });
    let transaction = database.begin(Isolation::Snapshot)?;
    let within = notes.within(&transaction);
    within.update_many(doc! { "_id": 99 }, doc! { "$set": { "v": [0] } })?;
    notes.update_many(doc! { "_id": 2 }, doc! { "$push": { "parts": { "n": 1 } } })?;
    assert_eq!(ids(&within, odd.clone())?, [99, 1]);
    assert_eq!(ids(&notes, odd)?, [1, 2]);
    let error = ids(&notes, knn(doc! { "vector": [1, 2] })).expect_err("it is too long");
    assert!(
        error
            .to_string()
            .contains("knnBeta: \"v\" is indexed with 1"),
        "{error}"
    );
    Ok(())
}
