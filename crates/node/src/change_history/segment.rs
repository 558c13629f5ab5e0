//! The segment files of the change history: a header followed by blocks. The file name is the log
//! index after which the segment starts.

use std::collections::VecDeque;
use std::io;
use std::path::Path;
use std::sync::Arc;

use platform::{Disk, DiskFile, FilePool, OpenOptions};

use super::block::{
    BLOCK_HEADER_BYTES, Block, BlockHeader, RECORD_HEADER_BYTES, block_length, damaged,
    decode_record_header, encode_record_header,
};
use super::reader::{Records, StoredBlock, read_part};
use super::{HistoryPart, HistoryPosition};

/// `magic 8 bytes · cluster 16 bytes · since u64`
const HEADER_BYTES: usize = 32;
const MAGIC: [u8; 8] = *b"CSCHANG1";
const EXTENSION: &str = ".changes";

/// The contents of a segment's header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SegmentName {
    pub cluster_id: [u8; 16],
    /// The segment holds the changes after this index.
    pub since: u64,
}

impl SegmentName {
    fn file_name(&self) -> String {
        format!("{:016x}{EXTENSION}", self.since)
    }

    fn since_of(file_name: &str) -> Option<u64> {
        let digits = file_name.strip_suffix(EXTENSION)?;
        let since = u64::from_str_radix(digits, 16).ok()?;
        (digits == format!("{since:016x}")).then_some(since)
    }

    fn encode(&self) -> [u8; HEADER_BYTES] {
        let mut bytes = [0; HEADER_BYTES];
        bytes[..8].copy_from_slice(&MAGIC);
        bytes[8..24].copy_from_slice(&self.cluster_id);
        bytes[24..].copy_from_slice(&self.since.to_le_bytes());
        bytes
    }
}

/// One segment file.
pub(super) struct Segment<D: Disk> {
    name: SegmentName,
    file: Arc<D::File>,
    blocks: Vec<Arc<StoredBlock<D::File>>>,
    bytes: u64,
    until: u64,
    first_ms: i64,
    last_ms: i64,
    is_synced: bool,
}

impl<D: Disk> Segment<D> {
    pub fn create(disk: &D, directory: &Path, name: SegmentName) -> io::Result<Segment<D>> {
        if !disk.exists(directory)? {
            disk.create_dir_all(directory)?;
        }
        let options = OpenOptions {
            create: true,
            write: true,
            ..OpenOptions::default()
        };
        let file = disk.open_pooled(
            &directory.join(name.file_name()),
            options,
            FilePool::History,
        )?;
        file.set_len(0)?;
        file.write_all_at(&name.encode(), 0)?;
        Ok(Segment {
            name,
            file: Arc::new(file),
            blocks: Vec::new(),
            bytes: HEADER_BYTES as u64,
            until: name.since,
            first_ms: 0,
            last_ms: 0,
            is_synced: false,
        })
    }

    pub fn since(&self) -> u64 {
        self.name.since
    }

    /// All changes up to this index are in this file or before it.
    pub fn until(&self) -> u64 {
        self.until
    }

    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    pub fn first_ms(&self) -> i64 {
        self.first_ms
    }

    pub fn last_ms(&self) -> i64 {
        self.last_ms
    }

    pub fn file_name(&self) -> String {
        self.name.file_name()
    }

    /// Appends a block that completes the history up to `until`, unless it would add nothing.
    pub fn write(&mut self, block: &Block, until: u64) -> io::Result<()> {
        if block.bytes() == 0 && until == self.until {
            return Ok(());
        }
        let (header, bytes) = block.encode(until)?;
        self.file.write_all_at(&bytes, self.bytes)?;
        self.add(&header);
        self.is_synced = false;
        Ok(())
    }

    /// Writes the next bytes of a large record, which has its own block. Returns the writer if the
    /// record is still incomplete. The block header is written last, so recovery never takes an
    /// unfinished record for a valid block.
    pub fn write_fragment(
        &mut self,
        mut writer: RecordWriter,
        bytes: &[u8],
    ) -> io::Result<Option<RecordWriter>> {
        let start = self.bytes + (BLOCK_HEADER_BYTES + RECORD_HEADER_BYTES) as u64;
        self.file
            .write_all_at(bytes, start + u64::from(writer.written))?;
        self.is_synced = false;
        writer.header.checksum = crc32c::crc32c_append(writer.header.checksum, bytes);
        writer.written += block_length(bytes.len())?;
        if writer.written < writer.length {
            return Ok(Some(writer));
        }
        let record_header = encode_record_header(writer.header.until, writer.length);
        let headers = [&writer.header.encode()[..], &record_header].concat();
        self.file.write_all_at(&headers, self.bytes)?;
        self.add(&writer.header);
        Ok(None)
    }

