//! The verdicts and handovers of monitors in a model [`Cluster`].

mod cluster;

use std::time::Duration;

use consensus::NodeId;

use super::HealthCause::{Apply, Cpu, Network, Reads, Wal};
use super::report::{LinkReport, Report, Waits};
use super::*;
use cluster::{Cluster, Conditions, Fault, HANG_MS, TICK_MS};

const FAULTS: [(HealthCause, Fault); 9] = [
    (Wal, |it| it.wal_ms = 100),
    (Wal, |it| it.wal_ms = 400),
    (Wal, |it| it.wal_ms = HANG_MS),
    (Reads, |it| it.read_ms = 100),
    (Reads, |it| it.read_ms = HANG_MS),
    (Apply, |it| it.apply_ms = 100),
    (Apply, |it| it.apply_ms = HANG_MS),
    (Cpu, |it| it.pause_ms = 100),
    (Network, |it| it.loss_percent = 100),
];

#[test]
fn a_faulty_member_leaves_for_the_duration_of_the_fault() {
    for (case, (cause, fault)) in FAULTS.into_iter().enumerate() {
        for (at, within_ms, handovers) in [(0, 1_900, 1), (1, 2_700, 0)] {
            let mut cluster = Cluster::with(fault, &[at]);
            for time_ms in [within_ms, 8_000] {
                cluster.run(time_ms);
                assert_eq!(cluster.verdicts, [(at, cause)], "case {case}");
                assert_eq!(cluster.steps.len(), handovers, "case {case}");
                assert!(cluster.hosts[at].abstains, "case {case}");
            }
            cluster.hosts[at].conditions = Conditions::default();
            cluster.run(8_000);
            assert_eq!(cluster.monitors[at].unhealthy(), None, "case {case}");
            assert!(!cluster.hosts[at].abstains, "case {case}");
        }
    }
}

#[test]
#[ignore = "slow; .ci/run runs it"]
fn intermittent_faults_and_random_loss_move_the_leader_once() {
    for (case, (_, fault)) in FAULTS.into_iter().enumerate() {
        let mut cluster = Cluster::new(3);
        for _ in 0..10 {
            fault(&mut cluster.hosts[0].conditions);
            cluster.run(800);
            cluster.hosts[0].conditions = Conditions::default();
            cluster.run(200);
        }
        assert_eq!(cluster.steps.len(), 1, "case {case}");
    }
    for (seed, percent) in (0..50).zip([19, 35, 51].into_iter().cycle()) {
        let mut cluster = Cluster::new(3);
        (cluster.seed, cluster.hosts[0].conditions.loss_percent) = (seed, percent);
        cluster.run(4_000);
        assert_eq!(cluster.verdicts, [(0, Network)], "seed {seed}");
    }
}

#[test]
#[ignore = "slow; .ci/run runs it"]
fn random_loss_on_all_links_causes_no_verdict() {
    for (seed, percent) in (0..36).zip([1, 2, 5, 10, 19, 35].into_iter().cycle()) {
        let mut cluster = Cluster::new(3);
        cluster.seed = seed;
        for host in &mut cluster.hosts {
            host.conditions.loss_percent = percent;
        }
        cluster.run(20_000);
        assert_eq!(cluster.verdicts, [], "seed {seed}");
    }
}

#[test]
#[ignore = "slow; .ci/run runs it"]
fn queues_on_the_leaders_uplink_are_not_losses() {
    for period_ms in [300, 700, 1_000, 2_500] {
        for percent in [30, 60, 90, 100] {
            let queue_ms = period_ms * percent / 100;
            let mut cluster = Cluster::new(3);
            for _ in 0..15_000 / period_ms {
                cluster.hosts[0].conditions.queued_until_ms = cluster.now_ms + queue_ms;
                cluster.run(period_ms);
            }
            assert_eq!(cluster.verdicts, [], "{queue_ms} ms every {period_ms} ms");
        }
    }
}

#[test]
#[ignore = "slow; .ci/run runs it"]
fn a_single_bad_link_causes_no_verdict_beside_queues_and_isolated_losses() {
    let conditions = [(0, false), (250, false), (0, true)];
    for (seed, (queue_ms, loses)) in (0..12).zip(conditions.into_iter().cycle()) {
        let mut cluster = Cluster::new(3);
        (cluster.seed, cluster.bad_link_percent) = (seed, 15);
        cluster.hosts[0].conditions.send_ms = 100;
        for _ in 0..5 {
            cluster.hosts[0].conditions.queued_until_ms = cluster.now_ms + queue_ms;
            cluster.loses_next_probe = loses;
            cluster.run(3_500);
            assert!(!cluster.loses_next_probe, "seed {seed}");
        }
        assert_eq!(cluster.verdicts, [], "seed {seed}");
    }
}

