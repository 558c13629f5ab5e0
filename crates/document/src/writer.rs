//! Writes one BSON document directly as bytes, without an intermediate tree.
//!
//! The caller must end containers in reverse order of their start. Names given to `append`,
//! `begin…` and `copy_as` must not contain NUL, which holds for names read from BSON.

use bson::oid::ObjectId;
use bson::raw::{RawBinaryRef, RawBsonRef, RawDocument};
use bson::spec::{BinarySubtype, ElementType};
use bson::{DateTime, RawDocumentBuf, Timestamp};

use crate::raw::{Element, append_value};
use crate::steps;

/// Builds one document.
#[derive(Debug)]
pub struct DocumentWriter {
    pub(crate) bytes: Vec<u8>,
    /// The stack of containers started by `open_…`, each with the number of elements pushed onto
    /// it.
    open: Vec<(ContainerStart, usize)>,
}

/// The start offsets of an embedded document or array.
#[must_use]
#[derive(Debug, Clone, Copy)]
pub struct ContainerStart {
    element: usize,
    length: usize,
}

impl Default for DocumentWriter {
    fn default() -> Self {
        Self::new()
    }
}

impl DocumentWriter {
    /// An empty document.
    pub fn new() -> DocumentWriter {
        DocumentWriter::with_capacity(256)
    }

    /// An empty document with `capacity` bytes preallocated.
    pub fn with_capacity(capacity: usize) -> DocumentWriter {
        let mut bytes = Vec::with_capacity(capacity.max(5));
        bytes.extend([0; 4]);
        DocumentWriter {
            bytes,
            open: Vec::new(),
        }
    }

    /// The number of bytes written so far.
    #[inline]
    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Whether nothing was written.
    pub fn is_empty(&self) -> bool {
        self.bytes.len() == 4
    }

    /// Ensures room for `bytes` more. If the buffer must grow, it grows to at least `capacity` in
    /// one allocation.
    #[inline]
    pub fn make_room(&mut self, bytes: usize, capacity: usize) {
        if self.bytes.capacity() - self.bytes.len() < bytes {
            self.bytes
                .reserve_exact(capacity.saturating_sub(self.bytes.len()).max(bytes));
        }
    }

    /// Discards all bytes from offset `len` on.
    pub fn truncate(&mut self, len: usize) {
        self.bytes.truncate(len);
    }

    /// Copies a whole element.
    #[inline]
    pub fn copy(&mut self, element: &Element<'_>) {
        self.bytes.extend_from_slice(element.bytes);
    }

    /// Copies the bytes of consecutive whole elements.
    #[inline]
    pub fn copy_elements(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    /// Copies an element under another name.
    pub fn copy_as(&mut self, name: &str, element: &Element<'_>) {
        self.header(element.kind(), name);
        self.bytes.extend_from_slice(element.value_bytes());
    }

    /// Writes one element.
    #[inline]
    pub fn append(&mut self, name: &str, value: RawBsonRef<'_>) {
        self.header(value.element_type(), name);
        append_value(value, &mut self.bytes);
    }

    /// Begins an embedded document.
    pub fn begin_document(&mut self, name: &str) -> ContainerStart {
        self.begin(ElementType::EmbeddedDocument, name)
    }

    /// Begins an array; its members are named by their positions.
    pub fn begin_array(&mut self, name: &str) -> ContainerStart {
        self.begin(ElementType::Array, name)
    }

    /// Begins a container of either kind.
    #[inline]
    pub fn begin(&mut self, kind: ElementType, name: &str) -> ContainerStart {
        let element = self.bytes.len();
        self.header(kind, name);
        let length = self.bytes.len();
        self.bytes.extend([0; 4]);
        ContainerStart { element, length }
    }

    /// Writes the length and the terminator of a container around the elements that `write` adds.
    #[inline]
    pub fn framed<T>(&mut self, write: impl FnOnce(&mut DocumentWriter) -> T) -> T {
        let start = self.bytes.len();
        self.bytes.extend([0; 4]);
        let result = write(self);
        self.bytes.push(0);
        self.set_length(start);
        result
    }

    /// Whether nothing was written since `begun`.
    pub fn nothing_since(&self, begun: ContainerStart) -> bool {
        self.bytes.len() == begun.length + 4
    }

    /// Ends the container that started at `begun`.
    #[inline]
    pub fn end(&mut self, begun: ContainerStart) {
        self.bytes.push(0);
        self.set_length(begun.length);
    }

    /// Discards the container that started at `begun`, including its name.
    pub fn undo(&mut self, begun: ContainerStart) {
        self.bytes.truncate(begun.element);
    }

    /// Terminates and returns the document.
    pub fn finish(mut self) -> RawDocumentBuf {
        assert!(self.open.is_empty(), "every opened container is closed");
        self.bytes.push(0);
        steps::add(self.bytes.len());
        self.set_length(0);
        RawDocumentBuf::from_bytes(self.bytes).expect("length and terminator were just written")
    }

    #[inline]
    fn set_length(&mut self, start: usize) {
        let length = i32::try_from(self.bytes.len() - start)
            .expect("inputs are bounded far below 2 GiB")
            .to_le_bytes();
        self.bytes[start..start + 4].copy_from_slice(&length);
    }

    fn header(&mut self, kind: ElementType, name: &str) {
        self.bytes.push(kind as u8);
        self.bytes.extend_from_slice(name.as_bytes());
        self.bytes.push(0);
    }
}

/// Typed methods. With these, the writer tracks the open containers itself, and truncates a name at
/// its first NUL.
impl DocumentWriter {
    /// Writes any value.
    #[inline]
    pub fn value(&mut self, name: &str, value: RawBsonRef<'_>) {
        self.append(before_nul(name), value);
    }

