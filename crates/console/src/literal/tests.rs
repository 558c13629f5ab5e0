use bson::{DateTime, Decimal128, RawBsonRef, rawbson, rawdoc};
use document::raw::identical;

use super::*;

fn assert_round_trip(value: RawBsonRef<'_>) {
    for text in [line(value), indented(value)] {
        assert!(!text.contains(['\r', '\0']), "{text:?}");
        assert!(
            identical(parse(&text).expect(&text).value(), value),
            "{text}"
        );
    }
}

#[test]
fn numbers_have_the_type_that_they_are_written_in() {
    let parsed = parse("[1, 1.0, 1e3, Long(1), 9007199254740993, -0.0]").expect("valid");
    let expected = rawbson!([1, 1.0, 1000.0, 1_i64, 9_007_199_254_740_993_i64, -0.0]);
    assert!(identical(parsed.value(), expected.as_raw_bson_ref()));
}

#[test]
fn shell_syntax_and_extended_json_are_accepted() {
    for (text, expected) in [
        (
            "{a.b: 'x', /* c */ é: [1,], } // d",
            r#"{ "a.b": "x", "é": [ 1 ] }"#,
        ),
        (r"'\ud83d\ude00\x41\''", "\"😀A'\""),
        (r"/a[/]\/b/mi", r"/a[/]\/b/im"),
        (
            "new Date('2024-02-29')",
            r#"ISODate("2024-02-29T00:00:00Z")"#,
        ),
        (
            "ISODate('2024-01-01T01:00:00+01:00')",
            r#"ISODate("2024-01-01T00:00:00Z")"#,
        ),
        (
            r#"{"$date": {"$numberLong": "0"}}"#,
            r#"ISODate("1970-01-01T00:00:00Z")"#,
        ),
        (
            "{$binary: {base64: 'AQ==', subType: '80'}}",
            r#"BinData(128, "AQ==")"#,
        ),
        (
            "{$timestamp: {t: 4294967295, i: 2}}",
            "Timestamp(4294967295, 2)",
        ),
        (
            "{$regex: 'a', $options: 'i'}",
            r#"{ $regex: "a", $options: "i" }"#,
        ),
    ] {
        assert_eq!(line(parse(text).expect(text).value()), expected);
    }
}

#[test]
fn every_type_prints_as_it_was_written() {
    for text in [
        r#"{ b: 1, "2": 1, "1": 1, b: 2, "": {}, "a\"b": [] }"#,
        r#"[ NaN, -Infinity, 1e300, 5e-324, Decimal128("1.10"), Long("-9223372036854775808") ]"#,
        r#"[ null, undefined, true, MinKey(), MaxKey(), Code("f()"), BSONSymbol("s"), "\r\u0000" ]"#,
        r#"[ ObjectId("0123456789abcdef01234567"), new Date(9223372036854775807) ]"#,
        r#"[ UUID("01234567-89ab-cdef-0123-456789abcdef"), BinData(2, "AQ=="), BinData(4, "") ]"#,
        r#"[ RegExp("", ""), RegExp("a/b", "i"), RegExp("\r", ""), RegExp("*", "") ]"#,
        r#"Object({ $numberLong: "1" })"#,
        // A NaN with a payload, unsorted regex options, a DBPointer, and code with a scope.
        r#"[ BSON(1, "AQAAAAAA+H8="), BSON(11, "YQBtaQA=") ]"#,
        r#"[ BSON(12, "AgAAAGEAAAAAAAAAAAAAAAAA"), BSON(15, "DwAAAAIAAABhAAUAAAAA") ]"#,
    ] {
        let parsed = parse(text).expect(text);
        assert_eq!(line(parsed.value()), text);
        assert_round_trip(parsed.value());
    }
}

#[test]
fn arbitrary_bits_survive_printing() {
    for seed in 0..2000_u32 {
        let bits = xxhash_rust::xxh3::xxh3_128(&seed.to_le_bytes());
        let document = rawdoc! {
            "double": f64::from_bits(bits as u64),
            "decimal": Decimal128::from_bytes(bits.to_le_bytes()),
            "date": DateTime::from_millis(bits as i64 >> (seed % 64)),
            "text": String::from_utf8_lossy(&bits.to_le_bytes()).into_owned(),
        };
        assert_round_trip(RawBsonRef::Document(&document));
    }
}

#[test]
fn code_and_invalid_values_are_rejected() {
    let nested = ["[", "{a:", "Long(", "{$date:"].map(|open| open.repeat(10_000));
    let invalid = [
        "",
        "{a: 1 + 1}",
        "{a: b}",
        "f()",
        "() => 1",
        "{}; {}",
        "`a`",
        "'a",
        "/a",
        "[,]",
        r"'\ud83d'",
        r"'\d'",
        r"{'\u0000': 1}",
        "Int32(2147483648)",
        "Long(1.5)",
        "9223372036854775808",
        "1e999",
        "ISODate('2023-02-29')",
        "{$oid: 'x'}",
        "{$numberInt: '1', a: 1}",
        "BSON(2, '/////w==')",
        "BSON(10, 'CgA=')",
        "BSON(0, '')",
    ];
    for text in invalid.into_iter().chain(nested.iter().map(String::as_str)) {
        assert!(parse(text).is_err(), "{text:.40}");
    }
}

#[test]
fn an_error_has_its_position() {
    let error = parse("{\n  a: '😀' b: 1 }").err().expect("a missing comma");
    assert_eq!(
        error.to_string(),
        "expected ',' or '}' at line 2, column 10"
    );
    assert_eq!(error.offset, 12);
}
