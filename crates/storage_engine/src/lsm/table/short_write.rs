//! Recognizes the wrong checksum that earlier releases recorded in the manifest for a table after a
//! short `write`.
//!
//! Their writer hashed a whole buffer even if the system accepted only a part, and hashed the rest
//! again when it was retried. Only large writes were affected, because small ones went through a
//! `BufWriter`, which always accepts them whole. The file itself is correct.

use std::ops::Range;

use xxhash_rust::xxh3::Xxh3Default;

use super::format_3::{VERSION, parse_frame};
use super::sections::{CONTENTS_MAGIC, Sections};

/// The capacity of the old writer's `BufWriter`. Writes of this size or more bypassed it.
const UNBUFFERED_BYTES_MIN: usize = u16::MAX as usize;
/// A write that runs out of space or is interrupted ends at a page boundary of the file.
const PAGE_BYTES: usize = 4096;

/// Whether `listed` is the checksum that the old writer would report for these bytes after one
/// short write at a page boundary; also true if `should_continue` cancels the search.
///
/// Checking only the block checksums would not be enough: it would also accept another member's
/// table with the same id.
pub(crate) fn explains(
    bytes: &[u8],
    listed: u128,
    mut should_continue: impl FnMut() -> bool,
) -> bool {
    for write in large_writes(bytes).unwrap_or_default() {
        let mut before = Xxh3Default::new();
        before.update(&bytes[..write.end]);
        let first_cut = (write.start + 1).next_multiple_of(PAGE_BYTES);
        for cut in (first_cut..write.end).step_by(PAGE_BYTES) {
            let mut hasher = before.clone();
            hasher.update(&bytes[cut..]);
            if hasher.digest128() == listed || !should_continue() {
                return true;
            }
        }
    }
    false
}

/// The parts of a table that bypassed the writer's buffer; `None` if a block is corrupt.
fn large_writes(table: &[u8]) -> Option<Vec<Range<usize>>> {
    // The partitions of an index or a filter are written together.
    let sections = Sections::of(table).ok()?;
    let sections = ["index", "filter"]
        .into_iter()
        .filter_map(|name| sections.find(name));
    let mut writes: Vec<_> = sections
        .map(|it| it.start as usize..it.end as usize)
        .collect();
    let mut rest = table;
    while !rest.starts_with(CONTENTS_MAGIC) {
        // Skip the one-byte `table_version` section, the only one that does not consist of blocks.
        rest = rest.strip_prefix(&[VERSION]).unwrap_or(rest);
        let (start, (_, payload, _)) = (table.len() - rest.len(), parse_frame(rest)?);
        writes.push(start + payload.start..start + payload.end);
        rest = &rest[payload.end..];
    }
    writes.retain(|write| write.len() >= UNBUFFERED_BYTES_MIN);
    Some(writes)
}

#[cfg(test)]
mod tests {
    use std::io::{self, Write};
    use std::path::Path;
    use std::sync::Arc;

    use lsm_tree::Checksum;
    use lsm_tree::checksum::ChecksummedWriter;
    use xxhash_rust::xxh3::xxh3_128;

    use super::*;
    use crate::integrity::verify_table;
    use crate::lsm::table::TableStore;
    use crate::{Engine, LsmEngine, Options};

    /// A table with one large block.
    fn table(dir: &Path, fill: u8) -> Vec<u8> {
        let engine = LsmEngine::open(dir, Options::default()).unwrap();
        engine.write(1, &[(b"key".to_vec(), Some(vec![fill; 100_000]))]);
        engine.flush_all().unwrap();
        std::fs::read(dir.join("tables/0")).unwrap()
    }

    /// A writer that makes one short write, which ends at the offset in the first field.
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
    fn the_wrong_checksum_of_an_earlier_release_matches_only_the_table_it_was_computed_for() {
        let (dir, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let mut bytes = table(dir.path(), 1);
        let listed = reported_after_short_write(&bytes).into_u128();
        let store = TableStore::new(Arc::new(platform::OsDisk), dir.path(), 0, None);
        assert_eq!(
            verify_table(&store, 0, listed, || true).unwrap(),
            bytes.len() as u64
        );
        bytes[50_000] ^= 1;
        for wrong in [bytes, table(other.path(), 2)] {
            std::fs::write(store.path(0), wrong).unwrap();
            verify_table(&store, 0, listed, || true).unwrap_err();
        }
    }
}
