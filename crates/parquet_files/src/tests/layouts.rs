//! Layouts and types that only other writers produce, built from explicit levels and values.

use std::sync::Arc;

use bson::{Bson, DateTime, Decimal128, bson, doc};
use parquet::column::writer::ColumnWriter;
use parquet::data_type::{ByteArray, FixedLenByteArray};
use parquet::file::metadata::{KeyValue, ParquetMetaDataReader, ParquetMetaDataWriter};
use parquet::file::properties::WriterProperties;
use parquet::file::writer::SerializedFileWriter;
use parquet::schema::parser::parse_message_type;

use super::{read, read_with};
use crate::Nulls;

/// Definition levels, repetition levels, and values as integers or bytes.
type Column<'a> = (&'a [i16], &'a [i16], &'a [i64], &'a [&'a [u8]]);

fn file(fields: &str, columns: &[Column<'_>]) -> Vec<u8> {
    file_with(fields, columns, &[])
}

pub(super) fn file_with(
    fields: &str,
    columns: &[Column<'_>],
    metadata: &[(&str, &str)],
) -> Vec<u8> {
    let schema = parse_message_type(&format!("message m {{ {fields} }}")).expect("a schema");
    let properties = WriterProperties::builder()
        .set_column_dictionary_enabled("without_dictionary".into(), false)
        .build();
    let writer = SerializedFileWriter::new(Vec::new(), Arc::new(schema), Arc::new(properties));
    let mut writer = writer.expect("memory");
    for (key, value) in metadata {
        writer.append_key_value_metadata(KeyValue::new(key.to_string(), value.to_string()));
    }
    let mut group = writer.next_row_group().expect("memory");
    for (definitions, repetitions, integers, bytes) in columns {
        let mut column = group.next_column().expect("memory").expect("a column");
        let (definitions, repetitions) = (Some(*definitions), Some(*repetitions));
        let short: Vec<i32> = integers.iter().map(|it| *it as i32).collect();
        let bytes: Vec<ByteArray> = bytes.iter().map(|it| it.to_vec().into()).collect();
        let fixed: Vec<FixedLenByteArray> = bytes.iter().cloned().map(Into::into).collect();
        match column.untyped() {
            ColumnWriter::Int32ColumnWriter(it) => it.write_batch(&short, definitions, repetitions),
            ColumnWriter::Int64ColumnWriter(it) => {
                it.write_batch(integers, definitions, repetitions)
            }
            ColumnWriter::ByteArrayColumnWriter(it) => {
                it.write_batch(&bytes, definitions, repetitions)
            }
            ColumnWriter::FixedLenByteArrayColumnWriter(it) => {
                it.write_batch(&fixed, definitions, repetitions)
            }
            _ => panic!("no test has this type"),
        }
        .expect("matching levels");
        column.close().expect("memory");
    }
    group.close().expect("equal row counts");
    writer.into_inner().expect("memory")
}

pub(super) fn decimal(text: &str) -> Bson {
    Bson::Decimal128(text.parse::<Decimal128>().expect("a number"))
}

#[test]
fn legacy_lists_are_arrays() {
    let list = |inner: &str| format!("required group v (LIST) {{ {inner} }}");
    let structs = bson!([{ "n": 1 }, { "n": 2 }]);
    let cases = [
        ("repeated int32 v;".to_owned(), bson!([1, 2])),
        (
            "repeated group v { required int32 n; }".to_owned(),
            structs.clone(),
        ),
        (list("repeated int32 n;"), bson!([1, 2])),
        (
            list("repeated group bag { required int32 n; }"),
            bson!([1, 2]),
        ),
        (
            list("repeated group array { required int32 n; }"),
            structs.clone(),
        ),
        (
            list("repeated group v_tuple { required int32 n; }"),
            structs,
        ),
    ];
    for (schema, expected) in cases {
        let file = file(&schema, &[(&[1, 1, 0], &[0, 1, 0], &[1, 2], &[])]);
        let expected = vec![doc! { "v": expected }, doc! { "v": [] }];
        assert_eq!(read(&file), Ok(expected), "{schema}");
    }
    let nested = list("repeated group array (LIST) { repeated int32 array; }");
    let file = file(&nested, &[(&[2, 2, 1], &[0, 2, 1], &[1, 2], &[])]);
    assert_eq!(read(&file), Ok(vec![doc! { "v": [[1, 2], []] }]));
}

#[test]
fn maps_are_documents_if_their_keys_are_text() {
    let map = |outer: &str, key: &str, keys: &[&[u8]]| {
        let entry = format!("repeated group map {{ required {key}; optional int32 value; }}");
        let columns: [Column<'_>; 2] = [
            (&[1, 1], &[0, 1], &[7, 8], keys),
            (&[2, 1], &[0, 1], &[1], &[]),
        ];
        file(
            &format!("required group v ({outer}) {{ {entry} }}"),
            &columns,
        )
    };
    for outer in ["MAP", "MAP_KEY_VALUE"] {
        let file = map(outer, "binary key (UTF8)", &[b"a", b"b"]);
        assert_eq!(read(&file), Ok(vec![doc! { "v": { "a": 1, "b": null } }]));
        let (omitted, _) = read_with(&file, Nulls::Omit).expect("readable");
        assert_eq!(omitted, [doc! { "v": { "a": 1 } }]);
    }
    let entries = doc! { "v": [{ "key": 7, "value": 1 }, { "key": 8, "value": null }] };
    assert_eq!(read(&map("MAP", "int32 key", &[])), Ok(vec![entries]));
    let twice = read(&map("MAP", "binary key (UTF8)", &[b"a", b"a"]));
    assert_eq!(twice, Err("row 1: duplicate field \"a\"".to_owned()));
}

#[test]
fn logical_types_are_converted_exactly_or_with_a_notice() {
    let date = |at| Bson::DateTime(DateTime::from_millis(at));
    let wide = (10_i128.pow(37) + 1).to_be_bytes();
    let round = (-10_i128.pow(37)).to_be_bytes();
    let embedded = doc! { "a": 1 }.to_vec().expect("valid BSON");
    let cases: [(&str, i64, &[u8], Bson, bool); 13] = [
        (
            "int32 v (UINT_32)",
            -1,
            b"",
            4_294_967_295_i64.into(),
            false,
        ),
        (
            "int64 v (UINT_64)",
            -1,
            b"",
            decimal("18446744073709551615"),
            false,
        ),
        ("int32 v (DATE)", -1, b"", date(-86_400_000), false),
        (
            "int32 v (TIME_MILLIS)",
            3_723_004,
            b"",
            "01:02:03.004".into(),
            false,
        ),
        ("int64 v (TIMESTAMP_MICROS)", -2000, b"", date(-2), false),
        ("int64 v (TIMESTAMP(NANOS,false))", -1, b"", date(-1), true),
        ("int32 v (DECIMAL(5,3))", -50, b"", decimal("-0.050"), false),
        (
            "binary v (DECIMAL(38,37))",
            0,
            &round,
            decimal(&format!("-1.{:033}", 0)),
            false,
        ),
        (
            "binary v (DECIMAL(38,37))",
            0,
            &wide,
            format!("1.{:037}", 1).into(),
            true,
        ),
        (
            "fixed_len_byte_array(2) v (FLOAT16)",
            0,
            &[0x00, 0xbe],
            (-1.5).into(),
            false,
        ),
        ("binary v (ENUM)", 0, b"red", "red".into(), false),
        (
            "binary v (JSON)",
            0,
            b"[1, {\"$date\": \"1970-01-01T00:00:01Z\"}]",
            bson!([1, date(1000)]),
            false,
        ),
        ("binary v (BSON)", 0, &embedded, bson!({ "a": 1 }), false),
    ];
    for (column, integer, bytes, expected, has_notice) in cases {
        let file = file(
            &format!("optional {column};"),
            &[(&[1], &[0], &[integer], &[bytes])],
        );
        let (documents, notices) = read_with(&file, Nulls::Keep).expect(column);
        assert_eq!(documents, [doc! { "v": expected }], "{column}");
        assert_eq!(notices.len(), usize::from(has_notice), "{column}");
    }
}

#[test]
fn json_integers_that_are_rounded_leave_a_notice() {
    for (text, is_rounded) in [
        ("18446744073709551616", true),
        (r#"{"a\"": [1, -9223372036854775809]}"#, true),
        ("[18446744073709551615, -9223372036854775808]", false),
        ("[18446744073709551616.0, 18446744073709551616e0]", false),
        (r#""\" 18446744073709551616""#, false),
    ] {
        let file = file(
            "optional binary v (JSON);",
            &[(&[1], &[0], &[], &[text.as_bytes()])],
        );
        let (_, notices) = read_with(&file, Nulls::Keep).expect(text);
        assert_eq!(notices.concat().contains("64 bits"), is_rounded, "{text}");
    }
}

#[test]
fn invalid_values_are_reported_with_their_row_and_column() {
    for (annotation, value, cause) in [("UTF8", &b"\xff"[..], "UTF-8"), ("JSON", b"{", "JSON")] {
        let schema = format!("optional binary v ({annotation});");
        let error = read(&file(&schema, &[(&[0, 1], &[0, 0], &[], &[value])])).expect_err(cause);
        assert!(
            error.starts_with("row 2: column \"v\"") && error.contains(cause),
            "{error}"
        );
    }
    let large = vec![b'x'; 1 << 19];
    let mut repetitions = [1; 33];
    repetitions[0] = 0;
    let file = file(
        "repeated binary v;",
        &[(&[1; 33], &repetitions, &[], &[&large[..]; 33])],
    );
    assert_eq!(
        read(&file),
        Err("row 1: the document exceeds the limit of 16 MiB".to_owned())
    );
}

#[test]
fn json_with_too_many_values_is_rejected_before_it_is_parsed() {
    let commas = ",".repeat((8 << 20) + 1);
    let error = crate::extended_json::parse(&commas).expect_err("too large");
    assert!(error.to_string().contains("16 MiB"), "{error}");
    assert!(crate::extended_json::parse(&format!("\"\\\"{commas}\"")).is_ok());
}

#[test]
fn columns_that_disagree_about_a_list_are_corrupt() {
    let schema = "repeated group v { required int32 a; required int32 b; }";
    let (longer, shorter): (Column<'_>, Column<'_>) = (
        (&[1, 1, 1], &[0, 1, 0], &[1, 2, 3], &[]),
        (&[1, 1, 1], &[0, 0, 1], &[1, 2, 3], &[]),
    );
    for columns in [[longer, shorter], [shorter, longer]] {
        let error = read(&file(schema, &columns)).expect_err("corrupt");
        assert!(error.contains("levels are inconsistent"), "{error}");
    }
}

/// Splits a file into the bytes before its footer, and the footer.
fn split_footer(file: &[u8]) -> (&[u8], &[u8]) {
    let end = file.len() - 8;
    let size = u32::from_le_bytes(file[end..end + 4].try_into().expect("four bytes"));
    file[..end].split_at(end - size as usize)
}

/// Replaces the first `old` in the footer with `new`.
fn with_footer_patch(file: &[u8], old: &[u8], new: &[u8]) -> Vec<u8> {
    let (data, footer) = split_footer(file);
    let found = footer.windows(old.len()).position(|it| it == old);
    let (before, rest) = footer.split_at(found.expect("the footer has these bytes"));
    let footer = [before, new, &rest[old.len()..]].concat();
    [data, &footer, &(footer.len() as u32).to_le_bytes(), b"PAR1"].concat()
}

#[test]
fn a_dremio_file_with_a_private_field_and_a_zero_dictionary_offset_is_read() {
    let plain = file(
        "optional int32 without_dictionary;",
        &[(&[1, 1], &[0, 0], &[7, 8], &[])],
    );
    let (data, footer) = split_footer(&plain);
    let metadata = ParquetMetaDataReader::decode_metadata(footer).expect("a footer");
    let mut group = metadata.row_group(0).clone();
    let chunk = &mut group.columns_mut()[0];
    assert_eq!(chunk.dictionary_page_offset(), None);
    let marked = (chunk.clone().into_builder())
        .set_dictionary_page_offset(Some(0))
        .set_bloom_filter_offset(Some(4))
        .set_bloom_filter_length(Some(0x12_3456));
    *chunk = marked.build().expect("a chunk");
    let metadata = metadata.into_builder().set_row_groups(vec![group]).build();
    let mut marked = data.to_vec();
    let writer = ParquetMetaDataWriter::new(&mut marked, &metadata);
    writer.finish().expect("memory");

    // In Thrift's compact protocol: field 15 as that length, and as a list of one structure.
    let length = [0x15, 0xac, 0xd1, 0x91, 0x01];
    let list = [0x19, 0x1c, 0x15, 0x02, 0x00];
    let dremio = with_footer_patch(&marked, &length, &list);
    assert!(ParquetMetaDataReader::decode_metadata(split_footer(&dremio).1).is_err());
    let rows = [7, 8].map(|value| doc! { "without_dictionary": value });
    assert_eq!(read(&dremio), Ok(rows.to_vec()));
}

#[test]
fn an_unknown_logical_type_is_read_as_its_physical_type() {
    let value = b"sixteen letters.";
    let uuid = file(
        "optional fixed_len_byte_array(16) v (UUID);",
        &[(&[1], &[0], &[], &[value])],
    );
    // In Thrift's compact protocol: member 14 of the union `LogicalType`, and member 60.
    let file = with_footer_patch(&uuid, &[0xec, 0, 0], &[0x0c, 120, 0, 0]);
    let (documents, notices) = read_with(&file, Nulls::Keep).expect("readable");
    assert_eq!(documents[0].get_binary_generic("v").expect("binary"), value);
    assert!(notices[0].contains("unknown logical type"), "{notices:?}");
}