    /// Removes the fragments of a record that will not be finished.
    pub fn discard_unfinished(&mut self) -> io::Result<()> {
        self.file.set_len(self.bytes)
    }

    fn next_block(&self, header: &BlockHeader) -> StoredBlock<D::File> {
        StoredBlock::new(
            self.file.clone(),
            self.bytes + BLOCK_HEADER_BYTES as u64,
            *header,
        )
    }

    fn add(&mut self, header: &BlockHeader) {
        self.blocks.push(Arc::new(self.next_block(header)));
        self.bytes += BLOCK_HEADER_BYTES as u64 + u64::from(header.bytes);
        self.until = header.until;
        if header.first_ms != 0 {
            if self.first_ms == 0 {
                self.first_ms = header.first_ms;
            }
            self.last_ms = header.last_ms;
        }
    }

    /// Returns the file if it has unsynced writes, and marks it as synced. The caller must sync it.
    pub fn take_unsynced(&mut self) -> Option<Arc<D::File>> {
        let is_synced = std::mem::replace(&mut self.is_synced, true);
        (!is_synced).then(|| self.file.clone())
    }

    /// A reader of the block that covers the entry after `index`, if this segment has it.
    pub fn reader(&self, index: u64) -> Option<BlockReader<D>> {
        let place = self
            .blocks
            .partition_point(|block| block.header.until <= index);
        Some(BlockReader {
            block: self.blocks.get(place)?.clone(),
            previous: self.blocks[..place].last().cloned(),
        })
    }

    fn open(disk: &D, directory: &Path, name: SegmentName) -> io::Result<Segment<D>> {
        let options = OpenOptions {
            write: true,
            ..OpenOptions::default()
        };
        let file = disk.open_pooled(
            &directory.join(name.file_name()),
            options,
            FilePool::History,
        )?;
        let mut header = [0; HEADER_BYTES];
        let read = file.read_at(&mut header, 0)?;
        if read < HEADER_BYTES || header != name.encode() {
            return Err(damaged(format!(
                "{} is corrupt or belongs to another cluster",
                name.file_name()
            )));
        }
        Ok(Segment {
            name,
            file: Arc::new(file),
            blocks: Vec::new(),
            bytes: HEADER_BYTES as u64,
            until: name.since,
            first_ms: 0,
            last_ms: 0,
            is_synced: true,
        })
    }

    /// Reads the block header that follows the known blocks. A header whose log index decreases is
    /// treated as the end of the segment, because readers find blocks by binary search and would
    /// otherwise skip records.
    fn next_header(&self) -> io::Result<Option<BlockHeader>> {
        let mut bytes = [0; BLOCK_HEADER_BYTES];
        if self.file.read_at(&mut bytes, self.bytes)? < BLOCK_HEADER_BYTES {
            return Ok(None);
        }
        Ok(BlockHeader::decode(&bytes).filter(|header| header.until >= self.until))
    }

    /// Finds the segment's end from its block headers.
    fn scan_block_headers(&mut self) -> io::Result<()> {
        while let Some(header) = self.next_header()? {
            self.add(&header);
        }
        Ok(())
    }

    /// Finds the segment's end, and truncates the records after `durable`, which replay rewrites.
    fn recover(&mut self, durable: u64) -> io::Result<()> {
        while let Some(header) = self.next_header()? {
            let block = self.next_block(&header);
            let mut records = match block.verified() {
                Err(error) if error.kind() == io::ErrorKind::InvalidData => break,
                verified => verified?,
            };
            if header.until > durable {
                let rest = records_up_to(durable, &mut records, header.first_ms)?;
                self.file.set_len(self.bytes)?;
                self.write(&rest, durable)?;
                return self.file.sync_data();
            }
            self.add(&header);
        }
        self.file.set_len(self.bytes)?;
        match self.until == durable {
            true => Ok(()),
            false => Err(damaged(format!(
                "{} ends at log index {}, but the storage engine is durable up to {durable}",
                self.file_name(),
                self.until
            ))),
        }
    }
}

/// The progress of a record that is written without being buffered.
pub(super) struct RecordWriter {
    /// The block header, whose checksum covers the bytes written so far.
    header: BlockHeader,
    length: u32,
    written: u32,
}

