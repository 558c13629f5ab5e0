//! The peer requests of a forced reconfiguration, sent to a cluster that has its majority.

use std::time::Duration;

use server_messages::forced::{Answer, Reply, Request, Step};
use server_messages::{decode, encode};

use super::harness::TestServer;
use crate::mongo_wire::replica_set::forced::REQUEST;

#[tokio::test(flavor = "multi_thread")]
async fn no_request_fences_a_member_that_has_a_leader() {
    let members = TestServer::start_with_witness(|_| {}).await;
    let (leader, asker) = (&members[0].server, members[1].server.database.node());
    let status = leader.database.status();
    let peer = status.member(status.id).expect("listed").addresses.peer;
    let ask = |cluster, step| {
        let request = encode(&Request { cluster, step }).expect("encodable");
        let reply = asker.ask_peer(&peer, REQUEST, &request, Duration::from_secs(60));
        decode::<Reply>(&reply.expect("answered"))
            .expect("a reply")
            .answer
    };
    let successor = [9; 16];
    let offer = Step::Offer {
        successor,
        founder: 2,
        seat: None,
    };
    for step in [offer, Step::Confirm { successor }] {
        let answer = ask(status.cluster_id, step);
        assert!(matches!(answer, Answer::Busy(_)), "{answer:?}");
    }
    let answer = ask([8; 16], Step::Confirm { successor });
    assert!(matches!(answer, Answer::Stranger), "{answer:?}");
    assert!(!*leader.invited.borrow() && !leader.settings.data_dir.join("succession").exists());
    for member in members {
        member.stop().await;
    }
}
