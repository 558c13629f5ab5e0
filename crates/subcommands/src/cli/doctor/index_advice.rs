//! The index advice of every database. It is not a check, and so never changes the exit code.

use std::time::Duration;

use bson::{DateTime, RawBsonRef, RawDocument, rawdoc};
use client::{Access, Client, ClientError};
use serde::Serialize;
use serde_json::{Value, json};

/// The name in the report and in `--skip`.
pub(super) const NAME: &str = "indexes";
const REPLY_TIMEOUT: Duration = Duration::from_secs(120);
/// A restart resets the counts, so a shorter time without use says little.
const UNUSED_DAYS_MIN: i64 = 7;
const DAY_MS: i64 = 24 * 3_600_000;

#[derive(Debug, Serialize)]
pub(super) struct Advice {
    code: &'static str,
    pub message: String,
    /// A statement for the shell, unless the advice is `unavailable`.
    pub remedy: String,
}

pub(super) fn gather(access: &Access) -> Vec<Advice> {
    let mut advice = Vec::new();
    if let Err(error) = ask(access, &mut advice) {
        advice.push(Advice {
            code: "unavailable",
            message: format!("the index advice is incomplete: {error}"),
            remedy: format!("correct that, or use --skip {NAME}"),
        });
    }
    advice
}

fn ask(access: &Access, advice: &mut Vec<Advice>) -> Result<(), ClientError> {
    let mut connection = Client::new(access)
        .with_reply_timeout(REPLY_TIMEOUT)
        .find_primary()?;
    let databases = connection.run("admin", rawdoc! { "listDatabases": 1, "nameOnly": true })?;
    let names = rows(&databases, "databases").flat_map(|it| it.get_str("name"));
    let mut outcome = Ok(());
    for database in names.filter(|it| !matches!(*it, "admin" | "config" | "local")) {
        let reply = match connection.run(database, rawdoc! { "cstoreIndexAdvice": 1 }) {
            Err(error @ (ClientError::Command { .. } | ClientError::Unauthorized { .. })) => {
                outcome = Err(error);
                continue;
            }
            reply => reply?,
        };
        for code in ["create", "unhide", "redundant", "unused"] {
            advice.extend(
                rows(&reply, code).filter_map(|it| describe(code, database, it, DateTime::now())),
            );
        }
    }
    outcome
}

fn rows<'r>(reply: &'r RawDocument, list: &str) -> impl Iterator<Item = &'r RawDocument> + use<'r> {
    let members = reply.get_array(list).into_iter().flatten().flatten();
    members.filter_map(|it| it.as_document())
}

fn describe(
    code: &'static str,
    database: &str,
    row: &RawDocument,
    now: DateTime,
) -> Option<Advice> {
    let field = |name: &str| row.get(name).ok().flatten().map(literal);
    let (name, collection) = (field("name")?, field("collection")?);
    let namespace = json!(format!("{database}.{}", row.get_str("collection").ok()?));
    let message = match code {
        "redundant" => format!(
            "index {name} of {namespace} is a prefix of {}; hide it, and drop it if nothing fails",
            field("coveredBy")?
        ),
        "unused" => {
            let days = (now.timestamp_millis()
                - row.get_datetime("since").ok()?.timestamp_millis())
                / DAY_MS;
            (days >= UNUSED_DAYS_MIN).then(|| format!("index {name} of {namespace} was not used for {days} days; hide it, and drop it if nothing fails"))?
        }
        _ => format!(
            "queries of {namespace} examine about {} keys and documents, but {} with an index (executions: {})",
            field("examinedBefore")?,
            field("examinedAfter")?,
            field("executions")?
        ),
    };
    let collation = field("collation")
        .map(|it| format!(", collation: {it}"))
        .unwrap_or_default();
    let call = match code {
        "create" => format!(
            "createIndex({}, {{name: {name}{collation}}})",
            field("key")?
        ),
        "unhide" => format!("unhideIndex({name})"),
        _ => format!("hideIndex({name})"),
    };
    let remedy = format!(
        "db.getSiblingDB({}).getCollection({collection}).{call}",
        json!(database)
    );
    Some(Advice {
        code,
        message,
        remedy,
    })
}

/// JSON, so that a name is neither code in the shell nor a control sequence in the terminal.
fn literal(value: RawBsonRef<'_>) -> String {
    match value {
        RawBsonRef::String(text) => Value::from(text).to_string(),
        RawBsonRef::Document(fields) => {
            let fields = fields
                .iter()
                .flatten()
                .map(|it| format!("{}: {}", json!(it.0.as_str()), literal(it.1)));
            format!("{{{}}}", Vec::from_iter(fields).join(", "))
        }
        other => bson::Bson::try_from(other).unwrap_or_default().to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_quoted_and_an_index_is_unused_only_after_a_week() {
        let row =
            rawdoc! { "collection": "c\")\u{1b}", "name": "n", "since": DateTime::from_millis(0) };
        let after = |days: i64| describe("unused", "d", &row, DateTime::from_millis(days * DAY_MS));
        assert!(after(6).is_none());
        assert_eq!(
            after(7).expect("valid").remedy,
            r#"db.getSiblingDB("d").getCollection("c\")\u001b").hideIndex("n")"#
        );
    }
}