impl RecordWriter {
    /// Fails if the record is too large for a block.
    pub fn new(index: u64, time_ms: i64, length: usize) -> io::Result<RecordWriter> {
        let mut header = BlockHeader {
            bytes: block_length(RECORD_HEADER_BYTES + length)?,
            checksum: 0,
            until: index,
            first_ms: time_ms,
            last_ms: time_ms,
        };
        let length = block_length(length)?;
        header.checksum =
            crc32c::crc32c_append(header.checksum_seed(), &encode_record_header(index, length));
        Ok(RecordWriter {
            header,
            length,
            written: 0,
        })
    }

    /// The record's bytes written so far, and its total length.
    pub fn progress(&self) -> (u32, u32) {
        (self.written, self.length)
    }
}

/// Reads one block without holding the history's lock.
pub(super) struct BlockReader<D: Disk> {
    block: Arc<StoredBlock<D::File>>,
    previous: Option<Arc<StoredBlock<D::File>>>,
}

impl<D: Disk> BlockReader<D> {
    pub fn read(&self, at: HistoryPosition, bytes_max: usize) -> io::Result<HistoryPart> {
        // The search skipped the previous block based on its header alone. Verify that block: if
        // its header is corrupt, it may hold records that the reader needs.
        if let Some(previous) = &self.previous {
            previous.verified()?;
        }
        read_part(
            &mut self.block.verified()?,
            self.block.header.until,
            at,
            bytes_max,
        )
    }
}

/// Copies the records up to log index `last`.
fn records_up_to(last: u64, records: &mut impl Records, time_ms: i64) -> io::Result<Block> {
    let (mut block, mut start) = (Block::default(), RECORD_HEADER_BYTES);
    while start <= records.bytes()
        && let Some((index, length)) =
            decode_record_header(records.read(start - RECORD_HEADER_BYTES..start)?)
        && index <= last
    {
        if start + length > records.bytes() {
            return Err(damaged(format!("truncated record at log index {index}")));
        }
        block.push(index, time_ms, records.read(start..start + length)?);
        start += length + RECORD_HEADER_BYTES;
    }
    Ok(block)
}

pub(super) fn sync<D: Disk>(file: &Arc<D::File>) -> io::Result<()> {
    match file.sync_data() {
        // The file's pool has closed it, and synced it first.
        Err(error) if platform::is_descriptor_shortage(&error) => Ok(()),
        synced => synced,
    }
}

/// Opens the segments in log order, and discards the records after `durable`. Fails if the newest
/// segment ends before `durable`.
pub(super) fn open_all<D: Disk>(
    disk: &D,
    directory: &Path,
    cluster_id: [u8; 16],
    durable: u64,
) -> io::Result<VecDeque<Segment<D>>> {
    if !disk.exists(directory)? {
        return Ok(VecDeque::new());
    }
    let mut found: Vec<u64> = disk
        .list(directory)?
        .iter()
        .filter_map(|entry| SegmentName::since_of(&entry.name))
        .collect();
    found.sort_unstable();
    let newest = found.iter().copied().rfind(|since| *since <= durable);
    let mut segments = VecDeque::new();
    for since in found {
        let name = SegmentName { cluster_id, since };
        if since > durable {
            disk.remove_file(&directory.join(name.file_name()))?;
        } else {
            match Segment::open(disk, directory, name) {
                // A crash during a backfill can leave a torn segment. Deleting it may leave a gap,
                // which is handled below.
                Err(error)
                    if error.kind() == io::ErrorKind::InvalidData && Some(since) != newest =>
                {
                    disk.remove_file(&directory.join(name.file_name()))?;
                }
                opened => segments.push_back(opened?),
            }
        }
    }
    if let Some((last, before)) = segments.make_contiguous().split_last_mut() {
        last.recover(durable)?;
        before
            .iter_mut()
            .try_for_each(Segment::scan_block_headers)?;
    }
    // Segments before a gap are left from an unfinished backfill or a failed deletion.
    let gap = (1..segments.len()).rfind(|at| segments[at - 1].until() != segments[*at].since());
    for old in segments.drain(..gap.unwrap_or(0)) {
        disk.remove_file(&directory.join(old.file_name()))?;
    }
    Ok(segments)
}

/// Removes all segments, on a best-effort basis: `open_all` detects leftovers.
pub(super) fn remove_all<D: Disk>(disk: &D, directory: &Path) {
    for entry in disk.list(directory).unwrap_or_default() {
        if SegmentName::since_of(&entry.name).is_some() {
            drop(disk.remove_file(&directory.join(&entry.name)));
        }
    }
}