    /// Writes a 32-bit integer.
    pub fn i32(&mut self, name: &str, value: i32) {
        self.value(name, RawBsonRef::Int32(value));
    }

    /// Writes a 64-bit integer.
    pub fn i64(&mut self, name: &str, value: i64) {
        self.value(name, RawBsonRef::Int64(value));
    }

    /// Writes a double.
    pub fn double(&mut self, name: &str, value: f64) {
        self.value(name, RawBsonRef::Double(value));
    }

    /// Writes a boolean.
    pub fn bool(&mut self, name: &str, value: bool) {
        self.value(name, RawBsonRef::Boolean(value));
    }

    /// Writes null.
    pub fn null(&mut self, name: &str) {
        self.value(name, RawBsonRef::Null);
    }

    /// Writes a string.
    pub fn string(&mut self, name: &str, value: &str) {
        self.value(name, RawBsonRef::String(value));
    }

    /// Writes an ObjectId.
    pub fn object_id(&mut self, name: &str, value: ObjectId) {
        self.value(name, RawBsonRef::ObjectId(value));
    }

    /// Writes a date from milliseconds since 1970.
    pub fn date(&mut self, name: &str, value: i64) {
        self.value(name, RawBsonRef::DateTime(DateTime::from_millis(value)));
    }

    /// Writes a timestamp.
    pub fn timestamp(&mut self, name: &str, value: Timestamp) {
        self.value(name, RawBsonRef::Timestamp(value));
    }

    /// Writes binary data of the generic subtype.
    pub fn binary(&mut self, name: &str, value: &[u8]) {
        self.value(name, binary(BinarySubtype::Generic, value));
    }

    /// Writes binary data of subtype 4.
    pub fn uuid(&mut self, name: &str, value: &[u8; 16]) {
        self.value(name, binary(BinarySubtype::Uuid, value));
    }

    /// Writes a whole document.
    pub fn document(&mut self, name: &str, value: &RawDocument) {
        self.value(name, RawBsonRef::Document(value));
    }

    /// Opens an embedded document, until [`DocumentWriter::close`].
    pub fn open_document(&mut self, name: &str) {
        let start = self.begin_document(before_nul(name));
        self.open.push((start, 0));
    }

    /// Opens an array, until [`DocumentWriter::close`].
    pub fn open_array(&mut self, name: &str) {
        let start = self.begin_array(before_nul(name));
        self.open.push((start, 0));
    }

    /// Opens a document as the next element of the open array.
    pub fn push_open_document(&mut self) {
        let element = self.bytes.len();
        self.index_header(ElementType::EmbeddedDocument);
        let length = self.bytes.len();
        self.bytes.extend([0; 4]);
        self.open.push((ContainerStart { element, length }, 0));
    }

    /// Closes the innermost open document or array.
    pub fn close(&mut self) {
        let (start, _) = self.open.pop().expect("a container is open");
        self.end(start);
    }

