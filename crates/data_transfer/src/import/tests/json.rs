//! Tests of the JSON input forms.

use bson::oid::ObjectId;
use bson::raw::CString;
use bson::spec::BinarySubtype;
use bson::{Binary, Bson, DateTime, Decimal128, JavaScriptCodeWithScope, Regex, Timestamp, doc};

use super::*;

#[test]
fn json_lines_arrays_and_concatenated_objects_yield_the_same_documents() {
    let expected = vec![doc! { "a": 1 }, doc! { "b": [1.5, "x", null] }];
    for text in [
        "{\"a\":1}\n{\"b\":[1.5,\"x\",null]}\n",
        "{\"a\":1}{\"b\":[1.5,\"x\",null]}",
        "{\"a\":1}\r{\"b\":\r[1.5,\"x\",null]}\r",
        "\u{feff} \r\n[ {\"a\":1},\r\n {\"b\":[1.5,\"x\",null]} ]\r\n",
    ] {
        assert_eq!(
            documents("x.json", text.as_bytes(), &[]),
            expected,
            "{text:?}"
        );
        assert_eq!(
            documents("x", text.as_bytes(), &["--jsonArray"]),
            expected,
            "{text:?}"
        );
    }
    assert!(documents("x.JSON", b"", &[]).is_empty());
    assert!(documents("x.json", b"[]", &[]).is_empty());
}

#[test]
fn each_extended_json_form_parses_to_its_bson_type() {
    let id = "507f1f77bcf86cd799439011";
    let oid = ObjectId::parse_str(id).expect("an id");
    let bytes = |subtype| {
        Bson::Binary(Binary {
            subtype,
            bytes: vec![1, 2, 3],
        })
    };
    let text = |text: &str| CString::try_from(text).expect("no NUL byte");
    let expression = Bson::RegularExpression(Regex {
        pattern: text("^a"),
        options: text("im"),
    });
    let date = Bson::DateTime(DateTime::from_millis(1_504_339_620_069));
    let pointer =
        "{\"$dbPointer\":{\"$ref\":\"d.c\",\"$id\":{\"$oid\":\"507f1f77bcf86cd799439011\"}}}";
    let cases = [
        (format!("{{\"$oid\":\"{id}\"}}"), Bson::ObjectId(oid)),
        ("{\"$numberLong\":\"5\"}".to_owned(), Bson::Int64(5)),
        ("{\"$numberLong\":5}".to_owned(), Bson::Int64(5)),
        ("{\"$numberInt\":\"5\"}".to_owned(), Bson::Int32(5)),
        (
            "{\"$numberDouble\":\"-Infinity\"}".to_owned(),
            Bson::Double(f64::NEG_INFINITY),
        ),
        ("{\"$numberDouble\":\"5\"}".to_owned(), Bson::Double(5.0)),
        (
            "{\"$numberDecimal\":\"1.50\"}".to_owned(),
            Bson::Decimal128("1.50".parse::<Decimal128>().expect("a number")),
        ),
        (
            "{\"$binary\":\"AQID\",\"$type\":\"00\"}".to_owned(),
            bytes(BinarySubtype::Generic),
        ),
        (
            "{\"$type\":5,\"$binary\":\"AQID\"}".to_owned(),
            bytes(BinarySubtype::Md5),
        ),
        (
            "{\"$binary\":\"AQID\",\"$type\":\"ffffff80\"}".to_owned(),
            bytes(BinarySubtype::UserDefined(0x80)),
        ),
        (
            "{\"$binary\":{\"base64\":\"AQID\",\"subType\":\"00\"}}".to_owned(),
            bytes(BinarySubtype::Generic),
        ),
        (
            "{\"$date\":\"2017-09-02T08:07:00.069+0000\"}".to_owned(),
            date.clone(),
        ),
        (
            "{\"$date\":\"2017-09-02T10:07:00.069+02:00\"}".to_owned(),
            date.clone(),
        ),
        (
            "{\"$date\":\"2017-09-02T08:07:00.069Z\"}".to_owned(),
            date.clone(),
        ),
        ("{\"$date\":1504339620069}".to_owned(), date.clone()),
        (
            "{\"$date\":{\"$numberLong\":\"1504339620069\"}}".to_owned(),
            date,
        ),
        // A common sentinel for "never".
        (
            "{\"$date\":\"9999-12-31T23:59:59Z\"}".to_owned(),
            Bson::DateTime(DateTime::from_millis(253_402_300_799_000)),
        ),
        (
            "{\"$regex\":\"^a\",\"$options\":\"mi\"}".to_owned(),
            expression.clone(),
        ),
        (
            "{\"$regularExpression\":{\"pattern\":\"^a\",\"options\":\"im\"}}".to_owned(),
            expression,
        ),
        ("{\"$undefined\":true}".to_owned(), Bson::Undefined),
        ("{\"$minKey\":1}".to_owned(), Bson::MinKey),
        (
            "{\"$timestamp\":{\"t\":4000000000,\"i\":2}}".to_owned(),
            Bson::Timestamp(Timestamp {
                time: 4_000_000_000,
                increment: 2,
            }),
        ),
        (
            "{\"$code\":\"f\",\"$scope\":{\"a\":{\"$numberLong\":\"1\"}}}".to_owned(),
            Bson::JavaScriptCodeWithScope(JavaScriptCodeWithScope {
                code: "f".to_owned(),
                scope: doc! { "a": 1_i64 },
            }),
        ),
        (
            pointer.to_owned(),
            Bson::try_from(serde_json::from_str::<serde_json::Value>(pointer).expect("JSON"))
                .expect("a pointer"),
        ),
        (
            format!("{{\"$ref\":\"c\",\"$id\":{{\"$oid\":\"{id}\"}}}}"),
            Bson::Document(doc! { "$ref": "c", "$id": oid }),
        ),
        ("5000000000".to_owned(), Bson::Int64(5_000_000_000)),
        ("1.0".to_owned(), Bson::Double(1.0)),
        (
            "{\"$set\":1}".to_owned(),
            Bson::Document(doc! { "$set": 1 }),
        ),
    ];
    for (written, expected) in cases {
        let read = documents("x.json", format!("{{\"v\":{written}}}").as_bytes(), &[]);
        assert_eq!(read, vec![doc! { "v": expected }], "{written}");
    }
}

