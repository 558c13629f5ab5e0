//! The commands that write documents to the target exactly as they are, in batches that fit a
//! message.

use bson::raw::cstr;
use bson::{RawDocument, RawDocumentBuf, rawdoc};
use client::integer;
use document::validate::{REQUEST_NESTING_MAX, well_formed};
use state_machine::Namespace;

use super::pool::is_too_large;
use crate::change::Id;
use crate::endpoints::Writes;
use crate::{Error, Result};

/// A batch ends when it reaches either bound.
const BATCH_BYTES_MAX: usize = 4 << 20;
const BATCH_STATEMENTS_MAX: usize = 5_000;
const DUPLICATE_KEY: i64 = 11_000;

pub(super) struct Batch<'a> {
    pub namespace: &'a Namespace,
    pub command: RawDocumentBuf,
    /// The name of the `OP_MSG` document sequence that carries the statements.
    pub sequence: &'static str,
    pub statements: Vec<RawDocumentBuf>,
}

impl Batch<'_> {
    /// Fails on the reply's first write error. Duplicate keys are ignored if `allows_duplicates`.
    pub fn check(&self, reply: &RawDocument, allows_duplicates: bool) -> Result<()> {
        let errors = reply
            .get_array("writeErrors")
            .into_iter()
            .flat_map(document::raw::members);
        for error in errors.filter_map(|it| it.as_document()) {
            let code = integer(error, "code").unwrap_or(0);
            if code == DUPLICATE_KEY && allows_duplicates {
                continue;
            }
            if is_too_large(code as i32) && self.command.get_bool("autocommit").is_ok() {
                return Err(Error::TooLarge);
            }
            let statement = integer(error, "index").and_then(|it| self.statements.get(it as usize));
            let message = error.get_str("errmsg").unwrap_or_default();
            return Err(self.rejected(statement, &format!("{message:.300} (code {code})")));
        }
        Ok(())
    }

    /// Replaces `error` with one that names the batch's malformed document, if there is one. The
    /// server rejects the whole message for such a document, without naming it.
    pub fn explain(&self, error: Error) -> Error {
        let malformed = |it: &RawDocumentBuf| {
            let fault = well_formed(it, REQUEST_NESTING_MAX).err()?;
            Some(self.rejected(Some(it), &fault.to_string()))
        };
        self.statements.iter().find_map(malformed).unwrap_or(error)
    }

    fn rejected(&self, statement: Option<&RawDocumentBuf>, reason: &str) -> Error {
        let id = statement.and_then(|it| match self.sequence {
            "documents" => Id::of(it),
            _ => Id::of(it.get_document("q").ok()?),
        });
        let which = id.map_or_else(
            || "a document".to_owned(),
            |id| format!("the document with {id}"),
        );
        Error::Rejected(format!("{which} in {}: {reason}", self.namespace))
    }
}

pub(super) fn inserts<'a>(
    namespace: &'a Namespace,
    documents: impl Iterator<Item = RawDocumentBuf>,
) -> impl Iterator<Item = Batch<'a>> {
    let mut command = verbatim(rawdoc! { "insert": &*namespace.collection });
    command.append(cstr!("ordered"), false);
    batches(namespace, command, "documents", documents)
}

pub(super) fn all<'a>(
    namespace: &'a Namespace,
    writes: &'a Writes,
) -> impl Iterator<Item = Batch<'a>> {
    let deletes = writes
        .deletes
        .iter()
        .map(|id| rawdoc! { "q": id.equals(), "limit": 1 });
    let delete = rawdoc! { "delete": &*namespace.collection };
    let update = verbatim(rawdoc! { "update": &*namespace.collection });
    let replacements = writes.replacements.iter().filter_map(|it| replacement(it));
    batches(namespace, delete, "deletes", deletes)
        .chain(batches(namespace, update, "updates", replacements))
        .chain(inserts(namespace, writes.inserts.iter().cloned()))
}

fn replacement(document: &RawDocument) -> Option<RawDocumentBuf> {
    let mut statement = rawdoc! { "q": Id::of(document)?.equals(), "upsert": true };
    let mut names = document.iter_elements().flatten();
    if names.any(|field| field.key().as_str().starts_with('$')) {
        // A plain replacement would treat `$`-prefixed field names as update operators.
        let stage = rawdoc! { "$replaceWith": { "$literal": document.to_owned() } };
        statement.append(
            cstr!("u"),
            [stage].into_iter().collect::<bson::RawArrayBuf>(),
        );
    } else {
        statement.append(cstr!("u"), document);
    }
    Some(statement)
}

/// Makes a write store its documents unchanged. The source may hold documents that predate its
/// validator, and `Timestamp(0, 0)` values, which the target would replace with the current time.
fn verbatim(mut command: RawDocumentBuf) -> RawDocumentBuf {
    command.append(cstr!("bypassDocumentValidation"), true);
    command.append(cstr!("bypassEmptyTsReplacement"), true);
    command
}

fn batches<'a>(
    namespace: &'a Namespace,
    command: RawDocumentBuf,
    sequence: &'static str,
    mut remaining: impl Iterator<Item = RawDocumentBuf>,
) -> impl Iterator<Item = Batch<'a>> {
    std::iter::from_fn(move || {
        let (mut statements, mut bytes) = (Vec::new(), 0);
        while statements.len() < BATCH_STATEMENTS_MAX && bytes < BATCH_BYTES_MAX {
            let Some(statement) = remaining.next() else {
                break;
            };
            bytes += statement.as_bytes().len();
            statements.push(statement);
        }
        (!statements.is_empty()).then(|| Batch {
            namespace,
            command: command.clone(),
            sequence,
            statements,
        })
    })
}