#[test]
#[ignore = "slow; .ci/run runs it"]
fn one_link_that_is_worse_than_the_other_lossy_ones_causes_no_verdict() {
    for seed in 0..8 {
        let mut cluster = Cluster::with(|it| it.loss_percent = 8, &[0, 1, 2]);
        (cluster.seed, cluster.bad_link_percent) = (seed, 70);
        cluster.run(8_000);
        assert_eq!(cluster.verdicts, [], "seed {seed}");
    }
}

#[test]
fn occasional_losses_beside_bursts_of_entries_are_no_fault() {
    for (burst_bytes, verdicts) in [(3_000, 1), (1_200_000, 0)] {
        let mut cluster = Cluster::with(|it| it.loss_percent = 3, &[0]);
        for _ in 0..10 {
            cluster.appended_bytes += burst_bytes;
            cluster.run(500);
        }
        assert_eq!(cluster.verdicts.len(), verdicts);
    }
}

#[test]
fn only_repeated_retransmissions_are_a_sustained_loss() {
    let estimates = |runs: &[(u64, usize)]| {
        let mut losses = losses::Losses::default();
        let mut now = Duration::ZERO;
        let tick = Duration::from_millis(TICK_MS);
        for &(gap_ms, pairs) in runs {
            for _ in 0..pairs {
                losses.begin_pair();
                now += tick * 2;
                for gap in (0..gap_ms / TICK_MS).map(|ticks| tick * ticks as u32) {
                    now += tick;
                    losses.watch_gap(now, gap..gap + tick);
                }
            }
        }
        let waits = losses.waits(now);
        [waits.sustained, waits.high].map(|wait| wait.as_millis())
    };
    let lossy = [(200, 1), (0, 3)].repeat(3);
    assert_eq!(estimates(&lossy), [200, 200]);
    assert_eq!(estimates(&[(600, 1), (200, 1)]), [200, 200]);
    assert_eq!(estimates(&[&lossy[..], &[(0, 87)]].concat()), [200, 200]);
    assert_eq!(estimates(&[&lossy[..], &[(0, 97)]].concat()), [0, 0]);
    // Rare loss, one short outage, and jitter.
    assert_eq!(estimates(&[(200, 1), (0, 4)].repeat(5)), [0, 200]);
    assert_eq!(estimates(&[(0, 5), (900, 1), (0, 5)]), [0, 200]);
    assert_eq!(estimates(&[(0, 1), (140, 1)].repeat(20)), [0, 0]);
}

#[test]
fn a_large_probe_carries_a_report_and_an_older_report_does_not_replace_it() {
    let report = |sequence, is_unhealthy| Report {
        sequence,
        is_unhealthy,
        can_lead: true,
        ..Report::default()
    };
    let id = probe::ProbeId {
        number: 7,
        size: probe::Size::Large,
    };
    let carrier = id.encode(&report(1_000_000, true).encode());
    assert_eq!(carrier[..11], [0x81, 1, 7, 0, 0, 0, 0, 0, 0, 0, 0x80]);
    assert_eq!(carrier.len(), 1_600);

    let mut cluster = Cluster::with(|it| it.wal_ms = 100, &[1]);
    cluster.run(3_000);
    assert_eq!(cluster.monitors[1].healthy_peers(), [0, 2].map(NodeId));
    cluster.hosts[1].inbox.pinged(NodeId(2), &carrier);
    cluster.run(500);
    assert_eq!(cluster.monitors[1].healthy_peers(), [NodeId(0)]);
    // As after a restart of the sender, whose clock then starts again.
    cluster.run(1_200);
    assert_eq!(cluster.monitors[1].healthy_peers(), [0, 2].map(NodeId));
}

#[test]
#[ignore = "slow; .ci/run runs it"]
fn a_fault_is_tolerated_without_a_better_quorum_or_if_it_is_brief() {
    for (case, (_, fault)) in FAULTS.into_iter().enumerate() {
        let mut clusters = [&[0, 1, 2][..], &[0, 1], &[0], &[0]].map(|at| Cluster::with(fault, at));
        clusters[2].hosts[2].conditions.is_silent = true;
        clusters[3].run(200);
        clusters[3].hosts[0].conditions = Conditions::default();
        for (variant, mut cluster) in clusters.into_iter().enumerate() {
            cluster.run(5_000);
            assert_eq!(cluster.verdicts, [], "case {case}, variant {variant}");
        }
    }
}

