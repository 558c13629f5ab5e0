//! Enforcement of `authenticationRestrictions`. The expected outcomes are MongoDB 8.0's.

use bson::{Bson, bson, doc};

use super::logins::{code, start, succeed};

fn from(range: &str) -> Bson {
    bson!([{"clientSource": [range]}])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_login_must_meet_the_restrictions_of_the_user_and_of_all_roles() {
    let (server, mut root) = start().await;
    let (near, far, none) = (from("127.0.0.0/8"), from("10.0.0.1"), bson!([]));
    for (name, roles, list) in [
        ("near", vec![], &near),
        ("far", vec![], &far),
        ("heir", vec!["far"], &none),
    ] {
        let create = doc! {
            "createRole": name, "privileges": [], "roles": roles, "authenticationRestrictions": list, "$db": "admin",
        };
        succeed(&mut root, &create).await;
    }
    let create = doc! {"createUser": "ann", "pwd": "p", "roles": [], "$db": "admin"};
    succeed(&mut root, &create).await;
    // The cases are interleaved with successful logins, which reset the delay for failed logins.
    for (roles, list, expected) in [
        (vec![], &far, 18),
        (vec![], &bson!([{"serverAddress": ["10.0.0.1"]}]), 18),
        (vec![], &bson!([{"serverAddress": ["127.0.0.1"]}]), 0),
        (vec!["near"], &far, 18),
        (vec!["far"], &near, 18),
        (vec!["near"], &near, 0),
        (vec!["near", "far"], &none, 18),
        (vec!["heir"], &none, 18),
        (vec![], &none, 0),
    ] {
        let update = doc! {"updateUser": "ann", "roles": roles, "authenticationRestrictions": list, "$db": "admin"};
        succeed(&mut root, &update).await;
        let reply = server.connect().await.log_in("ann", "p").await;
        assert_eq!(code(&reply), expected, "{update}");
        assert_eq!(
            reply.contains_key("payload"),
            expected == 0,
            "the server's proof"
        );
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_restriction_logs_open_connections_out() {
    let (server, mut root) = start().await;
    for command in [
        doc! {"createRole": "r", "privileges": [], "roles": ["read"], "$db": "admin"},
        doc! {"createUser": "ann", "pwd": "p", "roles": ["r"], "$db": "admin"},
    ] {
        succeed(&mut root, &command).await;
    }
    let mut ann = server.connect().await;
    assert_eq!(code(&ann.log_in("ann", "p").await), 0);
    let find = doc! {"find": "c", "$db": "admin"};
    for (range, expected) in [("127.0.0.1", 0), ("10.0.0.1", 13), ("127.0.0.1", 13)] {
        let update =
            doc! {"updateRole": "r", "authenticationRestrictions": from(range), "$db": "admin"};
        succeed(&mut root, &update).await;
        assert_eq!(code(&ann.command(&find).await), expected, "{range}");
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changing_restrictions_takes_its_own_privilege() {
    let (server, mut root) = start().await;
    let anywhere =
        |actions: &[&str]| bson!([{"resource": {"db": "", "collection": ""}, "actions": actions}]);
    let others = anywhere(&[
        "createUser",
        "createRole",
        "revokeRole",
        "changeOwnPassword",
    ]);
    for command in [
        doc! {"createRole": "r", "privileges": others, "roles": [], "$db": "admin"},
        doc! {"createUser": "ann", "pwd": "p", "roles": ["r"], "$db": "admin"},
    ] {
        succeed(&mut root, &command).await;
    }
    let mut ann = server.connect().await;
    assert_eq!(code(&ann.log_in("ann", "p").await), 0);
    // Released versions accept an empty list without the privilege, so it must stay allowed.
    let own =
        doc! {"updateUser": "ann", "pwd": "p", "authenticationRestrictions": [], "$db": "admin"};
    succeed(&mut ann, &own).await;
    let grant = doc! {
        "grantPrivilegesToRole": "r", "privileges": anywhere(&["setAuthenticationRestriction"]), "$db": "admin",
    };
    for expected in [13, 0] {
        for (mut command, list) in [
            (
                doc! {"createUser": "x", "pwd": "p", "roles": []},
                from("::1"),
            ),
            (
                doc! {"createRole": "x", "privileges": [], "roles": []},
                from("::1"),
            ),
            (doc! {"updateRole": "r"}, bson!([])),
            (doc! {"updateUser": "ann"}, bson!([])),
            (doc! {"updateUser": "ann", "pwd": "p"}, from("127.0.0.1")),
        ] {
            command.extend(doc! {"authenticationRestrictions": list, "$db": "admin"});
            assert_eq!(code(&ann.command(&command).await), expected, "{command}");
        }
        succeed(&mut root, &grant).await;
    }
    server.stop().await;
}
