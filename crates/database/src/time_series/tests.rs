//! `buckets.bson` holds documents `{bucket, measurements}`: a bucket as MongoDB 8.0 stored it, and
//! what MongoDB returned for it. Together they use every kind of delta and of interleaving.

use std::collections::BTreeMap;

use bson::spec::BinarySubtype;
use bson::{Binary, RawDocument, rawdoc};
use document::raw;

use super::buckets::unpack;

fn samples() -> Vec<&'static RawDocument> {
    let mut rest = &include_bytes!("buckets.bson")[..];
    let mut samples = Vec::new();
    while let Some(length) = rest.first_chunk() {
        let (sample, after) = rest.split_at(u32::from_le_bytes(*length) as usize);
        samples.push(RawDocument::from_bytes(sample).expect("a document"));
        rest = after;
    }
    samples
}

/// The top-level fields by name, for a comparison that ignores their order, because MongoDB returns
/// them in a different order.
fn fields(document: &RawDocument) -> BTreeMap<&str, &[u8]> {
    raw::elements(document)
        .map(|it| (it.name, it.bytes))
        .collect()
}

#[test]
fn buckets_unpack_to_what_mongodb_returns() {
    for sample in samples() {
        let bucket = sample.get_document("bucket").expect("a bucket");
        let unpacked = unpack(bucket, Some("m")).expect("a valid bucket");
        let expected = raw::members(sample.get_array("measurements").expect("measurements"));
        let expected = expected.filter_map(|it| it.as_document()).map(fields);
        let unpacked: Vec<_> = unpacked.iter().map(|it| fields(it)).collect();
        assert_eq!(unpacked, expected.collect::<Vec<_>>());
    }
}

#[test]
fn corrupt_columns_are_errors() {
    let unpack_column = |bytes: &[u8]| {
        let column = Binary {
            subtype: BinarySubtype::Column,
            bytes: bytes.to_vec(),
        };
        let bucket = rawdoc! { "control": { "version": 2 }, "data": { "v": column } };
        unpack(&bucket, None)
    };
    let data = samples()[0]
        .get_document("bucket")
        .and_then(|it| it.get_document("data"));
    for column in raw::elements(data.expect("columns")) {
        let bytes = column.value().as_binary().expect("compressed").bytes;
        for at in (0..bytes.len()).step_by(7) {
            assert!(unpack_column(&bytes[..at]).is_err(), "{}", column.name);
            // There is no checksum, so this may succeed, but it must not panic.
            let mut flipped = bytes.to_vec();
            flipped[at] ^= 0x55;
            drop(unpack_column(&flipped));
        }
    }
    // Each of these blocks stands for 1,920 rows.
    let endless = [0x80, 0xff, 0, 0, 0, 0, 0, 0, 0].repeat(1_000);
    let error = unpack_column(&endless).expect_err("too many rows");
    assert!(error.to_string().contains("too large"), "{error}");
}