#[test]
fn load_distance_and_mild_slowness_are_no_faults() {
    let harmless: [Fault; 10] = [
        |it| (it.read_ms, it.read_mb_per_second) = (300, 12),
        |it| (it.apply_ms, it.read_mb_per_second) = (300, 12),
        |it| (it.wal_ms, it.written_mb_per_second) = (300, 100),
        |it| it.wal_ms = 40,
        |it| (it.wal_ms, it.unsynced_bytes) = (300, 16 << 20),
        |it| (it.pause_ms, it.cpu_percent) = (100, 50),
        |it| (it.apply_ms, it.cpu_percent) = (5_000, 100),
        |it| (it.wal_ms, it.is_exempt) = (HANG_MS, true),
        |it| it.distance_ms = 100,
        |it| it.distance_ms = 300,
    ];
    for (case, condition) in harmless.into_iter().enumerate() {
        for at in [0, 1] {
            let mut cluster = Cluster::with(condition, &[at]);
            cluster.run(6_000);
            assert_eq!(cluster.verdicts, [], "case {case}");
        }
    }
}

#[test]
fn disk_traffic_explains_only_the_waits_that_it_can_cause() {
    let faults: [(HealthCause, Fault); 3] = [
        (Wal, |it| (it.wal_ms, it.written_mb_per_second) = (100, 20)),
        (Wal, |it| (it.wal_ms, it.read_mb_per_second) = (HANG_MS, 12)),
        (Cpu, |it| (it.pause_ms, it.read_mb_per_second) = (100, 12)),
    ];
    for (cause, fault) in faults {
        let mut cluster = Cluster::with(fault, &[0]);
        cluster.run(3_000);
        assert_eq!(cluster.verdicts, [(0, cause)]);
    }
}

#[test]
fn a_large_wal_write_gets_more_time_until_the_followers_have_synced_it() {
    for (send_ms, early_verdicts) in [(0, 1), (HANG_MS, 0)] {
        let fault: Fault = |it| (it.wal_ms, it.unsynced_bytes) = (HANG_MS, 10 << 20);
        let mut cluster = Cluster::with(fault, &[0]);
        cluster.hosts[0].conditions.send_ms = send_ms;
        // The followers have synced a small entry that precedes the large one.
        for host in &mut cluster.hosts {
            host.appends.done += 1;
        }
        cluster.run(2_500);
        assert_eq!(cluster.verdicts.len(), early_verdicts);
        cluster.run(2_000);
        assert_eq!(cluster.verdicts, [(0, Wal)]);
    }
}

#[test]
fn the_size_of_a_wal_write_also_explains_its_last_tick() {
    let mut cluster = Cluster::new(3);
    for (time_ms, wal_ms, bytes) in [(90, HANG_MS, 10 << 20), (10, 0, 0)].repeat(30) {
        let leader = &mut cluster.hosts[0].conditions;
        (leader.wal_ms, leader.unsynced_bytes) = (wal_ms, bytes);
        cluster.run(time_ms);
    }
    assert_eq!(cluster.verdicts, []);
}

#[test]
fn a_burst_of_writes_explains_the_waits_during_its_writeback() {
    let mut cluster = Cluster::with(|it| it.written_mb_per_second = 2_000, &[0]);
    cluster.run(200);
    let leader = &mut cluster.hosts[0].conditions;
    (leader.wal_ms, leader.written_mb_per_second) = (300, 0);
    cluster.run(3_000);
    assert_eq!(cluster.verdicts, []);
    cluster.run(3_000);
    assert_eq!(cluster.verdicts, [(0, Wal)]);
}

#[test]
fn narrow_links_are_a_fault_unless_all_members_have_them() {
    let faults: [Fault; 2] = [|it| it.ms_per_kilobyte = 35, |it| it.ms_per_kilobyte = 100];
    for fault in faults {
        let mut cluster = Cluster::with(fault, &[0]);
        for time_ms in [2_500, 8_000] {
            cluster.run(time_ms);
            assert_eq!(cluster.verdicts, [(0, Network)]);
            assert!(cluster.hosts[0].abstains);
        }
        let mut cluster = Cluster::with(fault, &[0, 1, 2]);
        cluster.run(5_000);
        assert_eq!(cluster.verdicts, []);
    }
}

