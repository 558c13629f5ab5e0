//! A finished command, as the slow operation log and the profiler report it. The fields that both
//! report are computed here, on demand.

use std::time::Duration;

use bson::raw::{RawBsonRef, RawDocument};
use bson::{Bson, Document, doc};
use database::transactions::SessionTransaction;
use wire_protocol::frame::HEADER_BYTES;

use super::excerpt::{self, Excerpt};
use super::operation::Operation;
use crate::command_entry::Entry;
use crate::command_entry::{Access, Class};
use crate::failure::Failure;
use crate::request::{Request, bounded_name};

/// One command with its outcome.
pub(crate) struct EndedCommand<'a> {
    pub command: &'static Entry,
    pub request: &'a Request<'a>,
    pub operation: &'a Operation,
    pub transaction: Option<&'a SessionTransaction>,
    pub elapsed: Duration,
    pub failure: Option<&'a Failure>,
    /// The reply document.
    pub reply: &'a [u8],
    /// The size of the large rows that are sent in place of empty ones in `reply`.
    pub omitted_bytes: usize,
    pub has_open_cursor: bool,
}

impl EndedCommand<'_> {
    /// Whether the command accesses its database's data and can be profiled.
    pub(crate) fn is_about_data(&self) -> bool {
        let command = self.command;
        command.class == Class::GetMore
            || (command.access != Access::Free && !command.is_unprofiled)
    }

    /// The namespace of the command's collection, or a `$cmd` namespace if it names no collection.
    pub(crate) fn namespace(&self) -> String {
        let mut namespace = String::new();
        match self.first_namespace() {
            Some(first) => namespace.push_str(first),
            None => self.request.write_namespace(&mut namespace),
        }
        namespace
    }

    /// The database part of the namespace.
    pub(crate) fn database(&self) -> &str {
        let of_bulk = self.first_namespace().map(|first| first.split('.').next());
        of_bulk.flatten().unwrap_or(self.request.database)
    }

    /// The first namespace in the `nsInfo` of a `bulkWrite`.
    fn first_namespace(&self) -> Option<&str> {
        if self.command.class != Class::BulkWrite {
            return None;
        }
        let named = self.request.documents("nsInfo").ok().flatten()?;
        named.first()?.get_str("ns").ok().map(bounded_name)
    }

    /// A truncated copy of the command.
    pub(crate) fn excerpt(&self) -> Document {
        let mut excerpt = Excerpt::default();
        excerpt.take(self.request, self.command.has_secrets);
        excerpt.document()
    }

    /// The command as the profiler shows it. A single-statement update or delete is reduced to its
    /// statement, and inserted documents in a document sequence are omitted.
    pub(crate) fn profiled_command(&self) -> Document {
        let request = self.request;
        let (field, defaults) = match self.command.class {
            Class::Update => ("updates", &["multi", "upsert"][..]),
            Class::Remove => ("deletes", &[][..]),
            _ => return excerpt::whole_or_excerpt(request, self.command.has_secrets),
        };
        let statements = request.documents(field).ok().flatten().unwrap_or_default();
        if let [statement] = statements[..]
            && statement.as_bytes().len() <= excerpt::WHOLE_BYTES_MAX
            && let Ok(mut statement) = Document::try_from(statement)
        {
            for name in defaults {
                statement.entry((*name).to_owned()).or_insert(false.into());
            }
            if let Ok(Some(comment)) = request.body.get("comment")
                && let Ok(comment) = Bson::try_from(comment)
                && request.body.as_bytes().len() <= excerpt::WHOLE_BYTES_MAX
            {
                statement.insert("comment", comment);
            }
            if let Ok(name) = statement.get_str("hint") {
                statement.insert("hint", doc! { "$hint": name });
            }
            return statement;
        }
        excerpt::whole_or_excerpt(request, self.command.has_secrets)
    }

    pub(super) fn reply(&self) -> Option<&RawDocument> {
        RawDocument::from_bytes(self.reply).ok()
    }

    /// The cursor id in the reply.
    pub(crate) fn cursor(&self) -> Option<i64> {
        let cursor = self.reply()?.get_document("cursor").ok()?;
        cursor.get_i64("id").ok()
    }

    /// Adds the plan summary and the counts of examined, written and returned documents, if known.
    pub(crate) fn add_counts(&self, about: &mut Document) {
        let control = self.operation.control();
        if let Some(control) = &control
            && let Some(plan) = control.plan()
        {
            let (keys, documents) = control.examined();
            about.insert("planSummary", plan.to_string());
            about.insert("keysExamined", number(keys));
            about.insert("docsExamined", number(documents));
        }
        if self.failure.is_some() {
            return;
        }
        if let Some(reply) = self.reply() {
            add_written(self.command.name, reply, about);
        }
        let returned = match self.command.name {
            "find" | "getMore" | "aggregate" => control.map(|control| control.returned()),
            "count" => Some(1),
            "distinct" => self.reply().and_then(|reply| {
                let values = reply.get_array("values").ok()?;
                Some(values.into_iter().count() as u64)
            }),
            _ => None,
        };
        if let Some(returned) = returned {
            about.insert("nreturned", number(returned));
        }
    }

    /// Adds the error code, if the command failed.
    pub(crate) fn add_error(&self, about: &mut Document) {
        if let Some(failure) = self.failure {
            about.insert("errCode", failure.code.number());
        }
    }
}

