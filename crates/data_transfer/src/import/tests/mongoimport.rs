//! Tests of reading under the name mongoimport. The expected values are those of MongoDB's tool.

use bson::{Bson, DateTime, doc};

use super::*;
use crate::import::date_layout::{DateLayout, Fit};
use crate::import::mongoimport::{Repaired, number_or_text};

const CSV: &[&str] = &["--mongo-tool", "--type=csv", "--headerline"];
const TSV: &[&str] = &["--mongo-tool", "--type=tsv", "--headerline"];

fn assert_noted(bytes: &[u8], flags: &[&str], expected: Document, word: &str) {
    let (documents, warnings) = import("x", bytes, flags).expect(word);
    assert_eq!(documents, [expected]);
    assert!(warnings[0].contains(word), "{warnings:?}");
}

fn guesses(name: &str, bytes: &[u8]) -> String {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join(name);
    std::fs::write(&path, bytes).expect("writable");
    let args = args(&[path.to_str().expect("UTF-8")]);
    let (input, hidden) = (Input::open(&args), TransferProgress::hidden());
    let input = input.expect("readable");
    let file = File::validate(&args, &input, &hidden).expect("valid");
    file.guesses.join("; ")
}

#[test]
fn each_value_has_its_own_type() {
    let integers = [("007", 7), ("+5", 5), ("-0", 0)].map(|(text, it)| (text, Bson::Int32(it)));
    let doubles = [
        ("+1.5", 1.5),
        ("1.", 1.0),
        ("1_000", 1000.0),
        ("0x_1.8P1", 3.0),
        ("-infinity", f64::NEG_INFINITY),
        ("99999999999999999999", 1e20),
    ];
    let doubles = doubles.map(|(text, it)| (text, Bson::Double(it)));
    let texts = [
        "", "true", "+nan", "1e999", "0x10", "0xp1", "1__0", "1_.5", "--1", " 1",
    ];
    let texts = texts.map(|text| (text, Bson::from(text)));
    for (text, expected) in integers.into_iter().chain(doubles).chain(texts) {
        assert_eq!(number_or_text(text.to_owned()), expected, "{text}");
    }
}

#[test]
fn csv_drops_padding_and_tsv_keeps_it() {
    let csv = documents("x", b"a , b\r\n\r\n x ,\" y\r\n\"\"\" \r\n,\n'=1", CSV);
    let rows = [
        doc! { "a": "x", "b": " y\n\"" },
        doc! { "a": "", "b": "" },
        doc! { "a": "'=1" },
    ];
    assert_eq!(csv, rows);
    let tsv = documents("x", b"a \tb\n 1\t\"2\"\r\n\n3", TSV);
    let rows = [
        doc! { "a ": " 1", "b": "\"2\"" },
        doc! { "a ": "" },
        doc! { "a ": 3 },
    ];
    assert_eq!(tsv, rows);
}

#[test]
fn untidy_input_is_stored_as_by_mongoimport_with_a_warning() {
    assert_noted(b"a\n1,x\n", CSV, doc! { "a": 1, "field1": "x" }, "field1");
    assert_noted(b"a;b\n1;2\n", CSV, doc! { "a;b": "1;2" }, "--delimiter");
    assert_noted(b"a\n\xe4b\n", CSV, doc! { "a": "\u{fffd}b" }, "--encoding");
    let flags = [CSV, &["--ignoreBlanks", "--useArrayIndexFields"]].concat();
    assert_noted(b"a.0,a.1\n,5\n", &flags, doc! { "a": [5] }, "array element");
    let json = br#"{"a": "\ud83d", "b": -0, "c": {"$regex": "x"}}"#;
    let expected = doc! { "a": "\u{fffd}", "b": 0, "c": { "$regex": "x" } };
    assert_noted(json, &["--mongo-tool"], expected, "surrogate");
}

#[test]
fn a_table_that_mongoimport_cannot_read_is_read_as_by_cstore_import() {
    let expected = || doc! { "a": 1, "b": "x" };
    for text in ["\"a\";\"b\"\n1;x\n", "a,b\r1,x\r", "a,b,,\n1,x,,\n"] {
        assert_noted(text.as_bytes(), CSV, expected(), "cannot use this input");
    }
    let wide = Vec::from_iter("a;b\n1;x".encode_utf16().flat_map(u16::to_le_bytes));
    assert_noted(&wide, CSV, expected(), "UTF-16LE");
    let flags = ["--mongo-tool", "--headerline"];
    assert_noted(b"a,b\n1,x\n", &flags, expected(), "cannot use these flags");
    refused("x", b"a\n1\n5\" pipe\n", CSV, &["line 3", "--no-quotes"]);
    refused("x", b"a\n\"1\n2\n", CSV, &["line 2", "unterminated"]);
}

