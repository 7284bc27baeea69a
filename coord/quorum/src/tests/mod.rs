//! Tests of the quorum on a simulated single-threaded cluster.

mod cluster;
mod rollback;
mod schedule;

use bytes::Bytes;
use cluster::Cluster;
use coord_base::types::BrokerId;

use super::journal::bootstrap;
use super::{ConfirmedRead, MemberChange, MemberStatus, MessageError, QuorumError, QuorumMessage};

const A: BrokerId = BrokerId(0);
const B: BrokerId = BrokerId(1);
const C: BrokerId = BrokerId(2);
const D: BrokerId = BrokerId(3);

#[test]
fn a_single_controller_leads_at_its_first_tick_and_commits_synced_entries() {
    let mut cluster = Cluster::new(1, 7);
    cluster.tick(A);
    cluster.sync(A);
    assert!(cluster.node(A).is_active_leader());
    let position = cluster.propose(A, 1).unwrap();
    assert!(cluster.applied(A) < position.index, "the entry is not synced yet");
    cluster.sync(A);
    assert_eq!(cluster.applied(A), position.index);
    assert_eq!(cluster.image(A), [1]);
    cluster.crash(A, 0);
    cluster.restart(A);
    cluster.tick(A);
    cluster.sync(A);
    assert_eq!(cluster.image(A), [1]);
    assert!(cluster.node(A).is_active_leader());
}

#[test]
fn an_unsynced_entry_of_a_single_controller_is_not_committed_after_a_crash() {
    let mut cluster = Cluster::new(1, 7);
    cluster.tick(A);
    cluster.sync(A);
    cluster.propose(A, 1).unwrap();
    cluster.crash(A, 0);
    cluster.restart(A);
    cluster.tick(A);
    cluster.sync(A);
    assert_eq!(cluster.image(A), [] as [u64; 0]);
}

#[test]
fn a_majority_makes_progress_and_a_minority_does_not() {
    let mut cluster = Cluster::new(3, 1);
    let leader = cluster.elect();
    let others: Vec<BrokerId> = [A, B, C].into_iter().filter(|id| *id != leader).collect();
    cluster.crash(others[0], 0);
    cluster.propose(leader, 5).unwrap();
    cluster.settle(3);
    assert_eq!(cluster.image(leader), [5]);
    cluster.crash(others[1], 0);
    let lost = cluster.propose(leader, 6).unwrap();
    cluster.settle(60);
    assert!(cluster.applied(leader) < lost.index);
    assert_eq!(cluster.node(leader).leader(), BrokerId::NONE, "without a majority it steps down");
    assert_eq!(cluster.propose(leader, 7), Err(QuorumError::NotLeader { leader: BrokerId::NONE }));
    cluster.restart(others[0]);
    cluster.settle(100);
    assert_eq!(cluster.image(others[0])[0], 5);
}

#[test]
fn an_isolated_controller_does_not_disrupt_the_quorum_when_it_rejoins() {
    let mut cluster = Cluster::new(3, 3);
    let leader = cluster.elect();
    let term = cluster.node(leader).term();
    let isolated = [A, B, C].into_iter().find(|id| *id != leader).unwrap();
    cluster.isolated = Some(isolated);
    cluster.settle(80);
    cluster.isolated = None;
    cluster.settle(80);
    assert_eq!((cluster.node(leader).leader(), cluster.node(leader).term()), (leader, term));
    assert_eq!(cluster.node(isolated).term(), term);
}

#[test]
fn a_read_is_confirmed_only_by_a_majority_and_writes_nothing() {
    for voters in [1, 3] {
        let mut cluster = Cluster::new(voters, 3);
        let leader = cluster.elect();
        let index = cluster.propose(leader, 1).unwrap().index;
        cluster.settle(1);
        let number = cluster.read_index(leader).unwrap();
        cluster.settle(1);
        assert_eq!(cluster.reads[&leader], ConfirmedRead { number, index });
        assert_eq!(cluster.node(leader).last_index(), index);

        cluster.isolated = Some(leader);
        let later = cluster.read_index(leader).unwrap();
        cluster.settle(80);
        cluster.isolated = None;
        cluster.settle(80);
        assert_eq!(cluster.reads[&leader].number, if voters == 1 { later } else { number });
    }
}

