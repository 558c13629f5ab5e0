//! Compares all keys and values of two backups, which shows what no query does: record ids, index
//! keys, sequences, and the results and errors in session records.
//!
//! Reads the files as `docs/internals/file_format.md` describes them, independently of the code
//! under test.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

const BACKUP_HEADER_BYTES: usize = 64;
/// The length of the replica set's name, which follows the header; zero in format 1.
const NAME_LENGTH_AT: usize = 58;
const CHUNK_HEADER_BYTES: usize = 28;
const COMPRESSED: u8 = 1;
const LAST_CHUNK: u8 = 2;
/// The applied position and the cluster time, which advance when a member starts.
const POSITION_KEYS: [&[u8]; 2] = [b"\x09a", b"\x09c"];
const DIFFERENCES_SHOWN_MAX: usize = 10;

/// Asserts that two backups hold the same state.
pub fn assert_same_state(expected: &Path, found: &Path) {
    let (expected, found) = (entries(expected), entries(found));
    assert!(expected.len() > 1_000, "the recorded backup has been read");
    let keys: BTreeSet<&Vec<u8>> = expected.keys().chain(found.keys()).collect();
    let show = |value: Option<&Vec<u8>>| value.map_or("nothing".to_owned(), |it| escaped(it));
    let differences: Vec<String> = keys
        .into_iter()
        .filter(|key| !POSITION_KEYS.contains(&key.as_slice()))
        .filter(|key| expected.get(*key) != found.get(*key))
        .map(|key| {
            let (expected, found) = (show(expected.get(key)), show(found.get(key)));
            format!(
                "{}\n  recorded {expected}\n  found    {found}",
                escaped(key)
            )
        })
        .collect();
    assert!(
        differences.is_empty(),
        "{} keys differ (see state_machine/src/keyspace.rs):\n{}",
        differences.len(),
        differences[..differences.len().min(DIFFERENCES_SHOWN_MAX)].join("\n")
    );
}

fn escaped(bytes: &[u8]) -> String {
    bytes.escape_ascii().to_string()
}

fn entries(backup: &Path) -> BTreeMap<Vec<u8>, Vec<u8>> {
    let file = std::fs::read(backup).expect("readable");
    let name_bytes = u16::from_le_bytes([file[NAME_LENGTH_AT], file[NAME_LENGTH_AT + 1]]);
    let mut rest = &file[BACKUP_HEADER_BYTES + usize::from(name_bytes)..];
    let mut entries = BTreeMap::new();
    loop {
        let header = take(&mut rest, CHUNK_HEADER_BYTES);
        let stored = take(&mut rest, length(&header[4..]));
        let plain = match header[1] {
            LAST_CHUNK => return entries,
            COMPRESSED => lz4_flex::block::decompress(stored, length(&header[8..])).expect("LZ4"),
            _ => stored.to_vec(),
        };
        let mut plain = plain.as_slice();
        while !plain.is_empty() {
            entries.insert(take_sized(&mut plain), take_sized(&mut plain));
        }
    }
}

fn length(bytes: &[u8]) -> usize {
    u32::from_le_bytes(*bytes.first_chunk().expect("a length")) as usize
}

fn take<'a>(bytes: &mut &'a [u8], count: usize) -> &'a [u8] {
    bytes.split_off(..count).expect("the file is complete")
}

fn take_sized(bytes: &mut &[u8]) -> Vec<u8> {
    let count = length(take(bytes, 4));
    take(bytes, count).to_vec()
}
