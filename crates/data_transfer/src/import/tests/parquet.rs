//! The detection, flags and errors of Parquet input. `parquet_files` tests the format itself.

use bson::{DateTime, RawDocumentBuf, doc, rawdoc};

use super::{Outcome, documents, import_path, refused};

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

/// Imports a directory. A file whose name ends in `.parquet` has one row, in which `v` is its
/// position in `paths`; other files are empty.
fn import_tree(paths: &[&str], flags: &[&str]) -> Outcome {
    let root = tempfile::tempdir().expect("a directory");
    for (position, path) in (0..).zip(paths) {
        let bytes = path
            .ends_with(".parquet")
            .then(|| file(&[rawdoc! { "v": position }]));
        let path = root.path().join(path);
        std::fs::create_dir_all(path.parent().expect("a parent")).expect("writable");
        std::fs::write(path, bytes.unwrap_or_default()).expect("writable");
    }
    import_path(root.path(), flags)
}

#[test]
fn partition_keys_become_fields_of_one_type() {
    let paths = [
        "_n=1/zip=007/day=1970-01-02/ok=true/0.parquet",
        "_n=4294967296/zip=12/day=__HIVE_DEFAULT_PARTITION__/ok=False/0.parquet",
        "city=a%2Fb%20%C3%BC=/0.parquet",
        "_SUCCESS",
        "_temporary/0.parquet",
        "_n=1/.0.parquet.crc",
    ];
    let mut expected = [
        doc! { "v": 0, "_n": 1_i64, "zip": "007", "day": DateTime::from_millis(86_400_000), "ok": true },
        doc! { "v": 1, "_n": 1_i64 << 32, "zip": "12", "day": null, "ok": false },
        doc! { "v": 2, "city": "a/b ü=" },
    ];
    let (documents, notices) = import_tree(&paths, &[]).expect("readable");
    assert_eq!(documents, expected);
    assert_eq!(notices.len(), 5);
    assert_eq!(
        notices[0],
        "partition key \"_n\": the directory names become integers"
    );
    expected[1].remove("day");
    let (documents, _) = import_tree(&paths, &["--ignore-blanks"]).expect("readable");
    assert_eq!(documents, expected);
}

#[test]
fn directory_names_that_are_not_imported_leave_a_notice() {
    for (path, expected) in [
        ("0.parquet", None),
        ("v=0/0.parquet", None),
        (
            "v=1/0.parquet",
            Some("a column of that name has other values"),
        ),
        ("2024/0.parquet", Some("such as \"2024\", are not imported")),
    ] {
        let (documents, notices) = import_tree(&[path], &[]).expect(path);
        assert_eq!(documents, [doc! { "v": 0 }]);
        assert_eq!(notices.len(), usize::from(expected.is_some()), "{path}");
        assert!(notices.concat().contains(expected.unwrap_or("")), "{path}");
    }
}

#[test]
fn directories_that_are_not_parquet_data_sets_are_rejected() {
    let cases: [(&[&str], &[&str], &str); 5] = [
        (&["_SUCCESS"], &["--drop"], "contains no Parquet files"),
        (
            &["0.parquet", "a=1/x.csv"],
            &[],
            "a=1/x.csv: not a Parquet file",
        ),
        (&["0.parquet", "_delta_log/0.json"], &[], "Delta Lake"),
        (&["a=1/a=2/0.parquet"], &[], "duplicate partition key"),
        (&["0.parquet"], &["--type=csv"], "is a directory"),
    ];
    for (paths, flags, cause) in cases {
        let error = import_tree(paths, flags).expect_err(cause);
        assert!(error.contains(cause), "{error}");
    }
    let root = tempfile::tempdir().expect("a directory");
    std::os::unix::fs::symlink(".", root.path().join("loop")).expect("writable");
    let error = import_path(root.path(), &[]).expect_err("a cycle");
    assert!(error.contains("symbolic link"), "{error}");
}