#[test]
fn a_leader_reported_down_is_replaced_within_a_tick_and_without_a_split_vote() {
    for seed in storage::sweep::seeds(0..200) {
        let mut cluster = Cluster::new(3, seed);
        let leader = cluster.elect();
        cluster.settle(5);
        let term = cluster.node(leader).term();
        let mut others: Vec<BrokerId> = cluster.ids().into_iter().filter(|id| *id != leader).collect();
        let [is_reversed, has_lagging_voter, is_second_report_late, ticks_at_once] =
            [1, 2, 4, 8].map(|bit| seed & bit != 0);
        if has_lagging_voter {
            cluster.isolated = Some(others[usize::from(seed & 16 != 0)]);
            cluster.propose(leader, 1).unwrap();
            cluster.settle(1);
            cluster.isolated = None;
        }
        cluster.crash(leader, 0);
        if is_reversed {
            others.reverse();
        }
        for id in &others {
            cluster.report_down(*id, leader);
            if ticks_at_once {
                cluster.tick(*id);
            }
            if is_second_report_late && *id == others[0] {
                cluster.settle(1);
            }
        }
        cluster.settle(1);
        assert!(others.iter().any(|id| cluster.node(*id).is_active_leader()), "seed {seed}");
        assert_eq!(cluster.node(others[0]).term(), term + 1, "seed {seed}");
    }
}

#[test]
fn a_false_leader_down_report_does_not_depose_the_leader() {
    let mut cluster = Cluster::new(3, 7);
    let leader = cluster.elect();
    cluster.settle(5);
    let term = cluster.node(leader).term();
    let other = cluster.ids().into_iter().find(|id| *id != leader).unwrap();
    cluster.report_down(other, leader);
    cluster.settle(40);
    assert_eq!((cluster.node(leader).term(), cluster.node(other).leader()), (term, leader));
}

#[test]
fn a_controller_joins_by_snapshot_is_promoted_and_replaces_the_leader() {
    let mut cluster = Cluster::new(1, 5);
    cluster.tick(A);
    cluster.sync(A);
    for number in 0..20 {
        cluster.propose(A, number).unwrap();
        cluster.sync(A);
    }
    cluster.snapshot(A);
    cluster.sync(A);
    assert_eq!(cluster.node(A).entries_since_snapshot(), 0);
    cluster.join(B);
    assert!(matches!(cluster.change(A, MemberChange::Promote(B)), Err(QuorumError::InvalidChange(..))));
    cluster.change(A, MemberChange::AddLearner(B)).unwrap();
    assert_eq!(cluster.change(A, MemberChange::AddLearner(C)), Err(QuorumError::ChangeInProgress));
    cluster.sync(A);
    assert_eq!(cluster.change(A, MemberChange::Promote(B)), Err(QuorumError::NotCaughtUp(B)));
    cluster.settle(20);
    assert_eq!(cluster.image(B), cluster.image(A));
    cluster.change(A, MemberChange::Promote(B)).unwrap();
    cluster.settle(20);
    assert_eq!(cluster.node(B).members().voters, [A, B]);
    assert_eq!(cluster.node(A).member_status().len(), 2);
    cluster.isolated = Some(B);
    let pending = cluster.propose(A, 99).unwrap();
    cluster.settle(2);
    assert!(cluster.applied(A) < pending.index, "a commit needs both voters now");
    cluster.isolated = None;
    cluster.settle(40);
    assert!(matches!(cluster.change(A, MemberChange::Remove(A)), Err(QuorumError::InvalidChange(..))));
    cluster.transfer_leadership(A, B);
    cluster.settle(20);
    assert_eq!(cluster.node(A).leader(), B);
    cluster.change(B, MemberChange::Remove(A)).unwrap();
    cluster.settle(5);
    cluster.crash(A, 0);
    // The membership survives a crash, so the node does not wait for the removed voter.
    cluster.sync(B);
    cluster.crash(B, 0);
    cluster.restart(B);
    cluster.settle(3);
    assert!(cluster.node(B).is_active_leader());
    assert_eq!(cluster.node(B).members().voters, [B]);
}

