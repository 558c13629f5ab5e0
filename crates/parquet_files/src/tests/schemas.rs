//! The inferred column types, the notices and the limits of a schema.

use bson::oid::ObjectId;
use bson::{Bson, DateTime, Decimal128, Document, Uuid, doc, rawdoc};
use parquet::file::metadata::ParquetMetaData;
use parquet::file::reader::{FileReader, SerializedFileReader};
use parquet::schema::printer::print_schema;

use super::{file_of, read, write, write_raw};

fn footer(file: &[u8]) -> ParquetMetaData {
    let reader = SerializedFileReader::new(file_of(file)).expect("a Parquet file");
    reader.metadata().clone()
}

fn decimal(text: &str) -> Bson {
    Bson::Decimal128(text.parse::<Decimal128>().expect("a number"))
}

/// Checks an exact round trip, and returns the number of columns and the notices.
fn exact(documents: &[Document]) -> (usize, Vec<String>) {
    let (file, notices) = write(documents, usize::MAX);
    assert!(read(&file).expect("readable") == documents);
    let columns = footer(&file).file_metadata().schema_descr().num_columns();
    (columns, notices)
}

fn numbered(count: usize, value: impl Into<Bson>) -> Document {
    let value = value.into();
    (0..count)
        .map(|it| (format!("k{it}"), value.clone()))
        .collect()
}

#[test]
fn fields_get_their_natural_types() {
    let documents = [
        doc! { "_id": ObjectId::new(), "long": 1, "double": 1, "price": 7, "none": null },
        doc! {
            "long": 1_i64, "double": 0.5, "price": decimal("1.25"), "at": DateTime::now(),
            "uuid": Uuid::new(), "items": [{ "ok": true }],
        },
    ];
    let (file, notices) = write(&documents, usize::MAX);
    assert_eq!(notices, Vec::<String>::new());
    let mut text = Vec::new();
    print_schema(&mut text, footer(&file).file_metadata().schema());
    let expected = "\
message schema {
  OPTIONAL BYTE_ARRAY _id (STRING);
  OPTIONAL INT64 long;
  OPTIONAL DOUBLE double;
  OPTIONAL FIXED_LEN_BYTE_ARRAY (16) price (DECIMAL(38,2));
  OPTIONAL INT32 none (UNKNOWN);
  OPTIONAL INT64 at (TIMESTAMP(MILLIS,true));
  OPTIONAL FIXED_LEN_BYTE_ARRAY (16) uuid (UUID);
  OPTIONAL group items (LIST) {
    REPEATED group list {
      OPTIONAL group element {
        OPTIONAL BOOLEAN ok;
      }
    }
  }
}
";
    assert_eq!(String::from_utf8_lossy(&text), expected);
}

#[test]
fn a_notice_names_each_json_field_and_the_reason() {
    let deep = (0..99).fold(Bson::Int32(1), |inner, _| vec![inner].into());
    let mut sparse = vec![Document::new(); 33_000];
    sparse.push(numbered(256, 1));
    let cases: [(Bson, Bson, &str); 13] = [
        (
            1.into(),
            "1".into(),
            "\"v\" is stored as JSON text: it has mixed types (int and string)",
        ),
        (vec![1].into(), 1.into(), "mixed types (array and int)"),
        (vec![1].into(), vec![true].into(), "\"v[]\""),
        (0.5.into(), ((1_i64 << 53) + 1).into(), "beyond 2^53"),
        (decimal("1E+30"), decimal("1E-8"), "more than 38 digits"),
        (decimal("1"), 0.5.into(), "(decimal and double)"),
        (DateTime::MAX.into(), Bson::Null, "years 1 to 9999"),
        (Bson::MinKey, Bson::Null, "Parquet has no minKey type"),
        (doc! {}.into(), Bson::Null, "only empty documents"),
        (
            doc! { "a": 1 }.into(),
            doc! { "A": 1 }.into(),
            "only in case",
        ),
        (
            numbered(257, 1).into(),
            Bson::Null,
            "more than 256 distinct",
        ),
        (deep, Bson::Null, "more than 16 levels"),
        (sparse.into(), Bson::Null, "lack most fields"),
    ];
    for (first, second, expected) in cases {
        let (columns, notices) = exact(&[doc! { "v": first }, doc! { "v": second }]);
        assert_eq!((columns, notices.len()), (1, 1), "{expected}");
        assert!(notices[0].contains(expected), "{expected}: {notices:?}");
    }
}

