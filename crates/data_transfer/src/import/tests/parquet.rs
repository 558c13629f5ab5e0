//! The detection, flags and errors of Parquet input. `parquet_files` tests the format itself.

use bson::{RawDocumentBuf, doc, rawdoc};

use super::{documents, refused};

fn file(rows: &[RawDocumentBuf]) -> Vec<u8> {
    let mut writer = parquet_files::Writer::new(tempfile::tempfile().expect("a temporary file"));
    for row in rows {
        writer.push(row).expect("valid BSON");
    }
    let mut out = Vec::new();
    writer.finish(&mut out, |_| {}).expect("memory");
    out
}

#[test]
fn parquet_is_detected_by_flag_or_magic_number() {
    let file = file(&[rawdoc! { "a": 1, "b": null }]);
    let named: [(&str, &[&str]); 3] = [
        ("x.csv", &["--type=parquet"]),
        ("X.PARQUET", &[]),
        ("x", &[]),
    ];
    for (name, flags) in named {
        assert_eq!(documents(name, &file, flags), [doc! { "a": 1, "b": null }]);
    }
    assert_eq!(
        documents("x", &file, &["--ignore-blanks"]),
        [doc! { "a": 1 }]
    );
    assert_eq!(
        documents("x", b"PAR1\n5\n", &["--headerline"]),
        [doc! { "PAR1": 5 }]
    );
    refused("x", b"PARENT\n5\n", &[], &["cannot detect"]);
}

#[test]
fn text_may_be_named_like_a_parquet_file() {
    let expected = [doc! { "a": 1 }];
    assert_eq!(documents("x.parquet", b"{\"a\": 1}", &[]), expected);
    assert_eq!(
        documents("x.parquet", b"a\n1\n", &["--headerline"]),
        expected
    );
    assert!(documents("x.parquet", b"", &[]).is_empty());
    refused("x.parquet", b"", &["--drop"], &["the input is empty"]);
    refused("x.parquet", b"a\n1\n", &[], &["cannot detect"]);
}

#[test]
fn errors_name_the_flag_or_the_row() {
    let file = file(&[rawdoc! { "_id": 1 }, rawdoc! { "_id": [2] }]);
    refused("x", &file, &[], &["row 2: invalid document", "_id"]);
    refused("x", &file[..file.len() - 1], &[], &["truncated"]);
    for flag in ["--headerline", "--fields=a"] {
        refused("x", &file, &[flag], &["does not apply to Parquet"]);
    }
    refused("x", b"", &["--type=parquet"], &["not a Parquet file"]);
    refused(
        "x",
        &file,
        &["--legacy"],
        &["--legacy does not apply to Parquet"],
    );
    refused(
        "x",
        &file,
        &["--s3-credentials-file=f"],
        &["s3://BUCKET/KEY"],
    );
}