#[test]
fn a_healthy_quorum_survives_leader_failure_right_after_a_promotion() {
    let mut cluster = Cluster::new(3, 9);
    let leader = cluster.elect();
    let promoted = [A, B, C].into_iter().find(|id| *id != leader).unwrap();
    cluster.change(leader, MemberChange::Demote(promoted)).unwrap();
    cluster.settle(20);
    cluster.change(leader, MemberChange::Promote(promoted)).unwrap();
    let is_healthy = |member: &MemberStatus| member.is_voter && member.is_responding();
    while !cluster.node(leader).member_status().iter().all(is_healthy) {
        cluster.deliver(0, false);
        cluster.ids().into_iter().for_each(|id| cluster.sync(id));
    }
    cluster.frozen = Some(leader);
    assert_ne!(cluster.elect(), leader);
}

#[test]
fn a_demoted_voter_keeps_replicating_and_no_longer_counts_towards_the_majority() {
    let mut cluster = Cluster::new(3, 9);
    let leader = cluster.elect();
    let others: Vec<BrokerId> = [A, B, C].into_iter().filter(|id| *id != leader).collect();
    assert!(matches!(
        cluster.change(leader, MemberChange::Demote(leader)),
        Err(QuorumError::InvalidChange(..))
    ));
    cluster.change(leader, MemberChange::Demote(others[0])).unwrap();
    cluster.settle(20);
    assert_eq!(cluster.node(leader).members().learners, [others[0]]);
    assert_eq!(cluster.node(others[0]).members().learners, [others[0]]);
    let entry = cluster.propose(leader, 7).unwrap();
    cluster.settle(20);
    assert!(cluster.applied(leader) >= entry.index);
    assert_eq!(cluster.image(others[0]), cluster.image(leader), "a learner keeps replicating");
    // Two voters are left, and both are needed.
    cluster.isolated = Some(others[1]);
    let pending = cluster.propose(leader, 8).unwrap();
    cluster.settle(2);
    assert!(cluster.applied(leader) < pending.index);
}

#[test]
fn a_leader_that_commits_its_own_removal_steps_down() {
    for change in [MemberChange::Demote, MemberChange::Remove] {
        let mut cluster = Cluster::new(3, 9);
        let former = cluster.elect();
        cluster.settle(4);
        let others: Vec<BrokerId> = [A, B, C].into_iter().filter(|id| *id != former).collect();
        // Only the affected node receives the entry, so it alone can win the next election.
        cluster.isolated = Some(others[1]);
        cluster.change(former, change(others[0])).unwrap();
        cluster.sync(former);
        cluster.crash(former, 0);
        cluster.settle(1);
        cluster.isolated = None;
        assert_eq!(cluster.elect(), others[0]);
        cluster.restart(former);
        cluster.settle(40);
        let leader = cluster.elect();
        assert_ne!(leader, others[0]);
        assert!(!cluster.node(leader).members().voters.contains(&others[0]));
    }
}

#[test]
fn a_controller_does_not_campaign_before_a_received_snapshot_is_durable() {
    let mut cluster = Cluster::new(3, 3);
    let leader = cluster.elect();
    let lagging = [A, B, C].into_iter().find(|id| *id != leader).unwrap();
    cluster.isolated = Some(lagging);
    for number in 0..5 {
        cluster.propose(leader, number).unwrap();
        cluster.settle(2);
    }
    cluster.snapshot(leader);
    cluster.settle(2);
    cluster.isolated = None;
    for _ in 0..100 {
        for id in [A, B, C].into_iter().filter(|id| *id != lagging) {
            cluster.tick(id);
            cluster.sync(id);
        }
        while !cluster.network.is_empty() {
            cluster.deliver(0, false);
        }
        if cluster.image(lagging).len() == 5 {
            break;
        }
    }
    assert_eq!(cluster.image(lagging).len(), 5, "the snapshot is applied in memory");
    (0..60).for_each(|_| cluster.tick(lagging));
    cluster.settle(20);
    assert_eq!(cluster.image(lagging), cluster.image(leader));
}

#[test]
fn random_schedules_never_break_agreement_and_settle_once_faults_end() {
    let seeds = storage::sweep::seeds(0..150).end;
    let (mut elections, mut committed) = (0, 0);
    for seed in 0..seeds {
        let cluster = schedule::run(seed);
        elections += cluster.leaders.len();
        committed += cluster.committed.len();
    }
    assert!(elections as u64 > seeds && committed as u64 > 10 * seeds, "{elections} {committed}");
    println!("{seeds} seeds: {elections} terms with a leader, {committed} entries");
}

