//! The archive format: a whole dump in one stream.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};

use bson::raw::RawDocument;
use bson::{RawDocumentBuf, rawdoc};
use crc_fast::{CrcAlgorithm, Digest};

use super::documents::{Damage, Documents};

/// The magic number at the start of an archive.
pub(crate) const MAGIC: u32 = 0x8199_e26d;
/// The marker that ends the archive header and each block of documents.
const TERMINATOR: u32 = u32::MAX;
const FORMAT_VERSION: &str = "0.1";

const CRC: CrcAlgorithm = CrcAlgorithm::Crc64Xz;

/// The checksum of all documents of a collection, stored in the collection's end marker.
type Checksum = Digest;

/// One collection's entry in the archive header.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ArchiveEntry {
    /// The database name; empty for the oplog.
    pub database: String,
    pub collection: String,
    /// The contents of the metadata file; empty if there is none, as for the oplog.
    pub metadata: String,
    pub kind: String,
}

impl ArchiveEntry {
    fn parse(document: &RawDocument) -> Result<ArchiveEntry, String> {
        let text = |field: &str| document.get_str(field).map(str::to_owned);
        let missing = |_| "an archive header entry lacks db or collection".to_owned();
        Ok(ArchiveEntry {
            database: text("db").map_err(missing)?,
            collection: text("collection").map_err(missing)?,
            metadata: text("metadata").unwrap_or_default(),
            kind: text("type").unwrap_or_default(),
        })
    }

    fn document(&self) -> RawDocumentBuf {
        rawdoc! {
            "db": &*self.database,
            "collection": &*self.collection,
            "metadata": &*self.metadata,
            "size": 0,
            "type": &*self.kind,
        }
    }
}

/// The next item of an archive.
#[derive(Debug)]
pub(crate) enum ArchiveItem {
    /// A document of the reader's current collection.
    Document(RawDocumentBuf),
    /// The current collection is complete, and its checksum matches.
    End,
}

/// Reads an archive sequentially.
pub(crate) struct ArchiveReader<R> {
    input: Documents<R>,
    pub entries: Vec<ArchiveEntry>,
    current: Option<(String, String)>,
    open: BTreeMap<(String, String), Checksum>,
    ended: usize,
}

impl<R: Read> ArchiveReader<R> {
    /// Reads the archive header.
    pub fn new(input: R) -> Result<ArchiveReader<R>, Damage> {
        let mut input = Documents::new(input);
        if input.length()? != Some(MAGIC) {
            return Err(input.damaged("invalid archive signature".to_owned()));
        }
        input.skip_marker();
        let mut entries = Vec::new();
        // The first document, which describes the tool and the server, is skipped.
        let mut is_first = true;
        loop {
            match input.length()? {
                None => return Err(input.cut_off("the archive header")),
                Some(TERMINATOR) => break,
                Some(length) => {
                    let document = input.document(length)?;
                    if !std::mem::take(&mut is_first) {
                        let entry = ArchiveEntry::parse(&document);
                        entries.push(entry.map_err(|it| input.damaged(it))?);
                    }
                }
            }
        }
        input.skip_marker();
        Ok(ArchiveReader {
            input,
            entries,
            current: None,
            open: BTreeMap::new(),
            ended: 0,
        })
    }

    /// The database and collection of the last item.
    pub fn current(&self) -> (&str, &str) {
        match &self.current {
            Some((database, collection)) => (database, collection),
            None => ("", ""),
        }
    }

    /// The next item; `None` at the end of the archive.
    pub fn next(&mut self) -> Result<Option<ArchiveItem>, Damage> {
        loop {
            match (self.input.length()?, &self.current) {
                (None, None) => return self.finish(),
                (None, Some(_)) => return Err(self.input.cut_off("collection data")),
                (Some(TERMINATOR), Some(_)) => {
                    self.input.skip_marker();
                    self.current = None;
                }
                (Some(length), None) => {
                    let head = self.input.document(length)?;
                    if self.begin(&head)? {
                        return Ok(Some(ArchiveItem::End));
                    }
                }
                (Some(length), Some(current)) => {
                    let document = self.input.document(length)?;
                    let Some(checksum) = self.open.get_mut(current) else {
                        let reason = "documents follow the end marker of their collection";
                        return Err(self.input.damaged(reason.to_owned()));
                    };
                    checksum.update(document.as_bytes());
                    return Ok(Some(ArchiveItem::Document(document)));
                }
            }
        }
    }

    /// Processes a block header. Returns whether the block is a collection's end marker.
    fn begin(&mut self, head: &RawDocument) -> Result<bool, Damage> {
        let entry = ArchiveEntry::parse(head);
        let entry = entry.map_err(|_| {
            self.input
                .damaged("a block has no collection name".to_owned())
        })?;
        let name = (entry.database, entry.collection);
        self.current = Some(name.clone());
        if !head.get_bool("EOF").unwrap_or(false) {
            self.open.entry(name).or_insert_with(|| Checksum::new(CRC));
            return Ok(false);
        }
        let expected = head.get_i64("CRC").unwrap_or_default().cast_unsigned();
        let found = self
            .open
            .remove(&name)
            .unwrap_or_else(|| Checksum::new(CRC));
        if found.finalize() != expected {
            let reason = format!("checksum mismatch in {}.{}", name.0, name.1);
            return Err(self.input.damaged(reason));
        }
        self.ended += 1;
        Ok(true)
    }

