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
        assert_noted(text.as_bytes(), CSV, expected(), "misread this input");
    }
    let wide = Vec::from_iter("a;b\n1;x".encode_utf16().flat_map(u16::to_le_bytes));
    assert_noted(&wide, CSV, expected(), "UTF-16LE");
    let flags = ["--mongo-tool", "--headerline"];
    assert_noted(b"a,b\n1,x\n", &flags, expected(), "reject these flags");
    refused("x", b"a\n1\n5\" pipe\n", CSV, &["line 3", "--no-quotes"]);
    refused("x", b"a\n\"1\n2\n", CSV, &["line 2", "unterminated"]);
}

#[test]
fn a_cr_outside_quotes_in_the_first_row_ends_a_line() {
    for (flags, delimiter) in [(CSV, ","), (TSV, "\t")] {
        for start in ["", "\n", "\r\n"] {
            for end in ["", "\r", "\n", "\r\n", "\r\r\n"] {
                let text = format!("{start}a,b\r1,2{end}").replace(',', delimiter);
                assert_noted(text.as_bytes(), flags, doc! { "a": 1, "b": 2 }, "CR alone");
            }
        }
    }
    assert_noted(b"a\r\"x\ny\"\r", CSV, doc! { "a": "x\ny" }, "CR alone");
    assert_noted(
        b"\"a\nb\",c\r1,2\n",
        CSV,
        doc! { "a\nb": 1, "c": 2 },
        "CR alone",
    );
    assert_eq!(documents("x", b"\"a\rb\"\n07", CSV), [doc! { "a\rb": 7 }]);
    assert_eq!(documents("x", b"a\r\r\n07\r\r\n", CSV), [doc! { "a": 7 }]);
}

#[test]
fn a_surplus_value_does_not_overwrite_a_column() {
    refused("x", b"field1.a\n1,2\n", CSV, &["would overwrite"]);
}

#[test]
fn an_ambiguous_date_stops_the_import_under_both_names() {
    for (layout, text) in [
        ("2006-01-02", "20-1-2"),
        ("02.01.2006", "1.2.20"),
        ("20060102", "2020112"),
        ("01022006", "1122020"),
        ("2006-01-02 1504", "2020-01-02 130"),
    ] {
        let text = format!("a.date({layout}),z.auto()\n{text},008\n");
        for flags in [CSV, &[]] {
            let flags = [flags, &["--columnsHaveTypes"]].concat();
            refused("x", text.as_bytes(), &flags, &["not a valid date"]);
        }
    }
}

#[test]
fn dates_that_version_0_2_read_are_read_under_both_names() {
    let midnight = 1_588_377_600_000; // 2020-05-02
    for (kind, text, expected) in [
        ("date(2006-01-02)", "2020-5-2", midnight),
        ("date(2006-01-02)", "+2020-05-02", midnight),
        ("date(2006-01-02)", "-0044-01-02", -63_555_667_200_000),
        (
            "date(2006-01-02 15-07:00)",
            "2020-05-02 01+01:00:15",
            midnight - 15_000,
        ),
        (
            "date(2006-01-02 15 -0700)",
            "2020-05-02 00 -000015",
            midnight + 15_000,
        ),
        ("date_ms(yyyy_M_d)", "2020_5_2", midnight),
        ("date_ms(yyyy-MM-dd 12:00)", "2020-05-02 12:00", midnight),
        (
            "date_ms(yyyy-MM-dd HH+01:00)",
            "2020-05-02 00+01:00",
            midnight,
        ),
        (
            "date_ms(yyyy-M-d H:m:s.000Z)",
            "2020-5-2 0:0:0.000Z",
            midnight,
        ),
        (
            "date_ms(yyyy-M-d H:m:s.fff)",
            "2020-5-2 0:0:0.123",
            midnight + 123,
        ),
        (
            "date_oracle(YYYY-MM-DD MImin)",
            "2020-05-02 01min",
            midnight + 60_000,
        ),
        (
            "date_oracle(YYYY_MM_DD HH PM)",
            "2020_5_2 1 PM",
            midnight + 13 * 3_600_000,
        ),
    ] {
        let text = format!("d.{kind}\n{text}\n");
        for flags in [TSV, &["--type=tsv"]] {
            let flags = [flags, &["--columnsHaveTypes"]].concat();
            let (documents, _) = import("x", text.as_bytes(), &flags).expect(&text);
            assert_eq!(
                documents,
                [doc! { "d": DateTime::from_millis(expected) }],
                "{text}"
            );
        }
    }
}

#[test]
fn zone_names_are_those_that_mongoimport_accepts() {
    let layout = DateLayout::go("2006 MST").expect("valid");
    let read = |zone| layout.read(&format!("1970 {zone}"), Fit::Exact);
    for zone in "GMT+3 GMT-11 GMT+03 +03 PST ABCT ABCDT WITA ChST".split(' ') {
        assert_eq!(read(zone), Some(DateTime::from_millis(0)), "{zone}");
    }
    for zone in "GMT+24 GMT+0300 GMT+ -0330 +3 UTC+3 ABCD ABCDE GMTT UTCT".split(' ') {
        assert_eq!(read(zone), None, "{zone}");
    }
}

#[test]
fn text_without_digits_is_not_a_decimal() {
    let json = br#"{"a": {"$numberDecimal": ""}}"#;
    refused("x", json, &[], &["$numberDecimal"]);
    let signaling = documents("x", br#"{"a": {"$numberDecimal": "sNaN"}}"#, &[]);
    assert!(matches!(signaling[0].get("a"), Some(Bson::Decimal128(_))));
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
    let column = |cells: [&str; 2], flags: &[&str]| {
        let text = format!("a\n{}\n", cells.join("\n"));
        let read = import(
            "x.csv",
            text.as_bytes(),
            &[flags, &["--delimiter=;"]].concat(),
        );
        let (documents, warnings) = read.expect("valid");
        let values = documents.iter().filter_map(|it| it.get("a").cloned());
        let is_reported = warnings.iter().any(|it| it.contains("plus sign"));
        (Vec::from_iter(values), is_reported)
    };
    for cells in [
        ["+4930123456", "-1"],
        ["+4930123456", "-2,5"],
        ["+49.301230", "-2.25"],
        ["+1.555123", "0.5"],
        ["+49", "1"],
        ["+49", "-2,5"],
        ["+1,5", "x"],
    ] {
        assert_eq!(column(cells, &[]), (cells.map(Bson::from).to_vec(), false));
    }
    for (cells, flags, expected) in [
        (["+1.5", "-2.25"], &[][..], [1.5, -2.25].map(Bson::Double)),
        (["0.5", "+1.5"], &[], [0.5, 1.5].map(Bson::Double)),
        (["+5", "-3"], &[], [5, -3].map(Bson::Int32)),
        (["+1.5", "x"], &[], [Bson::Double(1.5), Bson::from("x")]),
        (
            ["+1,5", "2,5"],
            &["--decimal-comma"],
            [1.5, 2.5].map(Bson::Double),
        ),
    ] {
        assert_eq!(column(cells, flags), (expected.to_vec(), true));
    }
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