#[test]
fn the_same_seed_gives_the_same_run() {
    for seed in storage::sweep::seeds(0..10) {
        let (first, second) = (schedule::run(seed), schedule::run(seed));
        assert_eq!(first.leaders, second.leaders);
        assert_eq!(first.committed, second.committed);
        assert_eq!(first.messages_sent, second.messages_sent);
    }
}

#[test]
fn messages_round_trip_and_truncated_or_padded_ones_are_rejected() {
    let mut cluster = Cluster::new(3, 9);
    cluster.elect();
    let mut messages = cluster.sample.clone();
    assert!(messages.len() > 10);
    // Cover snapshot messages too.
    let mut joined = Cluster::new(1, 5);
    joined.tick(A);
    joined.sync(A);
    joined.join(D);
    joined.change(A, MemberChange::AddLearner(D)).unwrap();
    joined.sync(A);
    joined.settle(20);
    messages.extend(joined.sample.iter().cloned());
    assert!(messages.iter().any(|bytes| QuorumMessage::decode(bytes).unwrap().is_snapshot()));
    for bytes in messages {
        let message = QuorumMessage::decode(&bytes).unwrap();
        assert_eq!(message.encode(), bytes);
        for end in 0..bytes.len() {
            assert!(QuorumMessage::decode(&bytes[..end]).is_err());
        }
        let longer = [bytes.as_slice(), &[0]].concat();
        assert!(QuorumMessage::decode(&longer).is_err());
    }
}

#[test]
fn messages_with_the_wrong_recipient_or_sender_are_rejected() {
    let mut cluster = Cluster::new(3, 9);
    cluster.elect();
    let message = QuorumMessage::decode(&cluster.sample[0]).unwrap();
    let (from, to) = (message.from(), message.to());
    let third = [A, B, C].into_iter().find(|id| *id != from && *id != to).unwrap();
    assert_eq!(cluster.receive(third, from, message.clone()), Err(MessageError::WrongRecipient(to)));
    assert_eq!(cluster.receive(to, third, message), Err(MessageError::WrongSender(from)));
    assert_eq!(bootstrap(&[A], Bytes::new()).len(), 1);
}

#[test]
fn a_node_that_lost_acknowledged_entries_returns_an_error_instead_of_panicking() {
    let mut cluster = Cluster::new(3, 1);
    let leader = cluster.elect();
    for number in 0..5 {
        cluster.propose(leader, number).unwrap();
    }
    cluster.settle(5);
    let wiped = [A, B, C].into_iter().find(|id| *id != leader).unwrap();
    cluster.crash(wiped, 0);
    // The node restarts with the same id and an empty disk.
    cluster.join(wiped);
    let mut errors = 0;
    for _ in 0..10 {
        cluster.tick(leader);
        for (from, to, bytes) in std::mem::take(&mut cluster.network) {
            let message = QuorumMessage::decode(&bytes).unwrap();
            if to == wiped
                && matches!(cluster.receive(to, from, message), Err(MessageError::LostEntries { .. }))
            {
                errors += 1;
            }
        }
    }
    assert!(errors > 0);
}

#[test]
fn a_restored_voter_does_not_commit_an_overwritten_entry() {
    let mut cluster = Cluster::new(3, 1);
    let restored = cluster.elect();
    cluster.settle(5);
    cluster.isolated = Some(restored);
    let replaced = cluster.propose(restored, 7).unwrap();
    cluster.settle(60);
    let (backup, leader) = (cluster.back_up(restored), cluster.elect());
    cluster.isolated = None;
    cluster.settle(10);
    assert_eq!(cluster.applied(restored), replaced.index);
    cluster.restore(restored, backup);
    (0..2).for_each(|_| cluster.tick(leader));
    let (_, _, heartbeat) = cluster.network.iter().find(|(_, to, _)| *to == restored).unwrap().clone();
    let received = cluster.receive(restored, leader, QuorumMessage::decode(&heartbeat).unwrap());
    assert!(matches!(received, Err(MessageError::LostEntries { .. })), "{received:?}");
    assert!(cluster.image(restored).is_empty());
}