    /// Pushes a document onto the open array.
    pub fn push_document(&mut self, value: &RawDocument) {
        self.push(RawBsonRef::Document(value));
    }

    /// Pushes a string onto the open array.
    pub fn push_string(&mut self, value: &str) {
        self.push(RawBsonRef::String(value));
    }

    /// Pushes a 32-bit integer onto the open array.
    pub fn push_i32(&mut self, value: i32) {
        self.push(RawBsonRef::Int32(value));
    }

    /// Pushes a 64-bit integer onto the open array.
    pub fn push_i64(&mut self, value: i64) {
        self.push(RawBsonRef::Int64(value));
    }

    /// Pushes binary data of the generic subtype onto the open array.
    pub fn push_binary(&mut self, value: &[u8]) {
        self.push(binary(BinarySubtype::Generic, value));
    }

    #[inline]
    fn push(&mut self, value: RawBsonRef<'_>) {
        self.index_header(value.element_type());
        append_value(value, &mut self.bytes);
    }

    fn index_header(&mut self, kind: ElementType) {
        let (_, pushed) = self.open.last_mut().expect("an array is open");
        let index = std::mem::replace(pushed, *pushed + 1);
        self.member_header(kind, index);
    }

    /// Writes the type and name of the array member at `index`. Its value must follow.
    #[inline]
    pub fn member_header(&mut self, kind: ElementType, mut index: usize) {
        self.bytes.push(kind as u8);
        let start = self.bytes.len();
        loop {
            self.bytes.push(b'0' + (index % 10) as u8);
            index /= 10;
            if index == 0 {
                break;
            }
        }
        self.bytes[start..].reverse();
        self.bytes.push(0);
    }
}

fn before_nul(name: &str) -> &str {
    let end = name.bytes().position(|byte| byte == 0);
    &name[..end.unwrap_or(name.len())]
}

fn binary(subtype: BinarySubtype, bytes: &[u8]) -> RawBsonRef<'_> {
    RawBsonRef::Binary(RawBinaryRef { subtype, bytes })
}

#[cfg(test)]
mod tests {
    use super::*;
    use bson::{Bson, Document, doc};

    fn read(writer: DocumentWriter) -> Document {
        Document::from_reader(writer.finish().as_bytes()).expect("sound BSON")
    }

    #[test]
    fn every_kind_of_value_reads_back() {
        let id = ObjectId::from_bytes([7; 12]);
        let mut writer = DocumentWriter::new();
        writer.i32("a", -1);
        writer.i64("b", 1 << 40);
        writer.double("c", 1.5);
        writer.bool("d", true);
        writer.null("e");
        writer.string("f", "é");
        writer.object_id("g", id);
        writer.date("h", 5);
        writer.timestamp(
            "i",
            Timestamp {
                time: 2,
                increment: 3,
            },
        );
        writer.open_array("j");
        for n in 0..12 {
            writer.push_i64(n);
        }
        writer.close();
        writer.open_document("k");
        writer.close();
        writer.open_array("l");
        writer.push_binary(b"bytes");
        writer.close();
        let read = read(writer);
        let numbers: Vec<Bson> = (0..12i64).map(Bson::Int64).collect();
        assert_eq!(
            read,
            doc! {
                "a": -1, "b": 1i64 << 40, "c": 1.5, "d": true, "e": null, "f": "é", "g": id,
                "h": bson::DateTime::from_millis(5), "i": Timestamp { time: 2, increment: 3 },
                "j": numbers, "k": {},
                "l": [bson::Binary { subtype: bson::spec::BinarySubtype::Generic, bytes: b"bytes".to_vec() }],
            }
        );
    }

    #[test]
    fn any_value_is_copied_as_it_is() {
        let source = bson::rawdoc! {
            "decimal": bson::Decimal128::from_bytes([1; 16]),
            "regex": bson::Regex { pattern: bson::raw::cstr!("a").to_owned(), options: bson::raw::cstr!("i").to_owned() },
            "array": [1, {"x": 2}],
            "max": bson::RawBson::MaxKey,
        };
        let mut writer = DocumentWriter::new();
        for element in source.iter() {
            let (key, value) = element.expect("sound BSON");
            writer.value(key.as_str(), value);
        }
        assert_eq!(writer.finish(), source);
    }
}