    fn finish(&mut self) -> Result<Option<ArchiveItem>, Damage> {
        match self.open.is_empty() && self.ended >= self.entries.len() {
            true => Ok(None),
            false => Err(self.input.cut_off("one or more collections")),
        }
    }
}

/// Writes an archive, in which the blocks of different collections may be interleaved.
pub(crate) struct ArchiveWriter {
    entries: Vec<ArchiveEntry>,
    checksums: Vec<Checksum>,
}

impl ArchiveWriter {
    pub fn new(entries: Vec<ArchiveEntry>) -> ArchiveWriter {
        ArchiveWriter {
            checksums: entries.iter().map(|_| Checksum::new(CRC)).collect(),
            entries,
        }
    }

    /// The archive header. Up to `jobs` collections may be interleaved.
    pub fn head(&self, server_version: &str, tool_version: &str, jobs: usize) -> Vec<u8> {
        let mut head = MAGIC.to_le_bytes().to_vec();
        let about = rawdoc! {
            "concurrent_collections": i32::try_from(jobs).unwrap_or(i32::MAX),
            "version": FORMAT_VERSION,
            "server_version": server_version,
            "tool_version": tool_version,
        };
        head.extend_from_slice(about.as_bytes());
        for entry in &self.entries {
            head.extend_from_slice(entry.document().as_bytes());
        }
        head.extend_from_slice(&TERMINATOR.to_le_bytes());
        head
    }

    /// Writes a block of documents of the collection at index `place`.
    pub fn piece(
        &mut self,
        place: usize,
        documents: &[u8],
        out: &mut impl Write,
    ) -> io::Result<()> {
        self.checksums[place].update(documents);
        self.name(place, None, out)?;
        out.write_all(documents)?;
        out.write_all(&TERMINATOR.to_le_bytes())
    }

    /// Writes the end marker of the collection at index `place`.
    pub fn end(&mut self, place: usize, out: &mut impl Write) -> io::Result<()> {
        let checksum = std::mem::replace(&mut self.checksums[place], Checksum::new(CRC));
        let checksum = checksum.finalize();
        // mongorestore cannot replay an oplog that has no block, even if it is empty.
        if checksum == 0 && self.entries[place].database.is_empty() {
            self.piece(place, &[], out)?;
        }
        self.name(place, Some(checksum), out)?;
        out.write_all(&TERMINATOR.to_le_bytes())
    }

    fn name(&self, place: usize, end: Option<u64>, out: &mut impl Write) -> io::Result<()> {
        let entry = &self.entries[place];
        let head = rawdoc! {
            "db": &*entry.database,
            "collection": &*entry.collection,
            "EOF": end.is_some(),
            "CRC": end.unwrap_or(0).cast_signed(),
        };
        out.write_all(head.as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(collection: &str) -> ArchiveEntry {
        ArchiveEntry {
            database: "shop".to_owned(),
            collection: collection.to_owned(),
            metadata: "{}".to_owned(),
            kind: "collection".to_owned(),
        }
    }

    fn archive() -> Vec<u8> {
        let mut writer = ArchiveWriter::new(vec![entry("a"), entry("b"), entry("empty")]);
        let mut out = writer.head("8.0.0", "1", 2);
        for (place, id) in [(0, 1), (1, 2), (0, 3)] {
            let documents = rawdoc! { "_id": id }.into_bytes();
            writer.piece(place, &documents, &mut out).expect("memory");
        }
        (0..3).for_each(|place| writer.end(place, &mut out).expect("memory"));
        out
    }

    fn read(bytes: &[u8]) -> Result<Vec<(String, i32)>, Damage> {
        let mut reader = ArchiveReader::new(bytes)?;
        let mut found = Vec::new();
        while let Some(item) = reader.next()? {
            if let ArchiveItem::Document(document) = item {
                let id = document.get_i32("_id").expect("it has one");
                found.push((reader.current().1.to_owned(), id));
            }
        }
        Ok(found)
    }

    #[test]
    fn an_archive_survives_a_round_trip() {
        let found = read(&archive()).expect("whole");
        let expected = [("a", 1), ("b", 2), ("a", 3)];
        assert_eq!(found, expected.map(|(name, id)| (name.to_owned(), id)));
        let bytes = archive();
        let reader = ArchiveReader::new(&*bytes).expect("a head");
        assert_eq!(reader.entries, [entry("a"), entry("b"), entry("empty")]);
    }

    #[test]
    fn truncation_and_checksum_mismatch_are_detected() {
        let whole = archive();
        for end in 0..whole.len() {
            read(&whole[..end]).expect_err("cut off");
        }
        let id_of_the_last = whole
            .windows(4)
            .rposition(|bytes| bytes == 3_i32.to_le_bytes())
            .expect("the document is there");
        let mut changed = whole;
        changed[id_of_the_last] = 9;
        let error = read(&changed).expect_err("another checksum").to_string();
        assert!(error.contains("checksum mismatch in shop.a"), "{error}");
    }
}
