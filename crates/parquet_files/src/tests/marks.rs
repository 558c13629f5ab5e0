//! Types and indexes that only the metadata of Arrow or pandas records. `fixtures/generate.py`
//! shows the values that the files were written from.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bson::oid::ObjectId;
use bson::{Bson, DateTime, Document, doc};
use parquet::file::metadata::ParquetMetaDataReader;
use serde_json::json;

use super::layouts::{decimal, file_with};
use super::{file_of, read_with};
use crate::Nulls;

const SPAN_MICROSECONDS: i64 = 86_400_001_500;

fn date(text: &str) -> Bson {
    let date = DateTime::parse_rfc3339_str(format!("{text}Z"));
    date.expect("a date").into()
}

/// Asserts the documents, and that there is one notice for each of `notices`, which it contains.
#[track_caller]
fn check(file: &[u8], documents: &[Document], notices: &[&str]) {
    let (read, found) = read_with(file, Nulls::Keep).expect("readable");
    assert_eq!(read, documents);
    assert_eq!(found.len(), notices.len(), "{found:#?}");
    for (found, expected) in found.iter().zip(notices) {
        assert!(found.contains(expected), "{expected:?} is not in {found:?}");
    }
}

/// A file with one 64-bit column `v`, and one entry of metadata.
fn integers(values: &[i64], key: &str, metadata: &str) -> Vec<u8> {
    let levels = vec![0; values.len()];
    let column = (&levels[..], &levels[..], values, &[][..]);
    file_with("required int64 v;", &[column], &[(key, metadata)])
}

