//! Truncated commands for `currentOp`, the slow operation log and the profiler: the first KiB of a
//! command, decoded as far as possible.

use bson::Document;
use bson::raw::RawDocument;
use document::raw::DocumentWriter;

use crate::request::{Request, bounded_name};

/// The maximum number of bytes that an excerpt keeps of a command.
pub(crate) const EXCERPT_BYTES_MAX: usize = 1024;

/// The largest command that [`whole_or_excerpt`] returns untruncated.
pub(crate) const WHOLE_BYTES_MAX: usize = 50_000;

/// Size of the length prefix of BSON documents and strings.
const LENGTH_BYTES: usize = 4;

/// A prefix of a command's bytes: its body, then the documents of its first `OP_MSG` document
/// sequence. The buffers are reused from one command to the next, to avoid allocations.
#[derive(Debug, Default)]
pub(crate) struct Excerpt {
    bytes: Vec<u8>,
    /// The length of the body within `bytes`.
    body_bytes: usize,
    /// The name of the sequence that the remaining bytes belong to.
    sequence: String,
    is_whole: bool,
}

impl Excerpt {
    /// Replaces the contents with a prefix of `request`. With `has_secrets`, only the first field
    /// of the command's body is kept.
    pub(crate) fn take(&mut self, request: &Request<'_>, has_secrets: bool) {
        let named;
        let body = match has_secrets {
            true => {
                let mut fields = DocumentWriter::new();
                fields.value(request.name, request.target);
                named = fields.finish().into_bytes();
                &named[..]
            }
            false => request.body.as_bytes(),
        };
        self.bytes.clear();
        self.sequence.clear();
        self.is_whole = request.sequences.len() <= 1;
        self.append(body);
        self.body_bytes = self.bytes.len();
        let Some(sequence) = request.sequences.first() else {
            return;
        };
        self.sequence.push_str(bounded_name(sequence.name));
        for document in sequence.documents() {
            if !self.append(document) {
                break;
            }
        }
    }

    /// Appends as much of `bytes` as fits, and returns whether all of it did.
    fn append(&mut self, bytes: &[u8]) -> bool {
        let left = EXCERPT_BYTES_MAX - self.bytes.len();
        let taken = &bytes[..bytes.len().min(left)];
        self.bytes.extend_from_slice(taken);
        self.is_whole &= taken.len() == bytes.len();
        taken.len() == bytes.len()
    }

    /// Decodes the prefix. An incomplete command ends with `$truncated: true`.
    pub(crate) fn document(&self) -> Document {
        let (body, sequence) = self.bytes.split_at(self.body_bytes);
        let mut document = decode_prefix(body).0;
        let mut members = Vec::new();
        let mut rest = sequence;
        while !rest.is_empty() {
            let (member, length) = decode_prefix(rest);
            members.push(member.into());
            rest = rest.get(length..).unwrap_or_default();
        }
        if !members.is_empty() {
            document.insert(&self.sequence, bson::Bson::Array(members));
        }
        if !self.is_whole {
            document.insert("$truncated", true);
        }
        document
    }
}

/// The bytes that an open cursor keeps of its command.
pub(crate) fn prefix_of(command: &RawDocument) -> &[u8] {
    let bytes = command.as_bytes();
    &bytes[..bytes.len().min(EXCERPT_BYTES_MAX)]
}

/// Decodes the result of [`prefix_of`], like [`Excerpt::document`].
pub(crate) fn command_of(prefix: &[u8]) -> Document {
    let (mut command, length) = decode_prefix(prefix);
    if length > prefix.len() {
        command.insert("$truncated", true);
    }
    command
}

/// The whole command with its document sequences, except inserted documents. Returns an excerpt if
/// the command is too large or has secrets.
pub(crate) fn whole_or_excerpt(request: &Request<'_>, has_secrets: bool) -> Document {
    let whole = match has_secrets {
        true => None,
        false => whole(request),
    };
    whole.unwrap_or_else(|| {
        let mut excerpt = Excerpt::default();
        excerpt.take(request, has_secrets);
        excerpt.document()
    })
}

fn whole(request: &Request<'_>) -> Option<Document> {
    let mut bytes = request.body.as_bytes().len();
    if bytes > WHOLE_BYTES_MAX {
        return None;
    }
    let mut command = Document::try_from(request.body).ok()?;
    for sequence in request.sequences.iter().filter(|it| it.name != "documents") {
        let mut members = Vec::new();
        for document in sequence.documents() {
            bytes += document.len();
            if bytes > WHOLE_BYTES_MAX {
                return None;
            }
            let document = RawDocument::from_bytes(document).ok()?;
            members.push(bson::Bson::Document(Document::try_from(document).ok()?));
        }
        command.insert(sequence.name, members);
    }
    Some(command)
}

/// Decodes as much as possible of the document at the start of `bytes`. Also returns the length of
/// the document before truncation.
fn decode_prefix(bytes: &[u8]) -> (Document, usize) {
    let mut mended = Vec::with_capacity(bytes.len() + 64);
    repair_document(bytes, &mut mended);
    let document = RawDocument::from_bytes(&mended)
        .ok()
        .and_then(|document| Document::try_from(document).ok());
    let length = number(bytes).unwrap_or(bytes.len());
    (document.unwrap_or_default(), length.max(1))
}

