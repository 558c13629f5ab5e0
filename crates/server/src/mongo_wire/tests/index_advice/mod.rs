//! Following the index advice does no harm: generated workloads, and requests that come only after
//! an index was hidden. `ADVICE_SEED` and `ADVICE_SEEDS` choose the workloads.

mod workload;

use std::collections::BTreeSet;

use bson::{Document, doc};
use splitmix::Random;

use self::workload::Request;
use super::harness::{TestClient, TestServer};
use super::search_indexes::documents;

/// A new index can make another redundant, which is then hidden, and then dropped.
const ROUNDS_MAX: usize = 8;
const STEPS: [&str; 4] = ["create", "unhide", "hide", "drop"];

/// A leader and a secondary that serve reads.
struct Cluster {
    servers: [TestServer; 3],
    clients: [TestClient; 2],
    database: String,
}

impl Cluster {
    async fn start() -> Cluster {
        let servers = TestServer::start_with_stable_leader().await;
        let clients = [servers[0].connect().await, servers[1].connect().await];
        Cluster {
            servers,
            clients,
            database: "shop".to_owned(),
        }
    }

    async fn run(&mut self, member: usize, mut command: Document) -> Result<Document, String> {
        if !command.contains_key("$db") {
            command.insert("$db", &self.database);
            command.insert("$readPreference", doc! { "mode": "nearest" });
        }
        let reply = self.clients[member].command(&command).await;
        let has_errors =
            reply.contains_key("writeErrors") || reply.contains_key("writeConcernError");
        if reply.get_f64("ok").ok() != Some(1.0) || has_errors {
            return Err(format!("{command} fails: {reply}"));
        }
        Ok(reply)
    }

    /// Runs a write, and waits until the secondary has applied it.
    async fn change(&mut self, mut command: Document) -> Result<Document, String> {
        command.insert("writeConcern", doc! { "w": 2 });
        self.run(0, command).await
    }

    /// A period of 0 stands for the week in which the workload has run.
    async fn observe_for(&mut self, member: usize, seconds: i32) {
        let command =
            doc! { "setParameter": 1, "indexAdviceObservationSecs": seconds, "$db": "admin" };
        self.run(member, command).await.expect("valid");
    }

    async fn examined_so_far(&mut self, member: usize) -> i64 {
        let status = self
            .run(member, doc! { "serverStatus": 1, "$db": "admin" })
            .await;
        let status = status.expect("it runs");
        let totals = status
            .get_document("metrics")
            .and_then(|it| it.get_document("queryExecutor"));
        let total = |name| {
            totals
                .as_ref()
                .expect("it is reported")
                .get_i64(name)
                .expect("a count")
        };
        total("scanned") + total("scannedObjects")
    }

    /// The keys and documents that a request examines.
    async fn measure(&mut self, request: &Request) -> Result<i64, String> {
        let before = self.examined_so_far(request.member).await;
        for command in &request.commands {
            self.run(request.member, command.clone()).await?;
        }
        Ok(self.examined_so_far(request.member).await - before)
    }

    async fn advice(&mut self) -> Document {
        let advice = self.run(0, doc! { "cstoreIndexAdvice": 1 }).await;
        let advice = advice.expect("it runs");
        assert_eq!(
            advice.get_array("unreachableMembers").map(Vec::len).ok(),
            Some(0)
        );
        advice
    }

    /// The advice as `STEP NAME`.
    async fn steps(&mut self) -> Vec<String> {
        let advice = self.advice().await;
        let rows = STEPS.map(|step| {
            documents(&advice, step)
                .into_iter()
                .map(move |it| (step, it))
        });
        let rows = rows.into_iter().flatten();
        Vec::from_iter(
            rows.map(|(step, it)| format!("{step} {}", it.get_str("name").expect("a name"))),
        )
    }

