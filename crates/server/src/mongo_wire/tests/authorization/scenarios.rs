//! Authorization cases that need several steps, an exact error code or the audit log.

use std::sync::Arc;

use bson::doc;

use super::{Fixture, UNAUTHORIZED, assert_ok, code, create_user};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_view_cannot_be_redefined_in_part() {
    let mut fixture = Fixture::start().await;
    let json = r#"{"createRole": "reader", "roles": [],
            "privileges": [{"resource": {"db": "shop", "collection": "v"}, "actions": ["find"]}]}"#;
    fixture.setup(json).await;
    let json = r#"{"create": "v", "viewOn": "c", "pipeline": []}"#;
    fixture.setup(json).await;
    fixture.set_roles("dbAdmin@shop+reader@shop").await;
    let json = r#"{"collMod": "v", "pipeline": [{"$unionWith": "secret"}]}"#;
    fixture.expect(72, json).await;
    let json = r#"{"collMod": "v", "viewOn": "secret"}"#;
    fixture.expect(72, json).await;
    fixture.server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_documents_stage_does_not_bypass_authorization_of_a_collection() {
    let mut fixture = Fixture::start().await;
    let json = r#"{"insert": "secret", "documents": [{}]}"#;
    fixture.setup(json).await;
    let json =
        r#"{"explain": {"aggregate": "secret", "pipeline": [{"$documents": []}], "cursor": {}}}"#;
    fixture.expect(73, json).await;
    let json = r#"{"aggregate": "secret", "pipeline": [{"$documents": []}], "explain": true}"#;
    fixture.expect(73, json).await;
    let json = r#"{"aggregate": "secret", "pipeline": [{"$documents": []}], "cursor": {}}"#;
    fixture.expect(73, json).await;
    let json = r#"{"aggregate": "$cmd.aggregate", "pipeline": [], "cursor": {}}"#;
    fixture.expect(73, json).await;
    let json = r#"{"aggregate": 1, "pipeline": [{"$documents": []}], "cursor": {}}"#;
    fixture.expect(0, json).await;
    fixture.server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn names_given_as_symbols_are_checked_like_strings() {
    let mut fixture = Fixture::start().await;
    fixture.set_roles("readWrite@shop").await;
    let json = r#"{"aggregate": "c", "cursor": {},
            "pipeline": [{"$out": {"db": {"$symbol": "other"}, "coll": "d"}}]}"#;
    fixture.expect(13, json).await;
    let json = r#"{"dataSize": {"$symbol": "other.c"}}"#;
    fixture.expect(13, json).await;
    fixture.server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn operator_roles_can_do_their_jobs() {
    let mut fixture = Fixture::start().await;
    fixture.set_roles("read@local+read@config").await;
    let json = r#"{"find": "oplog.rs", "limit": 1, "$db": "local"}"#;
    fixture.expect(0, json).await;
    fixture.set_roles("clusterMonitor@admin").await;
    let json = r#"{"find": "oplog.rs", "limit": 1, "$db": "local"}"#;
    fixture.expect(0, json).await;
    fixture.set_roles("restore@admin").await;
    let json = r#"{"create": "v", "viewOn": "c", "pipeline": [{"$unionWith": "d"}]}"#;
    fixture.expect(0, json).await;
    let json = r#"{"find": "v"}"#;
    fixture.expect(13, json).await;
    fixture.set_roles("root@admin").await;
    let json = r#"{"find": "system.profile"}"#;
    fixture.expect(0, json).await;
    fixture.server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_denied_statement_leaves_its_transaction_open() {
    let mut fixture = Fixture::start().await;
    fixture.set_roles("readWrite@shop").await;
    let json = r#"{"insert": "c", "documents": [{}], "startTransaction": true,
            "lsid": {"id": {"$uuid": "07070707-0707-4707-8707-070707070707"}},
            "txnNumber": {"$numberLong": "1"}, "autocommit": false}"#;
    fixture.expect(0, json).await;
    let json = r#"{"insert": "c", "documents": [{}], "$db": "other",
            "lsid": {"id": {"$uuid": "07070707-0707-4707-8707-070707070707"}},
            "txnNumber": {"$numberLong": "1"}, "autocommit": false}"#;
    fixture.expect(13, json).await;
    let json = r#"{"commitTransaction": 1, "$db": "admin",
            "lsid": {"id": {"$uuid": "07070707-0707-4707-8707-070707070707"}},
            "txnNumber": {"$numberLong": "1"}, "autocommit": false}"#;
    fixture.expect(0, json).await;
    fixture.server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_needs_read_access_to_every_database() {
    let mut fixture = Fixture::start().await;
    fixture
        .set_roles("clusterManager@admin+userAdminAnyDatabase@admin")
        .await;
    let json = r#"{"cstoreBackup": 1, "$db": "admin"}"#;
    fixture.expect(13, json).await;
    fixture.server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn logout_needs_no_privilege_and_drops_all() {
    let mut fixture = Fixture::start().await;
    fixture.set_roles("read@shop").await;
    let json = r#"{"logout": 1, "$db": "admin"}"#;
    fixture.expect(0, json).await;
    let json = r#"{"find": "c"}"#;
    fixture.expect(13, json).await;
    let json = r#"{"logout": 1, "$db": "admin"}"#;
    fixture.expect(0, json).await;
    fixture.server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_localhost_exception_never_reopens() {
    let mut fixture = Fixture::start().await;
    let mut anonymous = fixture.server.connect().await;
    let create = create_user("second", &["root"]);
    assert_eq!(code(&anonymous.command(&create).await), UNAUTHORIZED);
    let json = r#"{"dropAllUsersFromDatabase": 1, "$db": "admin"}"#;
    fixture.setup(json).await;
    assert_eq!(code(&anonymous.command(&create).await), UNAUTHORIZED);
    fixture.server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cursor_needs_its_foreign_collections_for_every_batch() {
    let mut fixture = Fixture::start().await;
    let json = r#"{"createRole": "reader", "roles": [],
            "privileges": [{"resource": {"db": "shop", "collection": "c"}, "actions": ["find"]}]}"#;
    fixture.setup(json).await;
    let json = r#"{"insert": "secret", "documents": [{}, {}, {}]}"#;
    fixture.setup(json).await;
    fixture.set_roles("read@shop").await;
    let json =
        r#"{"aggregate": "c", "pipeline": [{"$unionWith": "secret"}], "cursor": {"batchSize": 0}}"#;
    let reply = fixture.expect(0, json).await;
    let cursor = reply.get_document("cursor").expect("a cursor");
    let id = cursor.get_i64("id").expect("an id");
    let more = doc! {"getMore": id, "collection": "c", "batchSize": 1, "$db": "shop"};
    assert_ok(&fixture.tester.command(&more).await);
    fixture.set_roles("reader@shop").await;
    assert_eq!(code(&fixture.tester.command(&more).await), UNAUTHORIZED);
    fixture.server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn merging_users_needs_global_privileges_and_is_audited() {
    let log = tempfile::NamedTempFile::new().expect("a temporary file");
    let file = Arc::new(
        crate::LogFile::open(log.path(), crate::Rotation::Reopen).expect("the file exists"),
    );
    let mut fixture = Fixture::start_with(|settings| settings.audit_log = Some(file)).await;
    fixture.set_roles("dbOwner@shop+readWrite@admin").await;
    let json = r#"{"insert": "tempusers", "$db": "admin",
            "documents": [{"user": "x", "db": "shop", "roles": [{"role": "root", "db": "admin"}]}]}"#;
    fixture.expect(0, json).await;
    let json = r#"{"_mergeAuthzCollections": 1, "db": "shop", "drop": false,
            "tempUsersCollection": "admin.tempusers", "$db": "admin"}"#;
    fixture.expect(13, json).await;
    fixture.set_roles("restore@admin").await;
    fixture.expect(0, json).await;
    let log = std::fs::read_to_string(log.path()).expect("the audit log");
    let merges = log
        .lines()
        .filter(|line| line.contains("_mergeAuthzCollections"));
    let parse = |line| serde_json::from_str::<serde_json::Value>(line).expect("JSON");
    let events: Vec<_> = merges.map(|line| parse(line)["event"].clone()).collect();
    assert_eq!(events, ["refusal", "change"]);
    fixture.server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_view_behind_a_readable_view_needs_its_sources() {
    let mut fixture = Fixture::start().await;
    let json = r#"{"createRole": "reader", "roles": [],
            "privileges": [{"resource": {"db": "shop", "collection": "outer"}, "actions": ["find"]}]}"#;
    fixture.setup(json).await;
    fixture.setup(r#"{"create": "inner", "viewOn": "c"}"#).await;
    fixture
        .setup(r#"{"create": "outer", "viewOn": "inner"}"#)
        .await;
    fixture.set_roles("dbAdmin@shop+reader@shop").await;
    fixture
        .expect(13, r#"{"create": "c", "viewOn": "secret"}"#)
        .await;
    let json = r#"{"collMod": "inner", "viewOn": "secret", "pipeline": []}"#;
    fixture.expect(13, json).await;
    for roles in ["dbAdmin@shop+read@other", "restore@admin+reader@shop"] {
        fixture.set_roles(roles).await;
        fixture.expect(0, json).await;
    }
    fixture.server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_role_without_a_database_can_be_revoked_but_not_granted() {
    let mut fixture = Fixture::start().await;
    assert_eq!(code(&fixture.try_set_roles("read@").await), 31);
    fixture.set_roles("root@admin").await;
    for head in [
        r#""createUser": "x", "pwd": "x", "mechanisms": ["SCRAM-SHA-256"]"#,
        r#""grantRolesToUser": "tester""#,
        r#""createRole": "x", "privileges": []"#,
    ] {
        let json =
            format!(r#"{{{head}, "roles": [{{"role": "read", "db": ""}}], "$db": "admin"}}"#);
        fixture.expect(31, &json).await;
    }
    // Earlier releases stored grants of roles with an empty `db`, so revoking them must work.
    let json = r#"{"insert": "tempusers", "$db": "admin",
            "documents": [{"user": "old", "db": "shop", "roles": [{"role": "read", "db": ""}]}]}"#;
    fixture.setup(json).await;
    let json = r#"{"_mergeAuthzCollections": 1, "db": "shop",
            "tempUsersCollection": "admin.tempusers", "$db": "admin"}"#;
    fixture.setup(json).await;
    let json = r#"{"revokeRolesFromUser": "old", "roles": [{"role": "read", "db": ""}]}"#;
    fixture.expect(0, json).await;
    fixture.expect(31, json).await;
    fixture.server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_malformed_command_without_privileges_is_not_profiled() {
    let mut fixture = Fixture::start().await;
    fixture.setup(r#"{"profile": 2}"#).await;
    fixture
        .expect(16, r#"{"insert": "c", "documents": []}"#)
        .await;
    fixture.set_roles("dbOwner@shop").await;
    fixture
        .expect(0, r#"{"insert": "c", "documents": [{}]}"#)
        .await;
    let json = r#"{"count": "system.profile", "query": {"ns": "shop.c"}}"#;
    let reply = fixture.expect(0, json).await;
    assert_eq!(reply.get_i32("n").ok(), Some(1), "{reply}");
    fixture.server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_foreign_read_among_ordinary_stages_is_checked() {
    let mut fixture = Fixture::start().await;
    let json = r#"{"createRole": "reader", "roles": [],
            "privileges": [{"resource": {"db": "shop", "collection": "c"}, "actions": ["find"]}]}"#;
    fixture.setup(json).await;
    fixture.set_roles("reader@shop").await;
    for (expected, stage) in [
        (0, r#"{"$skip": 1}"#),
        (13, r#"{"$unionWith": "secret"}"#),
        (13, r#"{"$facet": {"a": [{"$unionWith": "secret"}]}}"#),
        (40323, r#"{"$skip": 1, "$unionWith": "secret"}"#),
    ] {
        let stages = format!(r#"[{{"$match": {{}}}}, {stage}, {{"$limit": 1}}]"#);
        let json = format!(r#"{{"aggregate": "c", "pipeline": {stages}, "cursor": {{}}}}"#);
        fixture.expect(expected, &json).await;
    }
    fixture.server.stop().await;
}