#[test]
fn text_without_digits_is_not_a_decimal() {
    let json = br#"{"a": {"$numberDecimal": ""}}"#;
    refused("x", json, &[], &["$numberDecimal"]);
    for text in [
        "a.decimal(),b.auto()\n,1\n",
        "a.decimal()\n-\n",
        "a.decimal()\n.\n",
    ] {
        for flags in [CSV, &[]] {
            let flags = [flags, &["--columnsHaveTypes"]].concat();
            refused("x", text.as_bytes(), &flags, &["not a valid decimal"]);
        }
    }
}

#[test]
fn escapes_are_repaired_across_buffer_boundaries() {
    let text = r#"["\ud83d\ude00\\ud83d\ude00 -0,\ud83d",-0,-0.0,1e-0,"\"",-0]"#;
    let expected = r#"["\ud83d\ude00\\ud83d\ufffd -0,\ufffd", 0,-0.0,1e-0,"\"", 0]"#;
    for capacity in 1..=text.len() {
        let input = std::io::BufReader::with_capacity(capacity, text.as_bytes());
        let repaired = std::io::read_to_string(Repaired::new(input));
        assert_eq!(repaired.expect("text"), expected);
    }
}

#[test]
fn dates_follow_their_layout() {
    let rfc_3339 = "2006-01-02T15:04:05Z07:00";
    // The last two columns: whether mongoimport and whether cstore import accept the text.
    for (layout, text, expected, is_exact, is_loose) in [
        (
            rfc_3339,
            "2024-02-03T04:05:06Z",
            "2024-02-03T04:05:06Z",
            true,
            true,
        ),
        (
            rfc_3339,
            "1960-02-03T04:05:06.1239-01:30",
            "1960-02-03T05:35:06.123Z",
            true,
            true,
        ),
        (
            "Jan _2 06 3:04pm",
            "feb  3 69 12:05am",
            "1969-02-03T00:05:00Z",
            true,
            true,
        ),
        (
            "2006-01-02",
            "2024-2-3",
            "2024-02-03T00:00:00Z",
            false,
            true,
        ),
        (
            "2006-01-02",
            "2023-02-29",
            "2023-03-01T00:00:00Z",
            false,
            false,
        ),
        ("2006-01", "2024-02", "2024-02-01T00:00:00Z", true, false),
        (
            "2006-002 MST",
            "2024-034 EST",
            "2024-02-03T00:00:00Z",
            true,
            false,
        ),
    ] {
        let layout = DateLayout::go(layout).expect("valid");
        let expected = DateTime::parse_rfc3339_str(expected).expect("valid");
        for (fit, is_valid) in [(Fit::Exact, is_exact), (Fit::Loose, is_loose)] {
            assert_eq!(
                layout.read(text, fit),
                is_valid.then_some(expected),
                "{text}"
            );
        }
    }
}

#[test]
fn the_collection_name_ends_at_the_last_dot() {
    let named = collection(&args(&["--mongo-tool", "logs.2024.json"]));
    assert_eq!(named.expect("named"), "logs.2024");
}

#[test]
fn cstore_import_tells_signed_numbers_from_phone_numbers() {
    let text = b"a,b,c,d\n+1.5,+5,+49,+1.5551234567\n0.5,-3,1,+49.301234567\n";
    let expected = [
        doc! { "a": 1.5, "b": 5, "c": "+49", "d": "+1.5551234567" },
        doc! { "a": 0.5, "b": -3, "c": "1", "d": "+49.301234567" },
    ];
    assert_eq!(documents("x.csv", text, &[]), expected);
}

#[test]
fn cstore_import_says_what_it_guessed() {
    assert_eq!(guesses("x.csv", b"a,b\n1,x\n"), "");
    assert_eq!(guesses("x.csv", b"\xff\xfea\0"), "the encoding UTF-16LE");
    assert_eq!(
        guesses("x.csv", b"zip;ok\n08001;true\n"),
        "the delimiter ';'; only text (because of \"08001\" in line 2) in column \"zip\"; \
         booleans in column \"ok\""
    );
}

#[test]
fn json_is_recognized_despite_the_extension_of_a_table() {
    assert_eq!(documents("x.csv", b"{\"a\": 1}\n", &[]), [doc! { "a": 1 }]);
    assert_eq!(documents("x.csv", b"{a}\n1\n", &[]), [doc! { "{a}": 1 }]);
}
