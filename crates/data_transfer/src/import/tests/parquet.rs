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

/// Writes a directory tree, with the `content` of each position in `paths`.
fn tree(paths: &[&str], content: impl Fn(i32) -> Vec<u8>) -> tempfile::TempDir {
    let root = tempfile::tempdir().expect("a directory");
    for (position, path) in (0..).zip(paths) {
        let bytes = path.ends_with(".parquet").then(|| content(position));
        let path = root.path().join(path);
        std::fs::create_dir_all(path.parent().expect("a parent")).expect("writable");
        std::fs::write(path, bytes.unwrap_or_default()).expect("writable");
    }
    root
}

fn numbered(position: i32) -> Vec<u8> {
    file(&[rawdoc! { "v": position }])
}

/// Imports a directory. A file whose name ends in `.parquet` has one row, in which `v` is its
/// position in `paths`; other files are empty.
fn import_tree(paths: &[&str], flags: &[&str]) -> Outcome {
    import_path(tree(paths, numbered).path(), flags)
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
    assert_eq!(notices.len(), 7);
    assert!(notices[1].contains("skipped (example: \"_temporary\")"));
    assert_eq!(
        notices[2],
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
        (
            "2024/0.parquet",
            Some("add no field to the imported rows (example: \"2024\")"),
        ),
    ] {
        let (documents, notices) = import_tree(&[path], &[]).expect(path);
        assert_eq!(documents, [doc! { "v": 0 }]);
        assert_eq!(notices.len(), usize::from(expected.is_some()), "{path}");
        assert!(notices.concat().contains(expected.unwrap_or("")), "{path}");
    }
}

#[test]
fn partition_values_are_not_merged_silently() {
    let paths = ["k=True/0.parquet", "k=true/0.parquet"];
    let (documents, _) = import_tree(&paths, &[]).expect("readable");
    assert_eq!(
        documents,
        [doc! { "v": 0, "k": "True" }, doc! { "v": 1, "k": "true" }]
    );
    for (name, is_decoded) in [("k=a%20b", true), ("k%20=%FC", true), ("k=5%", false)] {
        let (_, notices) = import_tree(&[&format!("{name}/0.parquet")], &[]).expect(name);
        assert_eq!(notices[0].contains("escapes"), is_decoded, "{name}");
    }
}

#[test]
fn a_range_index_is_not_imported_from_a_part_of_a_data_set() {
    let pandas = include_bytes!("../../../../parquet_files/src/tests/fixtures/pandas.parquet");
    let paths = ["all/m=1/0.parquet", "all/m=2/0.parquet", "one/0.parquet"];
    let root = tree(&paths, |_| pandas.to_vec());
    for (path, is_part) in [
        ("all", true),
        ("all/m=2", true),
        (paths[1], true),
        ("one", false),
        (paths[2], false),
    ] {
        let (documents, notices) = import_path(&root.path().join(path), &[]).expect(path);
        assert!(documents.iter().all(|it| it.contains_key("id") != is_part));
        assert_eq!(notices.concat().contains("range index \"id\""), is_part);
    }
}

#[test]
fn dates_doubles_and_booleans_are_compared_with_directory_names() {
    let end = DateTime::from_millis(253_402_214_400_000);
    let row =
        [rawdoc! { "day": DateTime::from_millis(86_400_000), "ok": true, "x": 2.5, "end": end }];
    for (name, differs) in [
        ("end=9999-12-31", false),
        ("x=2.50", false),
        ("x=1.5", true),
        ("day=1970-01-02", false),
        ("day=1970-01-02 00:00:00.000000", false),
        ("day=1970-01-02 01:00:00+01:00", false),
        ("day=1970-01-03", true),
        ("day=__HIVE_DEFAULT_PARTITION__", true),
        ("ok=True", false),
        ("ok=false", true),
    ] {
        let root = tree(&[&format!("{name}/0.parquet")], |_| file(&row));
        let (_, notices) = import_path(root.path(), &[]).expect(name);
        assert_eq!(notices.concat().contains("other values"), differs, "{name}");
    }
}

#[test]
fn outer_partition_keys_and_skipped_files_leave_a_notice() {
    let paths = [
        "a=1/b=2/0.parquet",
        "a=1/b=2/_users.parquet",
        "a=1/b=2/_SUCCESS",
    ];
    let root = tree(&paths, numbered);
    let (documents, notices) = import_path(&root.path().join("a=1/b=2/"), &[]).expect("readable");
    assert_eq!(documents, [doc! { "v": 0 }]);
    assert_eq!(notices.len(), 3);
    assert!(notices[0].contains("skipped (example: \"_users.parquet\")"));
    assert!(notices[1].contains("key \"a\" adds no field"));
    assert!(notices[2].contains("key \"b\" adds no field"));
}

#[test]
fn a_table_is_rejected_from_any_of_its_partitions() {
    let paths = [
        "delta/_delta_log/0.json",
        "delta/a=1/b=2/0.parquet",
        "delta/export/0.parquet",
        "hudi/2024/01/.hoodie_partition_metadata",
        "hudi/2024/01/0.parquet",
        "iceberg/metadata/v1.metadata.json",
        "iceberg/data/a=1/0.parquet",
        "plain/metadata/notes.json",
        "plain/data/0.parquet",
    ];
    let root = tree(&paths, numbered);
    std::os::unix::fs::symlink("delta/a=1", root.path().join("link")).expect("writable");
    let import = |path| import_path(&root.path().join(path), &[]);
    for (path, format) in [
        ("delta/a=1/b=2", "Delta Lake"),
        ("link", "Delta Lake"),
        ("hudi/2024", "Hudi"),
        ("iceberg", "Iceberg"),
        ("iceberg/data", "Iceberg"),
        ("iceberg/data/a=1", "Iceberg"),
    ] {
        assert!(import(path).expect_err(path).contains(format), "{path}");
    }
    for path in ["delta/export", "plain/data", "delta/a=1/b=2/0.parquet"] {
        import(path).expect(path);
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
