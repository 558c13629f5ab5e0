//! Truncated and corrupt files, and an output that fails.

use std::io;

use bson::{Document, doc, rawdoc};

use super::{file_of, read, write};
use crate::{Error, Writer};

fn sample() -> Vec<u8> {
    let documents: Vec<Document> = (0..20)
        .map(|id| doc! { "_id": id, "a": [{ "s": format!("x{id}"), "b": true }, {}] })
        .collect();
    write(&documents, usize::MAX).0
}

#[test]
fn truncated_and_encrypted_files_are_rejected_with_the_cause() {
    let file = sample();
    for length in 0..file.len() {
        let error = read(&file[..length]).expect_err("truncated");
        let expected = if length < 4 {
            "not a Parquet"
        } else {
            "truncated"
        };
        assert!(error.contains(expected), "{length}: {error}");
    }
    let encrypted = read(b"PARE....PARE");
    assert_eq!(
        encrypted,
        Err("Parquet encryption is not supported".to_owned())
    );
}

#[test]
fn a_flipped_bit_never_changes_a_document() {
    let file = sample();
    let expected = read(&file).expect("intact");
    for offset in 0..file.len() {
        let mut changed = file.clone();
        changed[offset] ^= 1 << (offset % 8);
        if let Ok(documents) = read(&changed) {
            assert_eq!(documents, expected, "offset {offset}");
        }
    }
}

#[test]
fn without_a_checksum_a_changed_byte_gives_an_error_or_all_rows() {
    // Earlier releases wrote the same bytes without the checksum record.
    let mut file = sample();
    let record = file.windows(8).position(|it| it == b"CSTOREP1");
    let record = record.expect("a checksum");
    file.drain(record..record + 16);
    assert_eq!(read(&file), read(&sample()));
    let mut errors = 0;
    for offset in 0..file.len() {
        for mask in [0x01, 0xff] {
            let mut changed = file.clone();
            changed[offset] ^= mask;
            match read(&changed) {
                Ok(documents) => assert_eq!(documents.len(), 20, "offset {offset}"),
                Err(_) => errors += 1,
            }
        }
    }
    assert!(errors > file.len() / 2, "{errors} of {}", 2 * file.len());
}

#[test]
fn an_output_error_is_propagated() {
    let mut writer = Writer::new(file_of(&[]));
    writer.push(&rawdoc! { "a": 1 }).expect("valid BSON");
    let error = writer.finish(&mut [0_u8; 10][..], |_| {});
    assert!(matches!(error, Err(Error::Io(it)) if it.kind() == io::ErrorKind::WriteZero));
}
