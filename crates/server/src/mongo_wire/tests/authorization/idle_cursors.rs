//! The cursors of other users are listed only with `allUsers` and the `inprog` privilege.

use super::{Fixture, UNAUTHORIZED};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_sees_only_its_own_idle_cursors() {
    let mut fixture = Fixture::start().await;
    let find = r#"{"find": "c", "batchSize": 0}"#;
    let list = |all_users: bool| {
        format!(
            r#"{{"aggregate": 1, "cursor": {{}}, "$db": "admin", "pipeline": [
                {{"$currentOp": {{"idleCursors": true, "allUsers": {all_users}}}}},
                {{"$match": {{"type": "idleCursor"}}}}]}}"#
        )
    };
    fixture.setup(r#"{"insert": "c", "documents": [{}]}"#).await;
    fixture.setup(find).await;
    fixture.set_roles("read@shop").await;
    fixture.expect(0, find).await;
    fixture.expect(UNAUTHORIZED, &list(true)).await;
    fixture.set_roles("clusterMonitor@admin").await;
    for (all_users, count) in [(false, 1), (true, 2)] {
        let reply = fixture.expect(0, &list(all_users)).await;
        let cursor = reply.get_document("cursor").expect("a cursor");
        assert_eq!(cursor.get_array("firstBatch").expect("rows").len(), count);
    }
    fixture.server.stop().await;
}
