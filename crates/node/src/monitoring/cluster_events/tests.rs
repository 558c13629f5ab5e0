//! Tests of the log lines that status changes produce in a cluster of three.

use std::sync::Arc;
use std::time::Instant;

use consensus::{Member, Membership};
use parking_lot::Mutex;
use peer_transport::PeerAddress;

use super::*;
use crate::config::Addresses;
use crate::membership::member_context::MemberContext;
use crate::notices::Detail;

const fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

fn membership(ids: &[u64]) -> Membership {
    let member = |id: u64| {
        let context = MemberContext {
            addresses: Addresses {
                client: format!("h{id}:27017"),
                ..Addresses::default()
            },
            ..MemberContext::default()
        };
        let member = Member {
            context: context.encode(),
            priority: 1,
            witness: false,
        };
        (NodeId(id), member)
    };
    Membership {
        voters: ids.iter().copied().map(NodeId).collect(),
        outgoing: None,
        members: ids.iter().copied().map(member).collect(),
        next_node_id: 9,
    }
}

/// The status of member 1 in a cluster of three.
fn status(role: RoleName, term: u64, leader: Option<u64>) -> NodeStatus {
    NodeStatus {
        cluster_id: [0; 16],
        id: NodeId(1),
        role,
        term: Term(term),
        leader: leader.map(NodeId),
        writable: false,
        membership: membership(&[1, 2, 3]),
        feature_level: 1,
        settled: true,
        caught_up: true,
        removed: false,
        disk_full: None,
        unhealthy: None,
        healthy_peers: Vec::new(),
        revision: 0,
    }
}

/// An event log and the notices that it has emitted since they were last taken.
struct EventLog {
    cluster_events: ClusterEvents,
    notices: Arc<Mutex<Vec<Notice>>>,
    last: NodeStatus,
}

impl EventLog {
    fn new(first: NodeStatus) -> EventLog {
        let notices: Arc<Mutex<Vec<Notice>>> = Arc::default();
        let hears = notices.clone();
        let to = Notices::new(move |notice| hears.lock().push(notice.clone()));
        let mut cluster_events = ClusterEvents::new(to);
        cluster_events.status_changed(&first, &first, None, ms(0));
        EventLog {
            cluster_events,
            notices,
            last: first,
        }
    }

    fn change(&mut self, new: NodeStatus, lead_ended: Option<LeadEnd>, now: Duration) {
        self.cluster_events
            .status_changed(&self.last, &new, lead_ended, now);
        self.last = new;
    }

    fn take(&self) -> Vec<Notice> {
        std::mem::take(&mut self.notices.lock())
    }

    fn sentences(&self) -> Vec<String> {
        self.take().into_iter().map(|it| it.sentence).collect()
    }
}

#[test]
fn an_election_is_logged_once_with_both_leaders_and_the_failover_time() {
    let mut told = EventLog::new(status(RoleName::Follower, 4, Some(2)));
    // A leadership transfer in an earlier term must not hide that the next election is a failover.
    told.cluster_events.note_transfer(Term(4));
    assert_eq!(
        told.sentences(),
        ["member 2 (h2:27017) elected leader in term 4"]
    );
    told.change(status(RoleName::Follower, 4, None), None, ms(1_000));
    told.change(status(RoleName::PreCandidate, 4, None), None, ms(1_005));
    told.change(status(RoleName::Candidate, 5, None), None, ms(1_010));
    told.change(status(RoleName::Leader, 5, Some(1)), None, ms(1_037));
    let lines = told.take();
    assert_eq!(lines.len(), 1, "{lines:?}");
    assert_eq!(
        lines[0].sentence,
        "member 1 (h1:27017) elected leader in term 5; previous leader 2, failover 37 ms: \
         lost contact with member 2 (h2:27017)"
    );
    let detail = |name| {
        let mut details = lines[0].details.iter();
        details.find(|(it, _)| *it == name).map(|(_, value)| value)
    };
    assert_eq!(detail("from"), Some(&Detail::Number(2)));
    assert_eq!(detail("to"), Some(&Detail::Number(1)));
    assert_eq!(detail("term"), Some(&Detail::Number(5)));
    assert_eq!(detail("durationMillis"), Some(&Detail::Number(37)));
}

#[test]
fn a_leader_logs_why_it_stepped_down() {
    let mut told = EventLog::new(status(RoleName::Leader, 4, Some(1)));
    told.take();
    told.cluster_events.note_transfer(Term(5));
    let end = Some(LeadEnd::HandedOver(NodeId(3)));
    told.change(status(RoleName::Follower, 5, None), end, ms(10));
    told.change(status(RoleName::Follower, 5, Some(3)), None, ms(14));
    assert_eq!(
        told.sentences(),
        [
            "member 1 (h1:27017) stepped down: leadership transferred to member 3 (h3:27017)",
            "member 3 (h3:27017) elected leader in term 5; previous leader 1, leadership transfer 4 ms: \
             the leader stepped down",
        ]
    );
}