#[test]
fn a_successor_that_was_already_slow_does_not_blame_the_load() {
    let mut cluster = Cluster::new(5);
    for at in [0, 1] {
        cluster.hosts[at].conditions.wal_ms = 100;
    }
    cluster.run(1_700);
    assert_eq!(cluster.verdicts, [(0, Wal)]);
    // After a resignation, any voter can win.
    cluster.leader = Some(1);
    cluster.run(500);
    assert_eq!(cluster.verdicts, [(0, Wal), (1, Wal)]);
    assert_eq!(cluster.steps.len(), 2);
}

#[test]
fn a_large_entry_may_take_the_leader_three_times_as_long() {
    let stages: [Fault; 2] = [|it| it.wal_ms = HANG_MS, |it| it.apply_ms = HANG_MS];
    for stage in stages {
        let mut cluster = Cluster::with(stage, &[0, 1, 2]);
        for (time_ms, at) in [(2_000, 1), (0, 2), (4_000, 0)] {
            cluster.run(time_ms);
            cluster.hosts[at].conditions = Conditions::default();
        }
        cluster.run(2_000);
        assert_eq!(cluster.verdicts, []);
    }
}

#[test]
#[ignore = "slow; .ci/run runs it"]
fn independent_noise_on_all_members_causes_no_verdict() {
    for scale_ms in [2, 10, 40] {
        let mut cluster = Cluster::new(3);
        for _ in 0..400 {
            for at in 0..3 {
                cluster.hosts[at].conditions = Conditions {
                    pause_ms: TICK_MS << cluster.below(4),
                    wal_ms: scale_ms << cluster.below(7),
                    apply_ms: scale_ms << cluster.below(7),
                    ..Conditions::default()
                };
            }
            cluster.run(150);
        }
        assert_eq!(cluster.verdicts, [], "scale {scale_ms}");
    }
}

#[test]
#[ignore = "slow; .ci/run runs it"]
fn a_symptom_that_follows_the_leader_moves_it_once_unless_it_hangs() {
    for voters in [3, 5] {
        let mut cluster = Cluster::new(voters);
        for _ in 0..900 {
            for (at, host) in cluster.hosts.iter_mut().enumerate() {
                host.conditions.wal_ms = if cluster.leader == Some(at) { 200 } else { 0 };
            }
            cluster.run(100);
        }
        assert_eq!(cluster.steps.len(), 1);
        cluster.hosts[cluster.leader.expect("a leader")]
            .conditions
            .wal_ms = HANG_MS;
        cluster.run(3_000);
        assert_eq!(cluster.steps.len(), 2);
    }
}

#[test]
#[ignore = "slow; .ci/run runs it"]
fn load_that_resembles_a_hang_stops_moving_the_leader() {
    let mut cluster = Cluster::new(3);
    for _ in 0..3_000 {
        for (at, host) in cluster.hosts.iter_mut().enumerate() {
            host.conditions.apply_ms = if cluster.leader == Some(at) { 4_000 } else { 0 };
        }
        cluster.run(100);
    }
    assert!(
        (1..=4).contains(&cluster.steps.len()),
        "{:?}",
        cluster.steps
    );
}

#[test]
#[ignore = "slow; .ci/run runs it"]
fn a_preferred_leader_keeps_the_load_that_also_slowed_its_successor() {
    let loads: [Fault; 2] = [
        |it| it.apply_ms = 200,
        |it| (it.wal_ms, it.read_ms, it.apply_ms) = (200, 200, 200),
    ];
    for (case, load) in loads.into_iter().enumerate() {
        for burst_ms in [6_000, 30_000] {
            let mut cluster = Cluster::new(3);
            for time_ms in (0..100_000).step_by(100) {
                for (at, host) in cluster.hosts.iter_mut().enumerate() {
                    host.conditions = Conditions::default();
                    if cluster.leader == Some(at) && time_ms % 30_000 < burst_ms {
                        load(&mut host.conditions);
                    }
                }
                cluster.run(100);
                if cluster.monitors[0].unhealthy().is_none() {
                    cluster.leader = Some(0);
                }
            }
            assert_eq!(
                (cluster.steps.len(), cluster.leader),
                (1, Some(0)),
                "case {case}, bursts of {burst_ms} ms"
            );
        }
    }
}

#[test]
fn the_successor_is_the_healthy_electable_voter_of_the_highest_priority() {
    let mut cluster = Cluster::new(5);
    cluster.set_priority(1, 9);
    cluster.set_priority(2, 5);
    cluster.hosts[0].conditions.wal_ms = 100;
    cluster.hosts[1].conditions.apply_ms = 100;
    cluster.run(2_000);
    assert_eq!(cluster.steps, [Step::Transfer(NodeId(2))]);

    let mut cluster = Cluster::with(|it| it.wal_ms = 100, &[0]);
    cluster.set_priority(1, 0);
    cluster.set_priority(2, 0);
    cluster.run(3_000);
    assert_eq!(cluster.verdicts, [(0, Wal)]);
    assert!(cluster.steps.is_empty() && !cluster.hosts[0].abstains);
}

