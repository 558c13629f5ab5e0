//! The S3 store against a real MinIO server: wrong settings, network faults and outages.

use std::collections::BTreeMap;
use std::io::{Read, Write};

use object_storage::{Error, Location, Options, Retries, Store, open_with_environment};
use test_certificates::Authority;
use test_support::Minio;

use crate::conformance::{keys, one_concurrent_create_wins, open, open_with, pattern};
use crate::proxy::{self, Fault};

const CONFLICT: Fault = Fault::Answer(
    409,
    "<Error><Code>ConditionalRequestConflict</Code></Error>",
);

const NOT_IMPLEMENTED: Fault = Fault::Answer(501, "<Error><Code>NotImplemented</Code></Error>");

/// Makes every kind of call, in parallel, and checks the message of each.
fn assert_all_calls_fail(store: &dyn Store, expected: &str) {
    let upload = || {
        let mut upload = store.upload("a")?;
        // The error must be repeated by `finish`.
        upload
            .write_all(&vec![0; 9 << 20])
            .expect_err("no part is accepted");
        upload.finish()
    };
    let calls: [&(dyn Fn() -> Result<(), Error> + Sync); 9] = [
        &|| store.put("a", vec![1]),
        &|| store.create("a", vec![1]).map(drop),
        &|| store.get("a").map(drop),
        &|| store.get_range("a", 0..1).map(drop),
        &|| store.size("a").map(drop),
        &|| store.list("d", None).map(drop),
        &|| store.list_directories("").map(drop),
        &|| store.delete(&["a".to_owned()]),
        &upload,
    ];
    std::thread::scope(|scope| {
        for call in calls {
            scope.spawn(move || {
                let error = call().expect_err(expected);
                let message = error.to_string();
                assert!(matches!(error, Error::Failed { .. }), "{message}");
                assert!(
                    message.contains(&store.url("")) && message.contains(expected),
                    "{message}"
                );
                assert!(
                    !message.contains(['<', '\n']) && !message.contains("hidden"),
                    "{message}"
                );
            });
        }
    });
}

#[test]
fn errors_name_the_wrong_setting() {
    let Some(minio) = Minio::start() else { return };
    for (name, expected) in [
        ("AWS_ACCESS_KEY_ID", "the access key ID is unknown"),
        ("AWS_SECRET_ACCESS_KEY", "the secret access key is wrong"),
        ("AWS_SESSION_TOKEN", "token"),
    ] {
        let environment = [minio.environment(), vec![(name, "hidden".into())]].concat();
        assert_all_calls_fail(&*open(&minio.url("p"), &environment), expected);
    }
    let store = open("s3://missing/p", &minio.environment());
    assert_all_calls_fail(&*store, "the bucket does not exist (HTTP 404 NoSuchBucket)");

    let web_page = vec![Fault::Answer(404, "<html>hidden</html>"); 20];
    let store = open(&minio.url("p"), &proxy::environment(&minio, web_page));
    assert_all_calls_fail(&*store, "HTTP 404 Not Found without an S3 error code");
}

#[test]
fn create_reports_the_right_outcome_despite_lost_replies_and_conflicts() {
    let Some(minio) = Minio::start() else { return };
    let create = |key, faults| {
        // The first three requests test the store's support for conditional PUT.
        let faults = [vec![Fault::OneRequest; 3], faults].concat();
        open(&minio.url(""), &proxy::environment(&minio, faults)).create(key, vec![1])
    };
    assert_eq!(create("lost", vec![Fault::LoseReply]), Ok(true));
    assert_eq!(create("lost", vec![Fault::LoseReply]), Ok(false));
    // Inject more conflicts than the S3 client retries by itself.
    assert_eq!(create("conflict", vec![CONFLICT; 6]), Ok(true));
    assert_eq!(create("conflict", vec![CONFLICT]), Ok(false));
    assert_eq!(create("busy", vec![Fault::Answer(503, ""); 2]), Ok(true));
}

#[test]
fn a_store_may_lack_conditional_put_and_bulk_delete_or_require_checksums() {
    let Some(minio) = Minio::start() else { return };
    let after = |prefix, faults| open(&minio.url(prefix), &proxy::environment(&minio, faults));
    let store = after("create", vec![NOT_IMPLEMENTED]);
    assert_eq!(store.create("first", vec![1]), Ok(true));
    assert_eq!(store.create("first", vec![2]), Ok(false));
    let doomed = ["first".to_owned(), "missing".to_owned()];
    assert_eq!(
        after("create", vec![NOT_IMPLEMENTED]).delete(&doomed),
        Ok(())
    );
    assert_eq!(keys(&*store, "", None), [""; 0]);
    one_concurrent_create_wins(&*store);

    // MinIO checks both the checksum and the new signature.
    let demand = Fault::Answer(400, "<Error><Code>InvalidRequest</Code></Error>");
    let store = after("a b+c", vec![demand]);
    for content in [pattern(100), Vec::new()] {
        store.put("a", content.clone()).expect("written");
        assert_eq!(store.get("a"), Ok(content));
    }
}