/// Copies the possibly truncated document at the start of `input` to `output`, as valid BSON.
fn repair_document(input: &[u8], output: &mut Vec<u8>) {
    let begin = output.len();
    output.extend_from_slice(&[0; LENGTH_BYTES]);
    let mut rest = input.get(LENGTH_BYTES..).unwrap_or_default();
    while let Some(kind) = rest.first().copied().filter(|kind| *kind != 0) {
        let Some(name) = rest.iter().position(|byte| *byte == 0) else {
            break;
        };
        let (head, value) = rest.split_at(name + 1);
        match value_bytes(kind, value) {
            Some(length) if length <= value.len() => {
                output.extend_from_slice(head);
                output.extend_from_slice(&value[..length]);
                rest = &value[length..];
            }
            _ => {
                repair_value(kind, head, value, output);
                break;
            }
        }
    }
    output.push(0);
    let length = u32::try_from(output.len() - begin).unwrap_or(u32::MAX);
    output[begin..begin + LENGTH_BYTES].copy_from_slice(&length.to_le_bytes());
}

/// Copies an element with a truncated value. Documents, arrays and strings are shortened; other
/// types are omitted.
fn repair_value(kind: u8, head: &[u8], value: &[u8], output: &mut Vec<u8>) {
    let Some(beginning) = value.get(LENGTH_BYTES..) else {
        return;
    };
    match kind {
        0x03 | 0x04 => {
            output.extend_from_slice(head);
            repair_document(value, output);
        }
        0x02 => {
            let length = match std::str::from_utf8(beginning) {
                Ok(text) => text.len(),
                Err(error) => error.valid_up_to(),
            };
            output.extend_from_slice(head);
            let with_end = u32::try_from(length + 1).unwrap_or(u32::MAX);
            output.extend_from_slice(&with_end.to_le_bytes());
            output.extend_from_slice(&beginning[..length]);
            output.push(0);
        }
        _ => {}
    }
}

/// The encoded length of a value of type `kind`; `None` if `value` is too short to determine it.
fn value_bytes(kind: u8, value: &[u8]) -> Option<usize> {
    let text = || Some(LENGTH_BYTES + number(value)?);
    match kind {
        0x06 | 0x0A | 0x7F | 0xFF => Some(0),
        0x08 => Some(1),
        0x10 => Some(4),
        0x01 | 0x09 | 0x11 | 0x12 => Some(8),
        0x07 => Some(12),
        0x13 => Some(16),
        0x02 | 0x0D | 0x0E => text(),
        0x0C => Some(text()? + 12),
        0x05 => Some(text()? + 1),
        0x03 | 0x04 | 0x0F => number(value),
        0x0B => {
            let mut ends = value.iter().enumerate().filter(|(_, byte)| **byte == 0);
            Some(ends.nth(1)?.0 + 1)
        }
        _ => None,
    }
}

fn number(bytes: &[u8]) -> Option<usize> {
    let bytes = bytes.first_chunk::<LENGTH_BYTES>()?;
    usize::try_from(u32::from_le_bytes(*bytes)).ok()
}

#[cfg(test)]
mod tests {
    use bson::{RawDocumentBuf, doc};

    use super::*;

    fn taken(command: &Document) -> Document {
        let body = RawDocumentBuf::try_from(command).expect("a document");
        let request = Request::parse(&body, &[], Some("test"), false).expect("a command");
        let mut excerpt = Excerpt::default();
        excerpt.take(&request, false);
        excerpt.document()
    }

    #[test]
    fn a_short_command_is_not_truncated() {
        let command = doc! {
            "find": "c", "filter": {"a": {"$in": [1, 2.5, i64::MAX, "x", null, true]}},
            "when": bson::DateTime::from_millis(7), "id": bson::oid::ObjectId::from_bytes([7; 12]),
            "bytes": bson::Binary { subtype: bson::spec::BinarySubtype::Generic, bytes: vec![1, 2] },
            "like": bson::Regex { pattern: bson::raw::cstr!("^a").into(), options: bson::raw::cstr!("i").into() },
            "at": bson::Timestamp { time: 1, increment: 2 }, "least": bson::Bson::MinKey,
        };
        assert_eq!(taken(&command), command);
    }

    #[test]
    fn a_long_command_is_truncated_inside_its_long_value() {
        let numbers: Vec<i32> = (0..10_000).collect();
        let told = taken(&doc! {"find": "c", "filter": {"a": {"$in": numbers}}, "limit": 3});
        let list = told.get_document("filter").expect("begun");
        let list = list.get_document("a").expect("begun");
        let list = list.get_array("$in").expect("begun");
        assert_eq!(list[1], bson::Bson::Int32(1));
        assert!((50..200).contains(&list.len()), "{}", list.len());
        assert_eq!(told.get("limit"), None);
        assert_eq!(told.get_bool("$truncated").ok(), Some(true));
        let told = taken(&doc! {"insert": "c", "text": "ä".repeat(4_000)});
        let text = told.get_str("text").expect("begun");
        assert!((400..512).contains(&text.chars().count()));
    }

    #[test]
    fn an_excerpt_decodes_at_any_truncation_point() {
        let value = doc! {"a": [1, {"b": "text"}, 2.5], "like": bson::Regex {
            pattern: bson::raw::cstr!("^a").into(), options: bson::raw::cstr!("i").into(),
        }};
        for length in 0..300 {
            let told = taken(
                &doc! {"find": "x".repeat(EXCERPT_BYTES_MAX - length), "value": value.clone()},
            );
            assert!(told.get_str("find").is_ok(), "{length}");
        }
    }
}