#[test]
fn a_failed_transfer_ends_in_resignation_and_is_repeated_ever_more_rarely() {
    let mut cluster = Cluster::with(|it| it.wal_ms = 100, &[0]);
    cluster.transfers_fail = true;
    cluster.run(30_000);
    assert_eq!(
        cluster.steps,
        [Step::Transfer(NodeId(2)), Step::Resign].repeat(5)
    );
}

#[test]
fn an_unhealthy_member_returns_when_the_cluster_needs_it() {
    let mut cluster = Cluster::with(|it| it.wal_ms = 100, &[1]);
    cluster.run(3_000);
    assert!(cluster.hosts[1].abstains);
    cluster.hosts[0].conditions.is_silent = true;
    cluster.leader = None;
    cluster.run(1_100);
    assert!(!cluster.hosts[1].abstains);
    cluster.run(3_500);
    assert_eq!(cluster.monitors[1].unhealthy(), None);
}

#[test]
fn an_unhealthy_member_knows_whether_a_non_voting_member_can_take_its_reads() {
    let faults: [Fault; 3] = [
        |it| it.is_silent = true,
        |it| it.is_exempt = true,
        |it| it.read_ms = HANG_MS,
    ];
    for fault in faults {
        let mut cluster = Cluster::new(4);
        cluster.membership.voters.remove(&NodeId(3));
        cluster.hosts[1].conditions.wal_ms = 100;
        cluster.run(3_000);
        assert_eq!(cluster.monitors[1].healthy_peers(), [0, 2, 3].map(NodeId));
        assert_eq!(cluster.monitors[2].healthy_peers(), []);
        fault(&mut cluster.hosts[3].conditions);
        cluster.run(3_000);
        assert_eq!(cluster.monitors[1].healthy_peers(), [0, 2].map(NodeId));
    }
}

#[test]
fn a_relapse_doubles_the_probation() {
    let mut cluster = Cluster::new(3);
    for probation_ms in [5_000, 10_000, 20_000] {
        cluster.hosts[1].conditions.wal_ms = 100;
        cluster.run(3_000);
        cluster.hosts[1].conditions.wal_ms = 0;
        cluster.run(probation_ms);
        assert_eq!(cluster.monitors[1].unhealthy(), Some(Wal));
        cluster.run(1_500);
        assert_eq!(cluster.monitors[1].unhealthy(), None);
    }
}

#[test]
fn traffic_is_bounded_during_a_suspicion_and_ends_with_it() {
    assert_eq!(Cluster::new(3).sent_bytes, 0);
    let mut cluster = Cluster::with(|it| it.wal_ms = 100, &[1]);
    for bytes_per_second_max in [85_000, 0] {
        cluster.run(10_000);
        cluster.sent_bytes = 0;
        cluster.run(5_000);
        assert!(cluster.sent_bytes / 5 <= bytes_per_second_max);
        cluster.hosts[1].conditions.wal_ms = 0;
    }
}

#[test]
fn a_report_has_a_fixed_encoding_that_can_be_extended() {
    let [sustained, high] = [5, 6].map(Duration::from_millis);
    let link = LinkReport {
        waits: Waits { sustained, high },
        is_suspect: true,
    };
    let report = Report {
        sequence: 9,
        is_suspicious: true,
        is_unhealthy: false,
        can_lead: true,
        handed_over: Some(Apply),
        waits: [1, 2, 3, 4].map(Duration::from_millis),
        links: [(NodeId(7), link)].into(),
    };
    let mut bytes = vec![0x80, 1, 0, 1, 3, 9, 0, 0, 0, 0, 0, 0, 0];
    bytes.extend([1, 0, 0, 0, 2, 0, 0, 0, 3, 0, 0, 0, 4, 0, 0, 0]);
    bytes.extend([1, 7, 0, 0, 0, 0, 0, 0, 0, 5, 0, 0, 0, 6, 0, 0, 0, 1]);
    assert_eq!(report.encode(), bytes);
    assert!((0..bytes.len()).all(|end| Report::decode(&bytes[..end]).is_none()));
    bytes.push(9);
    assert_eq!(Report::decode(&bytes), Some(report));
}