    async fn follow(&mut self, step: &str, row: &Document) {
        let (collection, name) = (row.get("collection"), row.get("name"));
        let command = match step {
            "create" => {
                let spec = row
                    .iter()
                    .filter(|it| matches!(&**it.0, "key" | "name" | "collation"));
                let spec = Document::from_iter(spec.map(|it| (it.0.clone(), it.1.clone())));
                doc! { "createIndexes": collection, "indexes": [spec] }
            }
            "drop" => doc! { "dropIndexes": collection, "index": name },
            _ => {
                doc! { "collMod": collection, "index": { "name": name, "hidden": step == "hide" } }
            }
        };
        self.change(command).await.expect("the advice is valid");
    }

    async fn stop(self) {
        for server in self.servers {
            server.stop().await;
        }
    }
}

/// Follows the advice for one workload until there is none. Returns the kinds of steps taken.
async fn follow_all(cluster: &mut Cluster, seed: u64) -> BTreeSet<&'static str> {
    let random = &mut Random::new(seed);
    cluster.database = format!("seed{seed}");
    for command in workload::data(random) {
        cluster.change(command).await.expect("valid");
    }
    let mut indexes = Vec::new();
    for spec in workload::indexes(random) {
        // Some conflict with earlier ones, or have parallel arrays.
        let command = doc! { "createIndexes": "c", "indexes": [spec.clone()] };
        indexes.extend(cluster.change(command).await.ok().map(|_| spec));
    }
    let mut requests = Vec::new();
    for request in workload::requests(random, &indexes) {
        requests.extend(cluster.measure(&request).await.ok().map(|it| (request, it)));
    }
    assert!(
        requests.len() >= 8,
        "seed {seed}: most requests are invalid"
    );

    let is_set = |index: &&Document, option| index.contains_key(option);
    let names = |options: [&'static str; 2]| {
        let chosen = indexes
            .iter()
            .filter(|it| options.iter().any(|option| is_set(it, *option)));
        BTreeSet::from_iter(chosen.map(|it| it.get_str("name").expect("a name").to_owned()))
    };
    let (acting, mut hidden) = (
        names(["unique", "expireAfterSeconds"]),
        names(["hidden"; 2]),
    );
    let mut taken = BTreeSet::new();
    let mut story = format!("seed {seed}");
    indexes
        .iter()
        .for_each(|it| story += &format!("\nhas {it}"));
    for _ in 0..ROUNDS_MAX {
        let advice = cluster.advice().await;
        if STEPS.iter().all(|it| documents(&advice, it).is_empty()) {
            let command = doc! { "dropDatabase": 1 };
            cluster.change(command).await.expect("it exists");
            return taken;
        }
        for step in STEPS {
            for row in documents(&advice, step) {
                story += &format!("\n{step} {row}");
                let name = row.get_str("name").expect("a name").to_owned();
                let is_in_order = match step {
                    "create" => !row.to_string().contains(workload::MISTYPED),
                    "unhide" => hidden.remove(&name),
                    "hide" => !acting.contains(&name) && hidden.insert(name),
                    _ => !acting.contains(&name) && hidden.remove(&name),
                };
                assert!(is_in_order, "{story}");
                cluster.follow(step, &row).await;
                taken.insert(step);
            }
        }
        for (request, before) in &requests {
            let after = cluster.measure(request).await;
            let after = after.unwrap_or_else(|failure| panic!("{story}\n{failure}"));
            assert!(
                after <= 3 * before + 200,
                "{story}\n{} examines {after} instead of {before}",
                request.commands[0]
            );
        }
        story += "\nthe workload runs";
    }
    panic!("{story}\nthe advice does not end");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn following_all_advice_harms_no_request() {
    let number = |name, default| std::env::var(name).map_or(default, |it| it.parse().expect(name));
    let (first, count): (u64, u64) = (number("ADVICE_SEED", 0), number("ADVICE_SEEDS", 4));
    let mut cluster = Cluster::start().await;
    cluster.observe_for(0, 0).await;
    cluster.observe_for(1, 0).await;
    let mut taken = BTreeSet::new();
    for seed in first..first + count {
        taken.extend(follow_all(&mut cluster, seed).await);
    }
    let is_covered = ["create", "hide", "drop"]
        .iter()
        .all(|it| taken.contains(it));
    assert!(is_covered || count < 4, "only {taken:?}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_index_is_dropped_only_if_no_member_has_missed_it() {
    let mut cluster = Cluster::start().await;
    let rows =
        (0..500).map(|it| doc! { "hinted": it, "created": it, "read": it, "idle": it, "typo": it });
    let insert = doc! { "insert": "c", "documents": Vec::from_iter(rows) };
    cluster.change(insert).await.expect("valid");
    let create = |name: &str| doc! { "createIndexes": "c", "indexes": [{ "key": { name: 1 }, "name": name }] };
    for name in ["hinted", "created", "read", "idle"] {
        cluster.change(create(name)).await.expect("valid");
    }
    let tried = doc! { "find": "c", "filter": { "typo": 1 }, "comment": "cstore console" };
    cluster.run(0, tried).await.expect("valid");
    cluster.observe_for(0, 0).await;
    assert_eq!(
        cluster.steps().await,
        [""; 0],
        "the secondary still observes"
    );
    cluster.observe_for(1, 0).await;
    assert_eq!(
        cluster.steps().await,
        ["hide hinted", "hide created", "hide read", "hide idle"]
    );
    for row in documents(&cluster.advice().await, "hide") {
        cluster.follow("hide", &row).await;
    }

    cluster.observe_for(1, 3_600).await;
    assert_eq!(cluster.steps().await, [""; 0], "it is hidden too briefly");
    cluster.observe_for(1, 0).await;
    let hinted = doc! { "count": "c", "hint": { "hinted": 1 } };
    cluster.run(1, hinted).await.expect_err("it is hidden");
    cluster
        .change(create("created"))
        .await
        .expect_err("it is hidden");
    let read = doc! { "find": "c", "filter": { "read": 7 } };
    cluster.run(1, read.clone()).await.expect("it is only slow");
    assert_eq!(
        cluster.steps().await,
        [
            "unhide hinted",
            "unhide created",
            "unhide read",
            "drop idle"
        ]
    );

    for row in documents(&cluster.advice().await, "unhide") {
        cluster.follow("unhide", &row).await;
    }
    assert_eq!(cluster.steps().await, ["drop idle"], "one trial is enough");
    cluster.run(1, read).await.expect("valid");
    assert_eq!(cluster.steps().await, ["drop idle"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_index_stays_for_the_reads_that_an_example_does_not_show() {
    let mut cluster = Cluster::start().await;
    for member in 0..2 {
        cluster.observe_for(member, 0).await;
    }
    let index =
        |name: &str, hidden: bool| doc! { "key": { "a": 1 }, "name": name, "hidden": hidden };
    let longer = doc! { "key": { "a": 1, "b": 1 }, "name": "longer" };
    for (collection, indexes) in [
        ("grouped", vec![index("grouped", false), longer]),
        ("large", vec![index("large", true)]),
        ("skewed", vec![index("skewed", true)]),
    ] {
        let rows = (0..500).map(|it| doc! { "a": i32::from(it == 7), "b": it });
        let insert = doc! { "insert": collection, "documents": Vec::from_iter(rows) };
        cluster.change(insert).await.expect("valid");
        let create = doc! { "createIndexes": collection, "indexes": indexes };
        cluster.change(create).await.expect("valid");
    }
    let view = doc! { "create": "view", "viewOn": "large", "pipeline": [] };
    cluster.change(view).await.expect("valid");
    assert_eq!(
        cluster.steps().await,
        ["hide grouped", "drop large", "drop skewed"]
    );

    let group = doc! { "$group": { "_id": "$a", "b": { "$last": "$b" } } };
    let values = Vec::from_iter(1..10_000);
    let find = |a: i32| doc! { "find": "skewed", "filter": { "a": a }, "batchSize": 1_000 };
    for (member, read) in [
        (
            1,
            doc! { "aggregate": "grouped", "pipeline": [group], "cursor": {} },
        ),
        (
            1,
            doc! { "find": "view", "filter": { "a": { "$in": values } } },
        ),
        // One shape, which returns nearly everything on the leader.
        (0, find(0)),
        (1, find(1)),
    ] {
        cluster.run(member, read).await.expect("valid");
    }
    assert_eq!(cluster.steps().await, ["unhide skewed", "hide longer"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_index_stays_for_a_filtered_scan_that_stops_early() {
    let mut cluster = Cluster::start().await;
    for member in 0..2 {
        cluster.observe_for(member, 0).await;
    }
    // The matches come first in the order of the documents, and last in the longer index.
    let (late, set) = (
        doc! { "a": 0, "c": { "$lt": 20 } },
        doc! { "$set": { "d": 1 } },
    );
    let either = doc! { "$or": [&late, { "a": 1, "c": 7 }] };
    let pipeline = [doc! { "$match": &late }, doc! { "$limit": 5 }];
    let sort = doc! { "a": 1 };
    let after = |stage: Document| {
        let (first, last) = (doc! { "$match": { "a": 0 } }, doc! { "$limit": 1 });
        let stages = vec![
            first,
            stage,
            doc! { "$match": { "z": { "$lt": 20 } } },
            last,
        ];
        doc! { "aggregate": "c", "pipeline": stages, "cursor": {} }
    };
    let requests = [
        (true, after(doc! { "$set": { "z": { "$add": ["$c", 1] } } })),
        (true, after(doc! { "$replaceWith": { "z": "$c" } })),
        (
            false,
            after(doc! { "$group": { "_id": "$c", "z": { "$sum": "$b" } } }),
        ),
        (true, doc! { "find": "c", "filter": &late, "limit": 1 }),
        (
            true,
            doc! { "find": "c", "filter": &late, "skip": 3, "limit": 5 },
        ),
        (true, doc! { "find": "c", "filter": either, "limit": 5 }),
        (
            true,
            doc! { "find": "c", "filter": { "c": { "$lt": 20 } }, "sort": sort, "limit": 5 },
        ),
        (
            true,
            doc! { "aggregate": "c", "pipeline": &pipeline[..], "cursor": {} },
        ),
        (true, doc! { "count": "c", "query": &late, "limit": 5 }),
        (
            true,
            doc! { "update": "c", "updates": [{ "q": &late, "u": &set }] },
        ),
        (
            true,
            doc! { "delete": "c", "deletes": [{ "q": &late, "limit": 1 }] },
        ),
        (
            true,
            doc! { "findAndModify": "c", "query": &late, "update": &set },
        ),
        (false, doc! { "find": "c", "filter": &late }),
        (
            false,
            doc! { "find": "c", "filter": { "a": 0 }, "limit": 5 },
        ),
        (
            false,
            doc! { "find": "c", "filter": &late, "sort": { "c": 1 }, "limit": 5 },
        ),
    ];
    let mut wrong = Vec::new();
    for (number, (stays, request)) in requests.into_iter().enumerate() {
        cluster.database = format!("shop{number}");
        let rows = (0..500).map(|it| doc! { "_id": it, "a": it / 100, "b": -it, "c": it });
        let insert = doc! { "insert": "c", "documents": Vec::from_iter(rows) };
        cluster.change(insert).await.expect("valid");
        let create = doc! { "createIndexes": "c", "indexes": [
            { "key": { "a": 1 }, "name": "short" }, { "key": { "a": 1, "b": 1 }, "name": "longer" },
        ] };
        cluster.change(create).await.expect("valid");
        cluster.run(0, request.clone()).await.expect("valid");
        if cluster.steps().await.contains(&"hide short".to_owned()) == stays {
            wrong.push(request.to_string());
        }
    }
    assert_eq!(wrong, [""; 0]);
    cluster.stop().await;
}
