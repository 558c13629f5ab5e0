//! Tests of CSV and TSV input, as spreadsheets, databases and scripts save it.

use bson::{Binary, Bson, DateTime, Decimal128, doc, spec::BinarySubtype};

use super::super::inference::{Notation, infer};
use super::*;

fn csv(text: &str) -> Vec<Document> {
    documents("x.csv", text.as_bytes(), &[])
}

fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(bytes).collect()
}

#[test]
fn names_come_from_the_first_line_and_types_from_the_values() {
    let expected = vec![
        doc! { "a": 1, "b": { "c": 2.5, "d": true }, "e": "x" },
        doc! { "a": -7, "b": { "c": "", "d": false }, "e": "q\"r,\ns" },
    ];
    assert_eq!(
        csv("a,b.c,b.d,e\n1,2.5,true,x\n-7,,FALSE,\"q\"\"r,\ns\"\n"),
        expected
    );
}

#[test]
fn unterminated_or_stray_quotes_are_rejected_with_their_position() {
    let refused = |text: &str, words: &[&str]| refused("x.csv", text.as_bytes(), &[], words);
    refused(
        "a,b\n1,\"x\n2,y\n3,z\n",
        &["line 2, column 3", "unterminated"],
    );
    refused(
        "a,b\n1,\"HC 7, \"D\"\"\n",
        &["line 2, column 11", "starts at line 2, column 3"],
    );
    refused("a,b\n1,5\" pipe\n", &["line 2, column 4", "--no-quotes"]);
    refused("a,b\r1,2\r\"x\r", &["line 3, column 1", "unterminated"]);
    let plain = documents("x.csv", b"a,b\n1,5\" pipe\n", &["--no-quotes"]);
    assert_eq!(plain, [doc! { "a": 1, "b": "5\" pipe" }]);
    // TSV allows both quoted values, as spreadsheets write them, and literal quotes inside a value.
    let tabs = documents("x.tsv", b"a\tb\n\"x\ty\"\t5\" pipe\n", &[]);
    assert_eq!(tabs, [doc! { "a": "x\ty", "b": "5\" pipe" }]);
}

#[test]
fn literal_quotes_in_tsv_never_merge_rows_unnoticed() {
    let values = ["a", "\"a", "a\"", "\"a\"", "\"", "\"\"", "\"a\" b", "a,b"];
    for (first, last) in values
        .iter()
        .flat_map(|first| values.map(|last| (*first, last)))
    {
        let expected = [
            doc! { "n": 1, "t": first },
            doc! { "n": 2, "t": "b" },
            doc! { "n": 3, "t": last },
        ];
        for text in [
            format!("n\tt\n1\t{first}\n2\tb\n3\t{last}\n"),
            format!("t\tn\r\n{first}\t1\r\nb\t2\r\n{last}\t3"),
        ] {
            for flag in ["--mongo-tool", "--no-quotes"] {
                assert_eq!(
                    documents("x", text.as_bytes(), &["--type=tsv", "--headerline", flag]),
                    expected
                );
            }
            let rows = read_back("tsv", &text).map(|rows| rows.len());
            assert!(matches!(rows, Ok(3) | Err(_)), "{text}");
        }
    }
    let one_column = documents(
        "x",
        b"t\na,b\nc,d\n",
        &["--type=tsv", "--headerline", "--mongo-tool"],
    );
    assert_eq!(one_column, [doc! { "t": "a,b" }, doc! { "t": "c,d" }]);
    let stated = documents(
        "x",
        b"n\tt\n1\t\"a\n2\tb\"\n",
        &["--type=csv", "--delimiter=tab"],
    );
    assert_eq!(stated, [doc! { "n": 1, "t": "a\n2\tb" }]);
    let (rows, notices) = import("x.tsv", b"n\tt\n1\t\"a\n\tb\"\n", &[]).expect("one value");
    assert_eq!(rows, [doc! { "n": 1, "t": "a\n\tb" }]);
    assert!(notices[0].contains("spans several lines"), "{notices:?}");
}

#[test]
fn rows_that_parse_grace_skips_are_reported() {
    let flags = ["--columns-have-types", "--parseGrace=skipRow"];
    let (_, notices) = import("x.csv", b"a.int32()\n1\nx\ny\n", &flags).expect("readable");
    assert_eq!(notices, ["line 3: --parse-grace skips a row; 2 in total"]);
}

