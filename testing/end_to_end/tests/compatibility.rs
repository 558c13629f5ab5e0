//! Runs every probe of `compatibility.txt` against a real node, and generates the feature lists of
//! `docs/reference/compatibility.md` from them.

use bson::{Bson, Document, doc};
use end_to_end::Cluster;
use futures_util::TryStreamExt;
use mongodb::Database;
use mongodb::options::ReturnDocument;

const PAGE: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../docs/reference/compatibility.md"
);
/// The page is generated from this line on.
const MARKER: &str =
    "<!-- Generated below: CSTORE_ACCEPT=1 cargo test -p end_to_end compatibility -->\n";
const PAGE_COLUMNS: usize = 130;

/// One probe of `compatibility.txt`.
struct Row {
    section: &'static str,
    name: &'static str,
    supported: bool,
    example: Document,
}

fn rows() -> Vec<Row> {
    let mut section = "";
    let mut rows = Vec::new();
    for line in include_str!("compatibility.txt").lines() {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        if let Some(heading) = line.strip_prefix('[') {
            section = heading.trim_end_matches(']');
            continue;
        }
        let cells: Vec<&str> = line.splitn(3, " | ").collect();
        let [supported @ ("yes" | "no"), name, example] = cells[..] else {
            panic!("malformed probe: {line}")
        };
        let example: serde_json::Value = serde_json::from_str(example).expect("an example is JSON");
        let Ok(Bson::Document(example)) = Bson::try_from(example) else {
            panic!("an example is a document: {line}")
        };
        rows.push(Row {
            section,
            name,
            supported: supported == "yes",
            example,
        });
    }
    rows
}

/// One wrapped list item per section, naming its supported or its unsupported features.
fn feature_list(rows: &[Row], supported: bool) -> String {
    let listed: Vec<&Row> = rows
        .iter()
        .filter(|row| row.supported == supported && !row.name.starts_with('('))
        .collect();
    let mut lines = Vec::new();
    for section in listed.chunk_by(|a, b| a.section == b.section) {
        let mut line = format!("- **{}:**", section[0].section);
        for row in section {
            if line.len() + row.name.len() > PAGE_COLUMNS {
                lines.push(std::mem::replace(&mut line, " ".to_owned()));
            }
            line.extend([" ", row.name, ","]);
        }
        line.pop();
        lines.push(line);
    }
    lines.join("\n")
}

#[test]
fn the_page_lists_exactly_the_probes() {
    let page = std::fs::read_to_string(PAGE).expect("the page exists");
    let (introduction, _) = page.split_once(MARKER).expect("the page has the marker");
    let rows = rows();
    let expected = format!(
        "{introduction}{MARKER}\n## Not supported\n\n{}\n\n## Supported\n\n{}\n",
        feature_list(&rows, false),
        feature_list(&rows, true),
    );
    if std::env::var_os("CSTORE_ACCEPT").is_some() {
        std::fs::write(PAGE, expected).expect("the page is writable");
    } else {
        assert_eq!(page, expected, "regenerate the page with CSTORE_ACCEPT=1");
    }
}

/// What finds the document: scores are there for a text search only.
fn searched(row: &Row) -> Document {
    match row.name.starts_with("`$meta`") {
        true => doc! { "$text": { "$search": "abc" } },
        false => doc! {},
    }
}

/// Runs a command as all of a transaction.
async fn in_transaction(database: &Database, command: Document) -> mongodb::error::Result<()> {
    let mut session = database.client().start_session().await?;
    session.start_transaction().await?;
    match database.run_command(command).session(&mut session).await {
        Ok(_) => session.commit_transaction().await,
        Err(error) => {
            session.abort_transaction().await?;
            Err(error)
        }
    }
}

async fn run(database: &Database, row: &Row) -> Result<(), String> {
    let collection = database.collection::<Document>("c");
    let example = row.example.clone();
    let outcome = match row.section {
        "Filters" => match collection.find(example).await {
            Ok(found) => found.try_collect::<Vec<_>>().await.map(drop),
            Err(error) => Err(error),
        },
        "Updates" => collection
            .find_one_and_update(doc! { "_id": 1 }, example)
            .return_document(ReturnDocument::After)
            .await
            .map(drop),
        "Projection" => match collection.find(searched(row)).projection(example).await {
            Ok(found) => found.try_collect::<Vec<_>>().await.map(drop),
            Err(error) => Err(error),
        },
        "Stages" | "Accumulators" | "Window functions" | "Expressions" => {
            let searched = doc! { "$match": searched(row) };
            let pipeline = [searched, example];
            // Some stages have to come first.
            let skipped = usize::from(row.name != "`$meta`");
            match collection.aggregate(pipeline[skipped..].to_vec()).await {
                // A change stream never ends, so opening it is the probe.
                Ok(_) if row.name == "`$changeStream`" => Ok(()),
                Ok(found) => found.try_collect::<Vec<_>>().await.map(drop),
                Err(error) => Err(error),
            }
        }
        "Transactions" => in_transaction(database, example).await,
        "Commands" | "Indexes and collection options" => {
            database.run_command(example).await.map(drop)
        }
        other => panic!("say here how the rows under {other:?} are run"),
    };
    outcome.map_err(|error| error.to_string())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_row_of_the_compatibility_page_is_true() {
    let rows = rows();
    assert!(
        rows.len() > 100,
        "the probes were read: {} rows",
        rows.len()
    );
    let cluster = Cluster::start(1).await;
    let client = cluster.client().await;
    let database = client.database("compatibility");
    let collection = database.collection::<Document>("c");
    let text = doc! { "key": { "s": "text" }, "name": "text" };
    let create = doc! { "createIndexes": "c", "indexes": [text] };
    database
        .run_command(create)
        .await
        .expect("an index for $text");
    let mut wrong = Vec::new();
    for row in &rows {
        let fresh = doc! { "n": 3, "s": "abc", "a": [1, 2], "l": [1, 2], "o": { "x": 1 }, "at": bson::DateTime::now() };
        collection
            .replace_one(doc! { "_id": 1 }, fresh)
            .upsert(true)
            .await
            .expect("the document of the examples is put back");
        let outcome = run(&database, row).await;
        if outcome.is_ok() != row.supported {
            wrong.push(format!("{} {}: {outcome:?}", row.section, row.name));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}