/// Adds the write counts under MongoDB's field names.
fn add_written(command: &str, reply: &RawDocument, about: &mut Document) {
    let of = |document: &RawDocument, name: &str| match document.get(name) {
        Ok(Some(RawBsonRef::Int32(number))) => u64::try_from(number).unwrap_or(0),
        Ok(Some(RawBsonRef::Int64(number))) => u64::try_from(number).unwrap_or(0),
        Ok(Some(RawBsonRef::Array(members))) => members.into_iter().count() as u64,
        Ok(Some(RawBsonRef::Boolean(is_so))) => u64::from(is_so),
        _ => 0,
    };
    let count = |name: &str| of(reply, name);
    let mut add = |name: &str, written: u64| {
        about.insert(name, number(written));
    };
    match command {
        "insert" => add("ninserted", count("n")),
        "delete" => add("ndeleted", count("n")),
        "update" => {
            add("nMatched", count("n").saturating_sub(count("upserted")));
            add("nModified", count("nModified"));
            add("nUpserted", count("upserted"));
        }
        "findAndModify" => {
            let Ok(last) = reply.get_document("lastErrorObject") else {
                return;
            };
            let written = of(last, "n");
            if last.get("updatedExisting").ok().flatten().is_none() {
                return add("ndeleted", written);
            }
            let matched = of(last, "updatedExisting");
            add("nMatched", matched);
            add("nUpserted", written.saturating_sub(matched));
        }
        "bulkWrite" => {
            add("ninserted", count("nInserted"));
            add("nMatched", count("nMatched"));
            add("nModified", count("nModified"));
            add("nUpserted", count("nUpserted"));
            add("ndeleted", count("nDeleted"));
        }
        _ => {}
    }
}

/// The uncompressed size of the message that carries `reply`.
pub(crate) fn message_bytes(ended: &EndedCommand<'_>) -> u64 {
    // An `OP_MSG` has 4 bytes of flags and 1 byte of section kind between header and document.
    (HEADER_BYTES + 4 + 1 + ended.reply.len() + ended.omitted_bytes) as u64
}

/// An int32 if the count fits, else an int64, as in MongoDB.
pub(crate) fn number(count: u64) -> Bson {
    match i32::try_from(count) {
        Ok(count) => Bson::Int32(count),
        Err(_) => Bson::Int64(i64::try_from(count).unwrap_or(i64::MAX)),
    }
}