#[test]
fn numeric_notations_are_inferred_and_lookalikes_stay_text() {
    let doubles = [
        ("0.3333333333333333", 0.333_333_333_333_333_3),
        ("0.30000000000000004", 0.300_000_000_000_000_04),
        ("1.2e-05", 1.2e-5),
        ("1E5", 1e5),
        (".5", 0.5),
        ("-0.5", -0.5),
        ("-2.5E+3", -2500.0),
        ("3.14159265358979323846", std::f64::consts::PI),
    ];
    for (text, expected) in doubles {
        let value = infer(text, Notation::default()).1;
        assert_eq!(value, Bson::Double(expected), "{text}");
    }
    assert_eq!(
        infer("2147483648", Notation::default()).1,
        Bson::Int64(2_147_483_648)
    );
    assert_eq!(infer("12 ", Notation::default()).1, Bson::Int32(12));
    for text in [
        "",
        "-",
        "007",
        "+01",
        "5.",
        ".",
        "1.2.3",
        "NaN",
        "inf",
        "1e",
        "e5",
        "0x10",
        "1e999",
        "1,5",
        "1,234,567",
        "12345678901234567890",
        "-012",
        "١٢",
    ] {
        let value = infer(text, Notation::default()).1;
        assert_eq!(value, Bson::String(text.to_owned()), "{text:?}");
    }
}

#[test]
fn a_column_of_codes_is_text_throughout() {
    let read = csv("zip,n\n50667,1\n08001,2\n");
    assert_eq!(
        read,
        [
            doc! { "zip": "50667", "n": 1 },
            doc! { "zip": "08001", "n": 2 }
        ]
    );
    let read = csv("id\n12e4\na3f9\n");
    assert_eq!(read, [doc! { "id": "12e4" }, doc! { "id": "a3f9" }]);
}

#[test]
fn a_column_of_mixed_types_causes_a_warning() {
    let (documents, warnings) = import("x.csv", b"n,b\n5,x\nn/a,y\n", &[]).expect("readable");
    assert_eq!(
        documents,
        [doc! { "n": 5, "b": "x" }, doc! { "n": "n/a", "b": "y" }]
    );
    assert_eq!(warnings.len(), 1);
    for word in [
        "\"n\"",
        "\"5\" in line 2",
        "\"n/a\" in line 3",
        "--columns-have-types",
    ] {
        assert!(warnings[0].contains(word), "{warnings:?}");
    }
    let (_, warnings) = import("x.csv", b"n;b\n1,5;x\n2;y\n", &[]).expect("readable");
    assert!(warnings[0].contains("--decimal-comma"), "{warnings:?}");
    let read = documents_of("n;b\n1,5;x\n2;y\n", &["--decimal-comma"]);
    assert_eq!(
        read,
        [doc! { "n": 1.5, "b": "x" }, doc! { "n": 2, "b": "y" }]
    );
}

fn documents_of(text: &str, flags: &[&str]) -> Vec<Document> {
    documents("x.csv", text.as_bytes(), flags)
}

#[test]
fn the_delimiter_is_detected_from_the_first_lines() {
    let expected = [
        doc! { "name": "A, B", "n": 1 },
        doc! { "name": "C", "n": 2 },
    ];
    for text in [
        "name;n\nA, B;1\nC;2\n",
        "name\tn\nA, B\t1\nC\t2\n",
        "name|n\nA, B|1\nC|2\n",
        "name,n\n\"A, B\",1\nC,2\n",
        "sep=;\r\nname;n\r\nA, B;1\r\nC;2\r\n",
    ] {
        assert_eq!(csv(text), expected, "{text:?}");
    }
    assert_eq!(
        csv("price, EUR;n\n5;1\n"),
        [doc! { "price, EUR": 5, "n": 1 }]
    );
    assert_eq!(
        documents_of("1;2,5\n", &["--fields", "a,b", "--decimal-comma"]),
        [doc! { "a": 1, "b": 2.5 }]
    );
    refused(
        "x.csv",
        b"a;b,c\n1;2,3\n",
        &[],
        &["line 1", "',' or at ';'", "--delimiter"],
    );
    assert_eq!(
        documents_of("a;b,c\n1;2,3\n", &["--delimiter", ","]),
        [doc! { "a;b": "1;2", "c": 3 }]
    );
    assert_eq!(csv("name\nA\n"), [doc! { "name": "A" }]);
    for text in ["name\tn\nA, B\t1\nC\t2\n", "name;n\nA, B;1\nC;2\n"] {
        assert_eq!(
            documents("x.tsv", text.as_bytes(), &[]),
            expected,
            "{text:?}"
        );
    }
    refused(
        "x.csv",
        b"People\n\nname;n\nA;1\n",
        &[],
        &["line 1 looks like a title", "';'", "--skip-lines 2"],
    );
}