#[test]
fn pandas_types_and_a_named_range_index() {
    let mut rows = [
        doc! { "span": SPAN_MICROSECONDS, "zoned": date("2023-12-31T23:00:00"), "id": 10_i64 },
        doc! { "span": -SPAN_MICROSECONDS, "zoned": date("2024-01-01T23:00:00"), "id": 7_i64 },
    ];
    let span = r#""span": durations become numbers of microseconds"#;
    let zoned = r#""zoned": dates are in UTC; the time zone "Europe/Berlin" is not stored"#;
    check(
        include_bytes!("fixtures/fastparquet.parquet"),
        &rows,
        &[span, zoned],
    );

    rows[0].insert("month", date("2024-03-01T00:00:00"));
    rows[0].insert("bin", doc! { "left": 0_i64, "right": 1_i64 });
    rows[1].insert("month", Bson::Null);
    rows[1].insert("bin", doc! { "left": 1_i64, "right": 2_i64 });
    let month = r#""month": periods of frequency "M" become the dates at which they start"#;
    let notices = [r#""closed": "left""#, month, span, zoned];
    check(include_bytes!("fixtures/pandas.parquet"), &rows, &notices);
}

#[test]
fn fastparquet_durations_in_seconds_are_not_reported_as_microseconds() {
    let metadata = r#"{"columns": [{"name": "v", "numpy_type": "timedelta64[s]"}]}"#;
    let column = (&[0][..], &[0][..], &[1][..], &[][..]);
    let file = file_with(
        "required int64 v (TIME_MICROS);",
        &[column],
        &[("pandas", metadata)],
    );
    check(&file, &[doc! { "v": 1_i64 }], &["may count seconds"]);
}

#[test]
fn polars_128_bit_integers_are_exact() {
    let rows = [
        doc! { "signed": -2_i64, "unsigned": [2_i64], "span": 1_i64 },
        doc! {
            "signed": decimal("-18446744073709551616"),
            "unsigned": [decimal("9223372036854775808")],
            "span": null,
        },
        doc! { "signed": i128::MIN.to_string(), "unsigned": [u128::MAX.to_string()], "span": -1_i64 },
    ];
    let notices = [
        "numbers of milliseconds",
        "become strings",
        "become strings",
    ];
    check(include_bytes!("fixtures/polars.parquet"), &rows, &notices);
}

#[test]
fn extension_types_and_nested_durations() {
    let row = doc! {
        "_id": ObjectId::from_bytes(std::array::from_fn(|index| index as u8)),
        "price": decimal("1.50"),
        "flag": true,
        "tensor": [0, 1],
        "opaque": 7,
        "named": { "a": { "b": 1_i64 } },
        "pairs": [{ "key": 1, "value": 2_i64 }],
        "utc": date("1970-01-01T00:00:01"),
        "json": 1,
    };
    let notices = [
        r#""named.b": durations become numbers of seconds"#,
        r#""arrow.opaque" become their underlying Parquet type"#,
        r#""pairs.value": durations become numbers of nanoseconds"#,
        r#"flat arrays; its parameters are not stored: {"shape":[2,1]"#,
    ];
    check(include_bytes!("fixtures/pyarrow.parquet"), &[row], &notices);
}

#[test]
fn temporal_types_without_a_parquet_annotation() {
    let rows = [
        doc! { "at": date("1969-12-31T23:59:59"), "day": date("1970-01-02T00:00:00"), "time": 5 },
        doc! { "at": 1_i64 << 62, "day": date("1970-01-01T00:00:00"), "time": 6 },
    ];
    let notices = ["times of day become numbers of seconds", "remain integers"];
    check(
        include_bytes!("fixtures/unannotated.parquet"),
        &rows,
        &notices,
    );
}

#[test]
fn a_period_is_the_date_at_which_it_starts() {
    let file = |frequency: &str, ordinals: &[i64]| {
        let column = json!({ "name": "v", "numpy_type": format!("period[{frequency}]") });
        integers(
            ordinals,
            "pandas",
            &json!({ "columns": [column] }).to_string(),
        )
    };
    // The dates are pandas' `Period(ordinal=-4, freq=...).start_time`.
    for (frequency, start) in [
        ("Y-JUN", "1965-07-01T00:00:00"),
        ("Q-MAR", "1968-04-01T00:00:00"),
        ("2M", "1969-09-01T00:00:00"),
        ("W-SUN", "1969-11-24T00:00:00"),
        ("W-SAT", "1969-11-30T00:00:00"),
        ("B", "1969-12-26T00:00:00"),
        ("D", "1969-12-28T00:00:00"),
        ("h", "1969-12-31T20:00:00"),
        ("15min", "1969-12-31T23:56:00"),
        ("s", "1969-12-31T23:59:56"),
    ] {
        check(
            &file(frequency, &[-4]),
            &[doc! { "v": date(start) }],
            &["start"],
        );
        let extremes = [i64::MIN, i64::MAX];
        let rows = extremes.map(|it| doc! { "v": it });
        check(
            &file(frequency, &extremes),
            &rows,
            &["start", "remain integers"],
        );
    }
    let truncated = [doc! { "v": date("1969-12-31T23:59:59.999") }];
    check(&file("ns", &[-4]), &truncated, &["start", "truncated"]);
    check(&file("C", &[-4]), &[doc! { "v": -4_i64 }], &["ordinals"]);
}

#[test]
fn a_range_index_that_cannot_be_imported_leaves_a_notice() {
    let cases: [(_, _, &[&str]); 8] = [
        (None, [0, 1, 1], &[]),
        (None, [5, 6, 1], &["it has no name"]),
        (Some("id"), [0, 2, 1], &["its length differs"]),
        (
            Some("id"),
            [i64::MAX, i64::MIN, -1],
            &["its length differs"],
        ),
        (Some("id"), [0, 1, 0], &["malformed"]),
        (Some("v"), [0, 1, 1], &["a column has the same name"]),
        (Some("a\0"), [0, 1, 1], &["not a valid field name"]),
        (Some("_id"), [0, 1, 1], &["to_parquet(index=True)"]),
    ];
    for (name, [start, stop, step], notices) in cases {
        let range =
            json!({ "kind": "range", "name": name, "start": start, "stop": stop, "step": step });
        let metadata = json!({ "index_columns": [range] }).to_string();
        check(
            &integers(&[9], "pandas", &metadata),
            &[doc! { "v": 9_i64 }],
            notices,
        );
    }
}

#[test]
fn pandas_metadata_may_hold_nan_and_infinity() {
    let metadata = r#" {
        "attributes": {"x": NaN, "index_columns": [Infinity, -Infinity], "y": "\"}],:\\"},
        "index_columns" : [ {"kind": "range", "name": "NaN, \u00fc", "start": 5, "stop": 6, "step": 1} ]
    } "#;
    let rows = [doc! { "v": 9_i64, "NaN, ü": 5_i64 }];
    check(&integers(&[9], "pandas", metadata), &rows, &[]);
}

