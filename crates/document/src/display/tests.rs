//! The expected texts are those of mongod 8.0, unless a test says otherwise.

use bson::raw::{RawBson, RawDocumentBuf, RawJavaScriptCodeWithScope};
use bson::spec::BinarySubtype;
use bson::{Binary, DateTime, Timestamp, oid::ObjectId, rawbson, rawdoc};

use super::{computed, document, value};
use crate::extended_json::pointer;

fn binary(subtype: u8, bytes: &[u8]) -> RawBson {
    RawBson::Binary(Binary {
        subtype: BinarySubtype::from(subtype),
        bytes: bytes.to_vec(),
    })
}

fn check(cases: &[(RawBson, &str, &str)]) {
    for (given, as_stored, as_computed) in cases {
        let given = given.as_raw_bson_ref();
        assert_eq!(value(given), *as_stored);
        assert_eq!(computed(given), *as_computed);
    }
}

#[test]
fn doubles_have_16_or_6_digits() {
    check(&[
        (1.0.into(), "1.0", "1"),
        ((-0.0).into(), "-0.0", "-0"),
        ((0.1 + 0.2).into(), "0.3", "0.3"),
        ((1.0 / 3.0).into(), "0.3333333333333333", "0.333333"),
        (1e15.into(), "1000000000000000.0", "1e+15"),
        (1e16.into(), "1e+16.0", "1e+16"),
        (1e-5.into(), "1e-05.0", "1e-05"),
        (1.5e300.into(), "1.5e+300", "1.5e+300"),
        (5e-324.into(), "4.940656458412465e-324", "4.94066e-324"),
        (f64::NAN.into(), "nan.0", "nan"),
        (f64::NEG_INFINITY.into(), "-inf.0", "-inf"),
    ]);
}

#[test]
fn every_other_type_has_mongodbs_spelling() {
    let id = ObjectId::from_bytes([0xaa; 12]);
    let hex = "aaaaaaaaaaaaaaaaaaaaaaaa";
    let date = |millis| RawBson::DateTime(DateTime::from_millis(millis));
    let scoped = RawJavaScriptCodeWithScope {
        code: "f()".into(),
        scope: rawdoc! { "a": 1.0 },
    };
    let timestamp = Timestamp {
        time: 1,
        increment: 2,
    };
    check(&[
        (
            "a\"b\\\nनमस्ते".into(),
            "\"a\"b\\\nनमस्ते\"",
            "\"a\"b\\\nनमस्ते\"",
        ),
        (RawBson::Symbol("s".into()), "\"s\"", "Symbol(\"s\")"),
        (binary(0, b""), "BinData(0, )", "BinData(0, \"\")"),
        (
            binary(2, b"abc"),
            "BinData(2, 616263)",
            "BinData(2, \"03000000616263\")",
        ),
        (
            binary(4, b"aaa"),
            "BinData(4, 616161)",
            "BinData(4, \"616161\")",
        ),
        (
            binary(4, &[0xab; 16]),
            "UUID(\"abababab-abab-abab-abab-abababababab\")",
            "BinData(4, \"ABABABABABABABABABABABABABABABAB\")",
        ),
        (id.into(), &format!("ObjectId('{hex}')"), hex),
        (date(-5), "new Date(-5)", "1969-12-31T23:59:59.995Z"),
        (
            date(1_577_923_200_000),
            "new Date(1577923200000)",
            "2020-01-02T00:00:00.000Z",
        ),
        (
            RawBson::JavaScriptCode("f()".into()),
            "f()",
            "Code(\"f()\")",
        ),
        (
            RawBson::JavaScriptCodeWithScope(scoped),
            "CodeWScope( f(), { a: 1.0 })",
            "CodeWScope(\"f()\", { a: 1.0 })",
        ),
        (
            pointer("d.c", id).expect("a valid pointer"),
            &format!("DBRef('d.c',{hex})"),
            &format!("DBRef(\"d.c\", {hex})"),
        ),
        (timestamp.into(), "Timestamp(1, 2)", "Timestamp(1, 2)"),
        (
            rawbson!({ "a": [], "b": {}, "c": [1_i64, [true, null]] }),
            "{ a: [], b: {}, c: [ 1, [ true, null ] ] }",
            "{a: [], b: {}, c: [1, [true, null]]}",
        ),
    ]);
}

#[test]
fn long_stored_values_are_shortened() {
    let shown = |given: RawBson| value(given.as_raw_bson_ref());
    let x = |count| "x".repeat(count);
    assert_eq!(shown(x(159).into()), format!("\"{}\"", x(159)));
    assert_eq!(shown(x(160).into()), format!("\"{}...\"", x(150)));
    assert_eq!(shown(RawBson::JavaScriptCode(x(79))), x(79));
    assert_eq!(shown(RawBson::JavaScriptCode(x(80))), x(70) + "...");
    assert_eq!(
        shown(binary(0, &[0; 80])),
        format!("BinData(0, {})", "00".repeat(80))
    );
    assert_eq!(
        shown(binary(0, &[0; 81])),
        format!("BinData(0, {}...)", "00".repeat(70))
    );
    // MongoDB sends half of a character here.
    let text = format!("a{}", "é".repeat(200));
    assert_eq!(shown(text.into()), format!("\"a{}...\"", "é".repeat(74)));
}

#[test]
fn deep_and_malformed_contents_are_omitted() {
    let nested = |levels| (0..levels).fold(rawdoc! { "z": 1 }, |inner, _| rawdoc! { "a": inner });
    assert!(document(&nested(100)).contains("{ z: 1 }"));
    assert!(document(&nested(101)).contains("a: { ... }"));

    let mut bytes = rawdoc! { "a": 1, "b": 2 }.into_bytes();
    bytes[11] = 0x55;
    let malformed = RawDocumentBuf::from_bytes(bytes).expect("the frame is intact");
    assert_eq!(document(&malformed), "{ a: 1, ... }");
}