#[test]
fn whitespace_around_names_and_before_values_is_ignored() {
    assert_eq!(
        csv("_id, name , n\n1, \"A, B\", 2\n"),
        [doc! { "_id": 1, "name": "A, B", "n": 2 }]
    );
}

#[test]
fn conflicting_or_missing_column_names_are_rejected() {
    let refused = |text: &str, words: &[&str]| refused("x.csv", text.as_bytes(), &[], words);
    refused("a,b,a\n1,2,3\n", &["line 1", "duplicate column name \"a\""]);
    refused("a.b,a\n1,2\n", &["line 1", "\"a\"", "\"a.b\"", "conflict"]);
    refused("a,a.b.c\n1,2\n", &["conflict"]);
    refused(
        "a,,c\n1,2,3\n",
        &["line 2", "column 2 has a value but no name"],
    );
    refused("a,b..c\n1,2\n", &["line 1", "\"b..c\""]);
    refused("a,b\n1,2,3\n", &["line 2 has 3 values for 2 fields"]);
}

#[test]
fn blank_lines_and_empty_unnamed_columns_are_ignored() {
    assert_eq!(
        csv("a,b,,\n1,2,,\n\n,,,\n3,4\n,,,\n"),
        [doc! { "a": 1, "b": 2 }, doc! { "a": 3, "b": 4 }]
    );
    assert_eq!(csv("a\n\"\"\n"), [doc! { "a": "" }]);
}

#[test]
fn unicode_encodings_are_detected_and_others_need_the_encoding_flag() {
    let text = "name,n\r\nMüller €,1\r\n";
    let expected = vec![doc! { "name": "Müller €", "n": 1 }];
    let marked = format!("\u{feff}{text}");
    for bytes in [
        text.as_bytes().to_vec(),
        marked.as_bytes().to_vec(),
        utf16(&marked, u16::to_le_bytes),
        utf16(&marked, u16::to_be_bytes),
        utf16(text, u16::to_le_bytes),
    ] {
        assert_eq!(documents("x.CSV", &bytes, &[]), expected, "{bytes:x?}");
    }
    let windows = b"name,n\r\nM\xfcller \x80,1\r\n";
    refused(
        "x.csv",
        windows,
        &[],
        &["line 2, column 2", "FC", "--encoding windows-1252"],
    );
    assert_eq!(
        documents("x.csv", windows, &["--encoding", "windows-1252"]),
        expected
    );
    refused("x.csv", b"PK\x03\x04rest", &[], &["save the sheet as CSV"]);
}

#[test]
fn lf_crlf_and_cr_line_endings_are_accepted() {
    for end in ["\n", "\r\n", "\r"] {
        let text = ["a,b", "1,\"x\ny\"", "2,z"].join(end);
        let expected = [doc! { "a": 1, "b": "x\ny" }, doc! { "a": 2, "b": "z" }];
        assert_eq!(csv(&text), expected, "{end:?}");
        assert_eq!(csv(&format!("{text}{end}")), expected, "{end:?}");
    }
}

#[test]
fn a_value_that_spans_read_buffers_is_intact() {
    let long = "ä".repeat(100_000);
    assert_eq!(
        csv(&format!("a,b\n{long},\"{long}\"\n")),
        [doc! { "a": &long, "b": &long }]
    );
}