#[test]
fn a_document_id_is_json_only_if_a_struct_would_change_it() {
    for (first, second, is_json) in [
        (doc! { "a": 1, "b": 2 }, doc! { "b": 2, "a": 1 }, true),
        (doc! { "a": 1, "b": null }, doc! { "a": 1 }, true),
        (doc! { "a": [{ "b": null }] }, doc! { "a": [{}] }, true),
        (doc! { "a": 1 }, doc! { "a": 2.5 }, true),
        (
            doc! { "a": decimal("1E+3") },
            doc! { "a": decimal("1") },
            true,
        ),
        (doc! { "a": 1, "b": 2 }, doc! { "b": 2 }, false),
        (doc! { "a": 1, "b": null }, doc! { "a": 1, "b": 2 }, false),
    ] {
        let (_, notices) = exact(&[doc! { "_id": &first }, doc! { "_id": second }]);
        assert_eq!(
            notices.concat().starts_with("field \"_id\" is"),
            is_json,
            "{first}"
        );
    }
}

#[test]
fn top_level_fields_without_a_column_share_one() {
    let (columns, notices) = exact(&[numbered(1500, 1)]);
    assert_eq!(columns, 1000);
    assert!(notices[0].contains("\"_other_fields\": the file would have more than 1000"));
    let (columns, notices) = exact(&[doc! { "_other_fields": 1, "a": 2, "A": null, "": 4 }]);
    assert_eq!(columns, 3);
    assert!(notices[0].contains("\"_other_fields_\""), "{notices:?}");
}

#[test]
fn the_widest_documents_become_json_until_the_columns_fit() {
    // The second case also exceeds the number of fields that inference tracks.
    for inner in [10, 150] {
        let wide = numbered(200, numbered(inner, 1));
        let (columns, notices) = exact(&[doc! { "a": { "small": { "n": 1 }, "wide": wide } }]);
        assert_eq!((columns, notices.len()), (2, 1));
        assert!(notices[0].starts_with("field \"a.wide\""), "{notices:?}");
    }
}

#[test]
fn duplicate_names_are_written_and_rejected_on_reading() {
    for document in [
        rawdoc! { "a": 1, "a": 2 },
        rawdoc! { "d": { "a": 1, "a": 2 } },
    ] {
        let (file, notices) = write_raw(&[document], usize::MAX);
        assert!(notices[0].contains("the field \"a\" twice"), "{notices:?}");
        let error = read(&file).expect_err("a duplicate");
        assert!(error.starts_with("row 1: ") && error.contains("duplicate field \"a\""));
    }
}

#[test]
fn collections_without_fields_have_one_column() {
    assert_eq!(exact(&[]), (1, Vec::new()));
    assert_eq!(exact(&[doc! {}, doc! {}]), (1, Vec::new()));
}

#[test]
fn missing_fields_do_not_fill_row_groups() {
    let mut documents = vec![numbered(100, 1)];
    documents.extend((0..1000).map(|id| doc! { "k0": id }));
    // The 1,100 values take 8 bytes each; four bytes for each missing one would take 400 kB.
    assert_eq!(footer(&write(&documents, 12_000).0).num_row_groups(), 1);
    assert!(footer(&write(&documents, 3_000).0).num_row_groups() > 2);
}

#[test]
fn columns_have_statistics_unless_they_contain_nan() {
    let documents = [
        doc! { "a": 1.0, "b": 1.0 },
        doc! { "a": 2.0, "b": f64::NAN },
    ];
    let footer = footer(&write(&documents, usize::MAX).0);
    let columns = footer.row_group(0).columns().iter();
    let present: Vec<bool> = columns.map(|it| it.statistics().is_some()).collect();
    assert_eq!(present, [true, false]);
}
