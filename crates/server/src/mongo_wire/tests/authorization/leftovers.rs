//! The data of an ended operation has no owner, so listing it needs the `inprog` privilege.

use super::{Fixture, UNAUTHORIZED};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_abandoned_temporary_collection_is_listed_only_for_all_users() {
    let mut fixture = Fixture::start().await;
    let name = "tmp.agg_out.0123456789abcdef01234567";
    let list = |own: bool| {
        format!(
            r#"{{"currentOp": 1, "$db": "admin", "$ownOps": {own},
                "desc": "temporary collection cleanup", "ns": "shop.{name}"}}"#
        )
    };
    fixture.setup(&format!(r#"{{"create": "{name}"}}"#)).await;
    fixture.set_roles("read@shop").await;
    fixture.expect(UNAUTHORIZED, &list(false)).await;
    fixture.set_roles("clusterMonitor@admin").await;
    for (own, count) in [(true, 0), (false, 1)] {
        let reply = fixture.expect(0, &list(own)).await;
        assert_eq!(reply.get_array("inprog").expect("rows").len(), count);
    }
    fixture.server.stop().await;
}