#[test]
fn a_transfer_is_recognized_when_the_first_append_overtakes_the_vote_request() {
    let mut told = EventLog::new(status(RoleName::Follower, 4, Some(2)));
    told.take();
    told.change(status(RoleName::Follower, 5, Some(3)), None, ms(10));
    told.cluster_events.note_transfer(Term(5));
    // Without a vote request, the line is logged at the next change or heartbeat.
    told.change(status(RoleName::Follower, 6, Some(2)), None, ms(20));
    told.change(status(RoleName::Follower, 6, None), None, ms(30));
    told.change(status(RoleName::Follower, 7, Some(3)), None, ms(40));
    assert_eq!(told.cluster_events.pending_term(), Some(Term(7)));
    told.cluster_events.log_leader_change();
    let lines = told.sentences();
    let kinds = [
        "leadership transfer 0 ms",
        "leader change 0 ms",
        "failover 10 ms",
    ];
    assert_eq!(lines.len(), kinds.len(), "{lines:?}");
    for (line, kind) in lines.iter().zip(kinds) {
        assert!(line.contains(kind), "{line}");
    }
}

#[test]
fn a_failed_election_is_logged() {
    let mut told = EventLog::new(status(RoleName::Follower, 4, None));
    told.change(status(RoleName::Candidate, 5, None), None, ms(10));
    told.change(status(RoleName::Candidate, 6, None), None, ms(300));
    let said = told.sentences();
    assert_eq!(said, ["election in term 5 failed: no majority"]);
}

#[test]
fn joins_promotions_and_removals_are_logged() {
    let mut told = EventLog::new(status(RoleName::Follower, 4, Some(2)));
    told.take();
    let mut joined = status(RoleName::Follower, 4, Some(2));
    joined.membership = membership(&[1, 2, 3, 4]);
    joined.membership.voters.remove(&NodeId(4));
    told.change(joined.clone(), None, ms(1));
    joined.membership.voters.insert(NodeId(4));
    told.change(joined, None, ms(2));
    told.change(status(RoleName::Follower, 4, Some(2)), None, ms(3));
    assert_eq!(
        told.sentences(),
        [
            "member 4 (h4:27017) joined as a learner",
            "member 4 (h4:27017) promoted to voter",
            "member 4 (h4:27017) removed from the cluster",
        ]
    );
}

fn health(state: PeerState) -> PeerHealth {
    PeerHealth {
        address: PeerAddress("h:1".to_owned()),
        state,
        connected: state == PeerState::Connected,
        since: Instant::now(),
        last_error: (state == PeerState::Unreachable).then(|| "refused".to_owned()),
        feature_level: None,
        bytes_sent: 0,
        compression_input_bytes: 0,
        compression_output_bytes: 0,
        messages_sent: 0,
        messages_dropped: 0,
        last_heard: None,
        round_trip: None,
    }
}

#[test]
fn a_member_is_logged_once_as_unreachable_and_once_as_reachable_again() {
    let mut told = EventLog::new(status(RoleName::Follower, 4, Some(2)));
    told.take();
    let mut look = |state, now| {
        let peers = BTreeMap::from([(NodeId(3), health(state))]);
        let EventLog {
            cluster_events,
            last,
            ..
        } = &mut told;
        cluster_events.look(last, &peers, now);
        told.sentences()
    };
    // A member that was never reachable is not reported.
    assert_eq!(look(PeerState::Unreachable, ms(0)), [""; 0]);
    assert_eq!(look(PeerState::Connected, ms(100)), [""; 0]);
    assert_eq!(
        look(PeerState::Unreachable, ms(200)),
        ["member 3 (h3:27017) is unreachable: refused"]
    );
    assert_eq!(look(PeerState::Silent, ms(300)), [""; 0]);
    assert_eq!(
        look(PeerState::Connected, ms(1_700)),
        ["member 3 (h3:27017) is reachable again; down for 1.5 s"]
    );
}

#[test]
fn a_long_time_without_a_leader_is_warned_of_once() {
    let mut told = EventLog::new(status(RoleName::Follower, 4, Some(2)));
    told.change(status(RoleName::Follower, 4, None), None, ms(0));
    told.take();
    for now in [4_900, 5_000, 60_000] {
        told.cluster_events
            .look(&told.last, &BTreeMap::new(), ms(now));
    }
    assert_eq!(
        told.sentences(),
        ["no leader for 5 s: 1 of 3 voters reachable (including this member), quorum is 2"]
    );
}
