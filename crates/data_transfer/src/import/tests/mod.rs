//! Tests of import parsing, on files as editors, spreadsheets and scripts save them.

mod json;
mod limits;
mod mongoimport;
mod notations;
#[cfg(feature = "parquet")]
mod parquet;
mod tables;

use bson::{Document, doc, rawdoc};
use clap::Parser as _;

use super::statements::with_id;
use super::*;

#[derive(clap::Parser)]
struct Flags {
    #[command(flatten)]
    args: ImportOptions,
}

fn parse(flags: &[&str]) -> Result<ImportOptions, String> {
    let parsed = Flags::try_parse_from(["import"].iter().chain(flags));
    parsed
        .map(|flags| flags.args)
        .map_err(|error| error.to_string())
}

fn args(flags: &[&str]) -> ImportOptions {
    parse(flags).expect("sound flags")
}

/// The documents and warnings that an import produced, or its error message.
type Outcome = Result<(Vec<Document>, Vec<String>), String>;

/// Reads a file twice, as an import does.
fn import(name: &str, bytes: &[u8], flags: &[&str]) -> Outcome {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join(name);
    std::fs::write(&path, bytes).expect("writable");
    import_path(&path, flags)
}

fn import_path(path: &Path, flags: &[&str]) -> Outcome {
    let mut all = vec![path.to_str().expect("UTF-8")];
    all.extend(flags);
    let args = args(&all);
    let read = || {
        let input = Input::open(&args).map_err(SourceError::Sending)?;
        let hidden = TransferProgress::hidden();
        let mut file = File::validate(&args, &input, &hidden)?;
        let mut documents = Vec::new();
        file.read(&mut |document| {
            documents.push(document);
            Ok(())
        })?;
        Ok((documents, file.warnings))
    };
    read().map_err(|error| match error {
        SourceError::Input(reason) => reason,
        SourceError::Sending(error) => error.to_string(),
    })
}

/// Imports `text` from a file with the extension `ending`.
pub(crate) fn read_back(ending: &str, text: &str) -> Result<Vec<Document>, String> {
    let read = import(&format!("x.{ending}"), text.as_bytes(), &[]);
    read.map(|(documents, _)| documents)
}

/// The documents of a file that must import without warnings.
fn documents(name: &str, bytes: &[u8], flags: &[&str]) -> Vec<Document> {
    let (documents, warnings) = import(name, bytes, flags).expect("readable");
    assert_eq!(warnings, Vec::<String>::new(), "{name}");
    documents
}

/// Asserts that a file is rejected with an error that contains all of `words`.
fn refused(name: &str, bytes: &[u8], flags: &[&str], words: &[&str]) {
    let text = String::from_utf8_lossy(bytes).into_owned();
    let reason = import(name, bytes, flags).expect_err(&text);
    for word in words {
        assert!(
            reason.contains(word),
            "{text:?}: {word:?} is not in: {reason}"
        );
    }
}

#[test]
fn a_missing_id_is_generated_as_the_first_field() {
    let given = with_id(doc! { "a": 1, "_id": 5 });
    assert_eq!(given, doc! { "a": 1, "_id": 5 });
    let made = with_id(doc! { "a": 1 });
    assert_eq!(made.keys().next().map(String::as_str), Some("_id"));
}

#[test]
fn an_empty_file_is_rejected_with_the_drop_flag() {
    assert!(documents("x.json", b"", &[]).is_empty());
    assert!(documents("x.json", b"[]", &["--drop"]).is_empty());
    for empty in [&b""[..], b"\r\n", b"\xef\xbb\xbf"] {
        refused("x.json", empty, &["--drop"], &["the input is empty"]);
        refused("x.csv", empty, &["--drop"], &["the input is empty"]);
    }
}

#[test]
fn the_collection_is_named_after_the_file() {
    let named = |flags: &[&str]| collection(&args(flags)).expect("named");
    assert_eq!(named(&["file.csv"]), "file");
    assert_eq!(named(&["--file", "PEOPLE.2024.CSV"]), "PEOPLE");
    assert_eq!(named(&["file.csv", "-c", "x"]), "x");
    assert!(collection(&args(&["-"])).is_err());
    assert!(collection(&args(&[])).is_err());
}

#[test]
fn mongoimport_flag_names_are_accepted() {
    let taken = args(&[
        "-c",
        "c",
        "--type",
        "CSV",
        "--file",
        "x",
        "--headerline",
        "--ignoreBlanks",
        "--drop",
        "--mode",
        "merge",
        "--upsertFields",
        "a,b",
        "--stopOnError",
        "--numInsertionWorkers",
        "4",
        "--maintainInsertionOrder",
        "--columnsHaveTypes",
        "--parseGrace",
        "skipRow",
        "--useArrayIndexFields",
        "--bypassDocumentValidation",
    ]);
    assert_eq!(taken.upsert_fields, ["a", "b"]);
    assert_eq!(
        (taken.parse_grace, taken.connections),
        (ParseGrace::SkipRow, 4)
    );
}

#[test]
fn write_errors_are_counted_and_their_messages_kept() {
    let reply = rawdoc! { "n": 3, "writeErrors": [{ "index": 1, "code": 11000, "errmsg": "E11000 duplicate" }], "ok": 1.0 };
    let expected = crate::senders::Totals {
        violations: 1,
        written: 3,
        failed: 1,
        failures: vec!["E11000 duplicate".to_owned()],
    };
    assert_eq!(crate::senders::totals_of_reply(&reply), expected);
}

#[test]
fn statements_filter_on_the_upsert_fields() {
    let of = |flags: &[&str], document: Document| {
        let mut all = vec!["x.json"];
        all.extend(flags);
        let statements = Statements::new(&args(&all)).expect("sound");
        let statement = statements.of(document).expect("sound BSON")?;
        Some(Document::try_from(statement.raw).expect("sound BSON"))
    };
    let document = doc! { "k": { "a": 1 }, "v": 2 };
    assert_eq!(
        of(&["--upsertFields", "k.a,z"], document.clone()),
        Some(doc! { "q": { "k.a": 1, "z": null }, "u": document.clone(), "upsert": true })
    );
    assert_eq!(
        of(
            &["--mode", "merge", "--upsert-fields", "v"],
            document.clone()
        ),
        Some(doc! { "q": { "v": 2 }, "u": { "$set": document.clone() }, "upsert": true })
    );
    assert_eq!(
        of(
            &["--mode", "delete", "--upsertFields", "v"],
            document.clone()
        ),
        Some(doc! { "q": { "v": 2 }, "limit": 1 })
    );
    assert_eq!(of(&["--mode", "delete"], document.clone()), None);
    // A document without selector fields is upserted by a generated `_id`.
    let inserted = of(&["--mode", "upsert"], document).expect("a statement");
    let id = inserted.get_document("q").expect("a selector").get("_id");
    assert_eq!(
        id,
        inserted.get_document("u").expect("a document").get("_id")
    );
    assert!(id.is_some_and(|id| id.as_object_id().is_some()));
}