#[test]
fn large_pandas_metadata_is_searched_in_place() {
    let (many, deep) = (r#"{"":0},"#.repeat(50_000), 50_000);
    let nested = "[".repeat(deep) + &"]".repeat(deep);
    let column = r#"{"name": "v", "numpy_type": "timedelta64[s]"}"#;
    let metadata = format!(r#"{{"columns": [{many} {nested}, {column}]}}"#);
    let file = integers(&[9], "pandas", &metadata);
    check(&file, &[doc! { "v": 9_i64 }], &["numbers of seconds"]);
}

#[test]
fn long_texts_are_truncated_in_notices() {
    let long = "x".repeat(10_000);
    let range = json!({ "kind": "range", "name": long, "start": 0, "stop": 1, "step": 1 });
    let period = json!({ "name": "v", "numpy_type": format!("period[{long}]") });
    let zoned =
        json!({ "name": "v", "numpy_type": "datetime64[ms]", "metadata": { "timezone": long } });
    for (metadata, value) in [
        (json!({ "index_columns": [range] }), Bson::Int64(0)),
        (json!({ "columns": [period] }), Bson::Int64(0)),
        (json!({ "columns": [zoned] }), date("1970-01-01T00:00:00")),
    ] {
        let file = integers(&[0], "pandas", &metadata.to_string());
        let truncated = format!("\"{}...\"", &long[..200]);
        check(&file, &[doc! { "v": value }], &[&truncated]);
    }
}

#[test]
fn malformed_or_stale_metadata_never_fails_an_import() {
    let rows = [doc! { "v": 9_i64 }];
    for key in ["pandas", "ARROW:schema"] {
        for metadata in ["", "{", "{a}", "[]", "AAAAAAAAAAAAAAAA"] {
            check(&integers(&[9], key, metadata), &rows, &["malformed"]);
        }
    }
    let odd = r#"{"columns": [1, {"name": "v", "numpy_type": "]"}], "index_columns": 1}"#;
    check(&integers(&[9], "pandas", odd), &rows, &[]);

    let fixture = file_of(include_bytes!("fixtures/polars.parquet"));
    let footer = ParquetMetaDataReader::new()
        .parse_and_finish(&fixture)
        .expect("a footer");
    let entries = footer
        .file_metadata()
        .key_value_metadata()
        .expect("metadata");
    let schema = entries.iter().find(|it| it.key == "ARROW:schema");
    let schema = schema.and_then(|it| it.value.as_deref()).expect("a schema");
    check(
        &integers(&[9], "ARROW:schema", schema),
        &rows,
        &["does not match"],
    );

    // The names match this schema, but the type of `signed` does not.
    let fields = "required int64 signed; repeated int64 unsigned;";
    let columns = [
        (&[0][..], &[0][..], &[1][..], &[][..]),
        (&[1], &[0], &[2], &[]),
    ];
    let message = STANDARD.decode(schema).expect("base64");
    for offset in 0..message.len() {
        let mut changed = message.clone();
        changed[offset] ^= 0xff;
        for message in [&changed[..], &message[..offset]] {
            let file = file_with(
                fields,
                &columns,
                &[("ARROW:schema", &STANDARD.encode(message))],
            );
            assert_eq!(
                super::read(&file),
                Ok(vec![doc! { "signed": 1_i64, "unsigned": [2_i64] }])
            );
        }
    }
}

#[test]
fn json_nests_as_deeply_as_a_stored_document() {
    let parse =
        |levels| crate::extended_json::parse(&("[".repeat(levels) + "1" + &"]".repeat(levels)));
    let expected = (0..179).fold(Bson::Int32(1), |inner, _| vec![inner].into());
    assert_eq!(parse(179).ok(), Some(expected));
    assert!(parse(100_000).is_err());
}
