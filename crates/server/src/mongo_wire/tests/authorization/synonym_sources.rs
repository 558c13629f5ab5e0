//! A search index may name only synonym collections that its author can read.

use super::{Fixture, UNAUTHORIZED};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn naming_a_synonym_collection_needs_find() {
    let mut fixture = Fixture::start().await;
    fixture.setup(r#"{"create": "c"}"#).await;
    let definition = r#""name": "default", "definition": {"mappings": {"dynamic": true},
        "synonyms": [{"name": "s", "analyzer": "lucene.standard", "source": {"collection": "w"}}]}"#;
    let create = format!(r#"{{"createSearchIndexes": "c", "indexes": [{{{definition}}}]}}"#);
    let update = format!(r#"{{"updateSearchIndex": "c", {definition}}}"#);
    for (roles, code) in [
        ("dbAdmin@shop", UNAUTHORIZED),
        ("dbAdmin@shop+read@shop", 0),
    ] {
        fixture.set_roles(roles).await;
        fixture.expect(code, &create).await;
        fixture.expect(code, &update).await;
    }
    fixture.server.stop().await;
}