#[test]
fn invalid_json_is_rejected_with_its_position() {
    let refused = |text: &str, words: &[&str]| refused("x.json", text.as_bytes(), &[], words);
    refused("{\"a\":1}\n{\"a\":}", &["line 2, column 6"]);
    refused("[{\"a\":1},\n 5]", &["line 2", "expected an object"]);
    refused(
        "{\"a\":NaN}",
        &["line 1, column 6", "expected value: an object"],
    );
    refused("[{\"a\":1}", &["not valid JSON"]);
    refused("[{\"a\":1}] x", &["line 1, column 11", "not valid JSON"]);
    refused("{\"a\":1,\n}", &["line 2, column 1", "trailing comma"]);
    refused("[{\"a\":1},\n]", &["line 2, column 1", "trailing comma"]);
    refused("{\"a\":1,\n\"a\":2}", &["line 2", "duplicate field \"a\""]);
    refused(
        "{}\n{\"a\":{\"$date\":\"yesterday\"}}",
        &["line 2", "$date", "yesterday", "zone"],
    );
    refused(
        "{\"a\":{\"$oid\":\"5\"}}",
        &["line 1", "24 hexadecimal digits"],
    );
    refused("{\"a\\u0000b\":1}", &["line 1", "NUL byte"]);
    refused("{}\n{\"_id\":[1]}", &["line 2", "_id"]);
}

#[test]
fn integers_beyond_64_bits_cause_one_warning() {
    let text = "{\"a\":\"99999999999999999999\",\"b\":-9223372036854775808}\n{\"a\":9223372036854775808}\n{\"a\":-99999999999999999999}";
    let (documents, warnings) = import("x.json", text.as_bytes(), &[]).expect("readable");
    assert_eq!(
        documents[0],
        doc! { "a": "99999999999999999999", "b": i64::MIN }
    );
    assert_eq!(documents[1], doc! { "a": 9_223_372_036_854_775_808_f64 });
    assert_eq!(warnings.len(), 1);
    assert!(
        warnings[0].starts_with("line 2: 9223372036854775808"),
        "{warnings:?}"
    );
}

#[test]
fn json_nests_as_deeply_as_a_stored_document() {
    let nested =
        |levels| r#"{"a":"#.repeat(levels) + r#"{"$numberLong":"1"}"# + &"}".repeat(levels);
    let expected = [(1..180).fold(doc! { "a": 1_i64 }, |inner, _| doc! { "a": inner })];
    for text in [nested(180), format!("[{}]", nested(180))] {
        assert_eq!(documents("x.json", text.as_bytes(), &[]), expected);
    }
    refused(
        "x.json",
        nested(100_000).as_bytes(),
        &[],
        &["nested too deeply"],
    );
}