#[test]
fn a_patient_upload_outlasts_throttling_and_a_lost_completion() {
    let Some(minio) = Minio::start() else { return };
    // The client by itself makes six attempts.
    let mut faults = vec![Fault::Answer(503, ""); 6];
    faults.extend([Fault::OneRequest; 3].into_iter().chain([Fault::LoseReply]));
    let store = open_with(
        Retries::Patient,
        &minio.url(""),
        &proxy::environment(&minio, faults),
    );
    let mut upload = store.upload("a").expect("started");
    upload.write_all(&pattern(9 << 20)).expect("written");
    upload.finish().expect("completed");
    let downloaded = object_storage::download(&*store, "a", |_, _| {});
    let (mut file, _) = downloaded.expect("read").expect("written");
    let mut content = Vec::new();
    file.read_to_end(&mut content).expect("read");
    assert!(content == pattern(9 << 20));
}

#[test]
fn rotated_keys_are_used_unless_they_belong_to_another_endpoint() {
    let Some(minio) = Minio::start() else { return };
    let valid = std::fs::read_to_string(minio.credentials_file()).expect("readable");
    let write = |text: &str| std::fs::write(minio.credentials_file(), text).expect("writable");
    write(&valid.replace("key_id = ", "key_id = revoked"));
    let location = Location::parse(&minio.url("p")).expect("a location");
    let options = Options {
        credentials_file: Some(minio.credentials_file().into()),
    };
    let store = open_with_environment(&location, &options, Retries::Brief, &BTreeMap::new())
        .expect("opened");
    for unusable in ["", &format!("{}/other", valid.trim_end())] {
        write(unusable);
        let error = store.put("a", vec![1]).expect_err("revoked").to_string();
        assert!(error.contains("the access key ID is unknown"), "{error}");
    }
    write(&valid);
    assert_eq!(store.put("a", vec![1]), Ok(()));
}

#[test]
fn a_store_works_again_after_an_outage() {
    let Some(mut minio) = Minio::start() else {
        return;
    };
    let location = Location::parse(&minio.url("p")).expect("a location");
    let options = Options {
        credentials_file: Some(minio.credentials_file().into()),
    };
    let store = open_with_environment(&location, &options, Retries::Brief, &BTreeMap::new())
        .expect("opened");
    store.put("kept", vec![1]).expect("written");
    minio.kill();
    assert_all_calls_fail(&*store, "Connection refused");
    minio.restart();
    assert_eq!(store.get("kept"), Ok(vec![1]));
    assert_eq!(store.create("a", vec![2]), Ok(true));
}

#[test]
fn dropping_an_upload_frees_its_parts() {
    let Some(minio) = Minio::start() else { return };
    let store = open(&minio.url(""), &minio.environment());
    let mut upload = store.upload("a").expect("started");
    upload.write_all(&vec![0; 9 << 20]).expect("written");
    assert_eq!(minio.unfinished_uploads(), 1);
    drop(upload);
    assert_eq!(minio.unfinished_uploads(), 0);
}

#[test]
fn https_trusts_the_ca_bundle_only() {
    let authority = Authority::new("CN=ours");
    let certificate = authority.issue("CN=minio", &["127.0.0.1"]);
    let Some(minio) = Minio::start_with_tls(&certificate) else {
        return;
    };
    let trusting = |authority: &Authority| {
        let bundle = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(&bundle, authority.pem()).expect("written");
        let variable = ("AWS_CA_BUNDLE", bundle.path().display().to_string());
        open(
            &minio.url(""),
            &[minio.environment(), vec![variable]].concat(),
        )
    };
    let store = trusting(&authority);
    store.put("a", pattern(100_000)).expect("written");
    assert_eq!(store.get("a"), Ok(pattern(100_000)));
    assert_all_calls_fail(&*trusting(&Authority::new("CN=other")), "certificate");
}

#[test]
fn calls_to_a_frozen_store_time_out() {
    let Some(minio) = Minio::start() else { return };
    let store = open(&minio.url(""), &minio.environment());
    minio.pause();
    assert_all_calls_fail(&*store, "no response for 20s");
    minio.resume();
    assert_eq!(store.create("b", vec![1]), Ok(true));
}

#[test]
#[ignore = "slow; .ci/run runs it"]
fn a_transfer_may_take_longer_than_the_timeout() {
    let Some(minio) = Minio::start() else { return };
    let store = open(
        &minio.url(""),
        &proxy::environment(&minio, vec![Fault::Slow; 9]),
    );
    store.put("a", pattern(8 << 20)).expect("written");
    assert!(store.get("a").expect("read") == pattern(8 << 20));
}
