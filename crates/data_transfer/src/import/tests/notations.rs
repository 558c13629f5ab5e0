//! Tests of decimal separators, title lines, index columns and shell syntax.

use bson::{Bson, doc};

use super::*;

/// Imports CSV text, and returns the values of column `n` and the notices.
fn column(text: &str, flags: &[&str]) -> (Vec<Bson>, String) {
    let (documents, notices) = import("x.csv", text.as_bytes(), flags).expect("readable");
    let values = documents.iter().filter_map(|it| it.get("n").cloned());
    (values.collect(), notices.join("\n"))
}

#[test]
fn points_separate_thousands_beside_decimal_commas() {
    let text = b"name;price;qty\nA;12,50;1.200\nB;1.234,75;7\nC;-1.000.000,5;2.000.000\n";
    let expected = [
        doc! { "name": "A", "price": 12.5, "qty": 1200 },
        doc! { "name": "B", "price": 1234.75, "qty": 7 },
        doc! { "name": "C", "price": -1_000_000.5, "qty": 2_000_000 },
    ];
    assert_eq!(documents("x.csv", text, &["--decimal-comma"]), expected);
    let (read, notices) = import("x.csv", text, &[]).expect("readable");
    assert_eq!(read, expected);
    assert!(matches!(&notices[..], [it] if it.contains("--decimal-comma is in effect")));
    let typed = b"a.int32();b.double()\n1.200;1.234,5\n";
    assert_eq!(
        documents("x.csv", typed, &["--decimal-comma", "--columnsHaveTypes"]),
        [doc! { "a": 1200, "b": 1234.5 }]
    );
}

#[test]
fn an_ambiguous_point_is_reported() {
    let check = |text: &str, flags: &[&str], first: Bson, words: &str| {
        let (values, notices) = column(text, flags);
        assert_eq!(values[0], first, "{text:?}");
        assert!(notices.contains(words), "{text:?}: {notices}");
        assert_eq!(notices.is_empty(), words.is_empty(), "{text:?}: {notices}");
    };
    let comma = ["--decimal-comma"];
    check("a;n\n2,5;1.200\n", &[], "1.200".into(), "is ambiguous");
    check(
        "a;n\nx;1.200\n",
        &[],
        1.2.into(),
        "read with a decimal point",
    );
    check(
        "a;n\nx;1.200\ny;2.5\n",
        &comma,
        "1.200".into(),
        "is ambiguous",
    );
    check("a;n\n2.5;1.200\n", &[], 1.2.into(), "");
    check("a,n\nx,1.200\n", &[], 1.2.into(), "");
    check("a;n\nx;0.125\n", &comma, 0.125.into(), "");
    let address = "192.168.100.200";
    check(
        &format!("a;n\nx;{address}\ny;10.0.0.1\n"),
        &comma,
        address.into(),
        "",
    );
}

#[test]
fn commas_between_thousands_are_never_decimal_separators() {
    let comma = ["--decimal-comma"];
    for cell in ["1,250.50", "-1,250.5", "1,250,000", "1,25,000.50"] {
        for flags in [&comma[..], &[]] {
            let (values, notices) = column(&format!("a;n\nx;{cell}\ny;7\n"), flags);
            assert_eq!(values, [cell.into(), Bson::Int32(7)]);
            assert!(notices.contains("commas between thousands"), "{notices}");
            // If another value has commas between thousands, `2,500` must not be read as 2.5.
            let (values, notices) = column(&format!("a;n\nx;2,500\ny;{cell}\n"), flags);
            assert_eq!(values, ["2,500".into(), Bson::from(cell)]);
            assert!(notices.contains("as text"), "{notices}");
            assert!(!notices.contains("--decimal-comma"), "{notices}");
        }
    }
    let (values, _) = column("a;b;n\n1.234,5;1,250.50;2,500\n", &[]);
    assert_eq!(values, [Bson::from("2,500")]);
}

#[test]
fn every_mix_of_separators_is_read_correctly_or_not_at_all() {
    let flags = ["--decimal-comma", "--columnsHaveTypes"];
    let separators = ["", ".", ","];
    let mixes = separators.map(|one| separators.map(|two| (one, two)));
    for (first, second) in mixes.into_iter().flatten() {
        let cell = format!("1{first}250{second}500");
        let expected = match (first, second) {
            ("", "") | (".", ".") => Some("1250500"),
            (_, "") => Some("1.250500"),
            ("", _) | (".", ",") => Some("1250.500"),
            _ => None,
        };
        for kind in ["auto", "double", "decimal", "int32", "int64"] {
            let text = format!("a;n.{kind}()\nx;{cell}\n");
            let read = import("x.csv", text.as_bytes(), &flags).ok();
            let number = read.and_then(|(documents, _)| match documents[0].get("n")? {
                Bson::String(text) => {
                    assert_eq!(*text, cell);
                    None
                }
                number => number.to_string().parse::<f64>().ok(),
            });
            let expected = expected.filter(|it| !kind.starts_with("int") || !it.contains('.'));
            let expected = expected.map(|it| it.parse().expect("a number"));
            assert_eq!(number, expected, "{cell} as {kind}");
        }
    }
    let signed = column("a;n.double()\nx;+1.200\ny;+1.234,5\n", &flags).0;
    assert_eq!(signed, [Bson::Double(1200.0), Bson::Double(1234.5)]);
}