#[test]
fn declared_column_types_and_parse_grace_are_applied() {
    let head = "zip.string(),i.int64(),d.decimal(),on.date(2006-01-02 15:04),at.date_ms(dd.MM.yyyy),\
        o.date_oracle(YYYY-MM-DD HH24:MI:SS),b.binary(hex),t.boolean(),x.y.double(),auto";
    let row = "08001,5,1.50,2024-02-03 04:05,03.02.2024,2024-02-03 04:05:06,0aFF,1,5,7";
    let read = documents(
        "x.csv",
        format!("{head}\n{row}\n").as_bytes(),
        &["--columnsHaveTypes"],
    );
    let time = |text: &str| DateTime::parse_rfc3339_str(text).expect("a time");
    let bytes = Binary {
        subtype: BinarySubtype::Generic,
        bytes: vec![0x0a, 0xff],
    };
    let expected = doc! {
        "zip": "08001", "i": 5_i64, "d": "1.50".parse::<Decimal128>().expect("a number"),
        "on": time("2024-02-03T04:05:00Z"), "at": time("2024-02-03T00:00:00Z"), "o": time("2024-02-03T04:05:06Z"),
        "b": bytes, "t": true, "x": { "y": 5.0 }, "auto": 7,
    };
    assert_eq!(read, [expected]);
    let typed = |grace: &str, text: &str| {
        let flags = [
            "--fields",
            "a.int32(),b.date(January 2, 2006)",
            "--columns-have-types",
            "--parse-grace",
            grace,
        ];
        import("x.csv", text.as_bytes(), &flags).map(|(documents, _)| documents)
    };
    let text = "1,\"March 5, 2024\"\nx,\"March 6, 2024\"\n";
    let [first, second] = ["2024-03-05T00:00:00Z", "2024-03-06T00:00:00Z"].map(time);
    let refusal = typed("stop", text).expect_err("x is no integer");
    assert!(
        refusal.contains("line 2: column \"a\": \"x\" is not a valid int32"),
        "{refusal}"
    );
    let first = doc! { "a": 1, "b": first };
    assert_eq!(typed("skipRow", text), Ok(vec![first.clone()]));
    assert_eq!(
        typed("skipField", text),
        Ok(vec![first.clone(), doc! { "b": second }])
    );
    assert_eq!(
        typed("autoCast", text),
        Ok(vec![first, doc! { "a": "x", "b": second }])
    );
    refused(
        "x.csv",
        b"a.strin()\n1\n",
        &["--columnsHaveTypes"],
        &["strin", "expected auto, string"],
    );
    refused(
        "x.csv",
        b"a.date(foo)\n1\n",
        &["--columnsHaveTypes"],
        &["foo", "invalid date layout"],
    );
}

#[test]
fn array_index_fields_become_arrays_only_with_the_flag() {
    let flags = ["--useArrayIndexFields"];
    let read = documents_of("a.1,a.0,b.0.c,b.1.c\n1,2,3,4\n", &flags);
    assert_eq!(read, [doc! { "a": [2, 1], "b": [{ "c": 3 }, { "c": 4 }] }]);
    assert_eq!(csv("a.0,a.1\n1,2\n"), [doc! { "a": { "0": 1, "1": 2 } }]);
    refused("x.csv", b"a.0,a.2\n1,2\n", &flags, &["\"a\"", "no gaps"]);
    refused("x.csv", b"a.0,a.b\n1,2\n", &flags, &["\"a\"", "no gaps"]);
}

#[test]
fn field_delimiter_and_type_flags_override_the_defaults() {
    let flags = ["--fields", "a,b,c", "--delimiter", ";", "--ignore-blanks"];
    assert_eq!(documents_of("1;;x\n", &flags), [doc! { "a": 1, "c": "x" }]);
    let flags = ["--fields", "a,b", "--headerline", "--no-type-inference"];
    assert_eq!(
        documents_of("x,y\n1,2\n", &flags),
        [doc! { "a": "1", "b": "2" }]
    );
    let directory = tempfile::tempdir().expect("a directory");
    let names = directory.path().join("names");
    std::fs::write(&names, "a\r\nb\r\n").expect("writable");
    let flags = ["--fieldFile", names.to_str().expect("UTF-8")];
    assert_eq!(documents_of("1,2\n", &flags), [doc! { "a": 1, "b": 2 }]);
    refused("x", b"a,b\n1,2\n", &[], &["--type"]);
    assert_eq!(
        documents("x", b"a,b\n1,2\n", &["--type", "CSV"]),
        [doc! { "a": 1, "b": 2 }]
    );
}
