//! Works around the checksum that `lsm-tree` reports for a table after a short `write`.
//!
//! Its writer hashes a whole buffer even if the system accepts only a part, and hashes the rest
//! again when it is retried. Small buffers pass through a `BufWriter`, which never accepts a part.
//! The file is correct, but earlier releases stored that wrong checksum in the manifest.

use std::fs::File;
use std::io::{self, Read, Seek};
use std::ops::Range;
use std::path::Path;

use lsm_tree::Checksum;
use lsm_tree::coding::Decode;
use lsm_tree::table::block::Header;
use xxhash_rust::xxh3::{Xxh3Default, xxh3_128};

use super::{CONTENTS_MAGIC, FORMAT_VERSION, hash, section_of};

/// The capacity of the writer's `BufWriter`.
const UNBUFFERED_BYTES_MIN: usize = u16::MAX as usize;
/// A write that runs out of space or is interrupted ends at a page boundary of the file.
const PAGE_BYTES: usize = 4096;

/// The checksum of a table that was just written, and is therefore in the page cache.
pub(crate) fn checksum_of_new_table(path: &Path, reported: Checksum) -> lsm_tree::Result<u128> {
    let mut file = File::open(path)?;
    let found = hash(&mut file, || true)?.expect("not interrupted");
    // A file that was corrupted on its way must not get a checksum that matches it.
    if found != reported.into_u128() && large_writes(&read_all(&mut file)?).is_none() {
        return Err(lsm_tree::Error::ChecksumMismatch {
            got: Checksum::from_raw(found),
            expected: reported,
        });
    }
    Ok(found)
}

/// Whether `listed` is what the writer reported for exactly these bytes after one short write at
/// a page boundary; also true if `go_on` ends the search.
///
/// Valid block checksums alone would not do: another member's table of the same number has them too.
pub(super) fn explains(
    file: &mut File,
    listed: u128,
    mut go_on: impl FnMut() -> bool,
) -> io::Result<bool> {
    let bytes = read_all(file)?;
    for write in large_writes(&bytes).unwrap_or_default() {
        let mut before = Xxh3Default::new();
        before.update(&bytes[..write.end]);
        let first_cut = (write.start + 1).next_multiple_of(PAGE_BYTES);
        for cut in (first_cut..write.end).step_by(PAGE_BYTES) {
            let mut hasher = before.clone();
            hasher.update(&bytes[cut..]);
            if hasher.digest128() == listed || !go_on() {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

fn read_all(file: &mut File) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    file.rewind()?;
    file.read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// The parts of a table that bypassed the writer's buffer; `None` if a block is corrupt.
fn large_writes(table: &[u8]) -> Option<Vec<Range<usize>>> {
    // The partitions of an index or a filter are written together.
    let sections = [&b"index"[..], b"filter"].map(|name| section_of(table, name));
    let mut writes: Vec<_> = sections.into_iter().flatten().collect();
    let mut rest = table;
    while !rest.starts_with(CONTENTS_MAGIC) {
        // The only section that does not consist of blocks.
        rest = rest.strip_prefix(&[FORMAT_VERSION]).unwrap_or(rest);
        let header = Header::decode_from(&mut rest).ok()?;
        let start = table.len() - rest.len();
        let payload;
        (payload, rest) = rest.split_at_checked(header.data_length as usize)?;
        if xxh3_128(payload) != header.checksum.into_u128() {
            return None;
        }
        writes.push(start..start + payload.len());
    }
    writes.retain(|write| write.len() >= UNBUFFERED_BYTES_MIN);
    Some(writes)
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use lsm_tree::checksum::ChecksummedWriter;

    use super::*;
    use crate::integrity::{ListedTable, verify_table};
    use crate::{Engine, LsmEngine, Options};

    /// A table with one large block.
    fn table(dir: &Path, fill: u8) -> Vec<u8> {
        let engine = LsmEngine::open(dir, Options::default()).unwrap();
        engine.write(1, &[(b"key".to_vec(), Some(vec![fill; 100_000]))]);
        engine.flush_all().unwrap();
        std::fs::read(dir.join("tables/0")).unwrap()
    }

    /// Ends one write at this offset.
    struct Short(usize, Vec<u8>);

    impl Write for Short {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let room = self.0.checked_sub(self.1.len()).filter(|room| *room > 0);
            self.1
                .write(&bytes[..bytes.len().min(room.unwrap_or(usize::MAX))])
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn reported_after_short_write(table: &[u8]) -> Checksum {
        let Range { start, end } = large_writes(table).unwrap().remove(0);
        let mut writer = ChecksummedWriter::new(Short(5 * PAGE_BYTES, Vec::new()));
        for part in [&table[..start], &table[start..end], &table[end..]] {
            writer.write_all(part).unwrap();
        }
        assert!(writer.inner_mut().1 == table);
        assert_ne!(writer.checksum().into_u128(), xxh3_128(table));
        writer.checksum()
    }

    #[test]
    fn a_new_table_gets_the_checksum_of_its_bytes_unless_they_are_corrupt() {
        let dir = tempfile::tempdir().unwrap();
        let (mut bytes, path) = (table(dir.path(), 1), dir.path().join("tables/0"));
        let reported = reported_after_short_write(&bytes);
        let checksum = checksum_of_new_table(&path, reported).unwrap();
        assert_eq!(checksum, xxh3_128(&bytes));
        bytes[50_000] ^= 1;
        std::fs::write(&path, bytes).unwrap();
        checksum_of_new_table(&path, reported).unwrap_err();
    }

    #[test]
    fn the_wrong_checksum_of_an_earlier_release_matches_only_the_table_it_was_computed_for() {
        let (dir, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let mut bytes = table(dir.path(), 1);
        let listed = ListedTable {
            path: dir.path().join("tables/0"),
            checksum: reported_after_short_write(&bytes).into_u128(),
            global_seqno: 0,
        };
        assert_eq!(verify_table(&listed, || true).unwrap(), bytes.len() as u64);
        bytes[50_000] ^= 1;
        for wrong in [bytes, table(other.path(), 2)] {
            std::fs::write(&listed.path, wrong).unwrap();
            verify_table(&listed, || true).unwrap_err();
        }
    }
}