#[test]
fn title_lines_are_rejected_with_the_flag_that_skips_them() {
    let titles = ["Sales\nQ3\n", "Sales, Europe\n\nQ3\r\n", "A\nB\nC\nD\nE\n"];
    for title in titles {
        for (name, delimiter) in [("x.tsv", "\t"), ("x.csv", ";"), ("x.csv", "|")] {
            let text = format!("{title}a;b\n1;x\n2;y").replace(';', delimiter);
            let lines = title.lines().count().to_string();
            let advice = format!("--skip-lines {lines},");
            refused(name, text.as_bytes(), &[], &["looks like a title", &advice]);
            assert_eq!(
                documents(name, text.as_bytes(), &["--skip-lines", &lines]),
                [doc! { "a": 1, "b": "x" }, doc! { "a": 2, "b": "y" }]
            );
        }
    }
    refused("x.csv", b"Sales;\na;b\n1;2\n", &[], &["--skip-lines"]);
    refused("x.csv", b"a\n1\n", &["--skip-lines=2"], &["no data"]);
    assert_eq!(column("n\na\nb\nc;d\n", &[]).0.len(), 3);
    assert_eq!(column("id,n\n1,a;b\n2,c;d\n", &[]).0.len(), 2);
}

#[test]
fn the_index_column_of_pandas_becomes_the_empty_field() {
    let (read, notices) = import("x.csv", b",a\n0,x\n1,y\n", &[]).expect("readable");
    assert_eq!(read, [doc! { "": 0, "a": "x" }, doc! { "": 1, "a": "y" }]);
    assert!(matches!(&notices[..], [it] if it.contains("column 1 has no name")));
    assert_eq!(documents("x.csv", b",a\n,x\n", &[]), [doc! { "a": "x" }]);
}

#[test]
fn shell_syntax_reads_as_its_extended_json() {
    let id = "507f1f77bcf86cd799439011";
    let cases = [
        ("new ObjectId('ID')", r#"{"$oid":"ID"}"#),
        (r#"ISODate("1970-01-01T00:00:01Z")"#, r#"{"$date":1000}"#),
        ("new Date (-5)", r#"{"$date":-5}"#),
        (
            r#"[NumberLong("5"), NumberInt(6)]"#,
            r#"[{"$numberLong":"5"},6]"#,
        ),
        (r#"NumberDecimal("1.50")"#, r#"{"$numberDecimal":"1.50"}"#),
        (
            r#"BinData(4, "AQID")"#,
            r#"{"$binary":"AQID","$type":"04"}"#,
        ),
        ("Timestamp(1, 2)", r#"{"$timestamp":{"t":1,"i":2}}"#),
        (
            "DBRef('c', {a: 1, b: 2})",
            r#"{"$ref":"c","$id":{"a":1,"b":2}}"#,
        ),
        (
            r"/a\/\d[/]/mi",
            r#"{"$regex":"a\\/\\d[/]","$options":"im"}"#,
        ),
        ("[MinKey, MaxKey()]", r#"[{"$minKey":1},{"$maxKey":1}]"#),
        ("undefined", r#"{"$undefined":true}"#),
        ("-Infinity", r#"{"$numberDouble":"-Infinity"}"#),
        ("[-0x1F, .5, +5, 1e+2, null]", "[-31,0.5,5,100.0,null]"),
        (r#"'it\'s "ä", (/)'"#, r#""it's \"ä\", (/)""#),
        (
            "{b : 1, $c_1: 2, new: true}",
            r#"{"b":1,"$c_1":2,"new":true}"#,
        ),
    ];
    for (shell, json) in cases {
        let text = |value: &str| format!("{{\"a\": {}}}", value.replace("'ID'", "\"ID\""));
        let read = |value: &str, flags| {
            let text = text(value).replace("\"ID\"", &format!("\"{id}\""));
            documents("x.json", text.as_bytes(), flags)
        };
        assert_eq!(read(shell, &["--legacy"]), read(json, &[]), "{shell}");
        assert_eq!(read(json, &["--legacy"]), read(json, &[]), "{json}");
    }
    refused("x.json", b"{\"a\": ObjectId(1)}", &[], &["--legacy"]);
    let legacy = ["--legacy"];
    refused("x.json", b"{}\n{a: Foo(1)}", &legacy, &["line 2", "Foo()"]);
    refused("x.json", b"{a: Timestamp(1)}", &legacy, &["arguments"]);
    refused("x.json", b"{a: /x}\n", &legacy, &["unterminated"]);
    refused(
        "x.json",
        b"{a\n:\nx}",
        &legacy,
        &["line 3", "not valid JSON"],
    );
}
