//! Tests of a follower whose retention or compaction has passed the offset at which an unclean election makes
//! the logs diverge.

use coord::metadata::decide::{ElectionType, elect_partition_leader};
use storage::ValidatedWallClockMs;
use storage::cleaner::{CleanerConfig, CleanerHost};

use super::*;

const FOLLOWER: usize = 1;
const ELECTED: usize = 2;
/// The offset below which both logs agree.
const COMMON_END: i32 = 5;
const FOLLOWER_END: i32 = 65;

/// How the follower's log start moves.
#[derive(Debug, Clone, Copy)]
enum Deletion {
    ClosedSegments,
    AllSegments,
    /// DeleteRecords, to an offset within the first segment.
    Records,
}

#[derive(Debug, Clone, Copy)]
struct Case {
    deletion: Deletion,
    /// Whether the follower restarts after the deletion. Otherwise its state machine is not notified of the
    /// deletion, as happens while the replica is busy or retention is still processing other partitions.
    restarts: bool,
    /// The number of batches that the new leader appends before it contacts the follower.
    batches_before: i32,
    records_per_batch: usize,
}

struct InlineHost;

impl CleanerHost for InlineHost {
    async fn compute<R: Send + 'static, F: FnOnce() -> R + Send + 'static>(&self, work: F) -> R {
        work()
    }

    async fn throttle(&self, _: usize) {}

    fn is_fully_replicated(&self, _: TopicIdPartition) -> bool {
        true
    }

    fn random_hash_key(&self) -> [u8; 16] {
        [1; 16]
    }
}

fn delete(cluster: &mut Cluster, deletion: Deletion) {
    let (topic_id, id) = (cluster.topic_id, cluster.id(0));
    let process = cluster.nodes[FOLLOWER].process.as_mut().unwrap();
    let (store, mut config) = (&process.host.store, (*log_config()).clone());
    let log = store.partition(&id).unwrap();
    match deletion {
        Deletion::ClosedSegments => config.retention_bytes = 20_000,
        Deletion::AllSegments => config.retention_ms = 1,
        Deletion::Records => drop(process.pool.run_until(log.delete_records(Offset(10))).unwrap()),
    }
    store.update_config(topic_id, &Rc::new(config));
    process.pool.run_until(store.flush()).unwrap();
    process.pool.run_until(store.enforce_retention(ValidatedWallClockMs(NOW_MS + 1000))).unwrap();
    process.pool.run_until(store.flush()).unwrap();
    assert!(log.offsets().log_start_offset > Offset(COMMON_END.into()), "{deletion:?}");
}

fn append_batches(cluster: &mut Cluster, leader: usize, count: i32, records: usize) {
    for _ in 0..count {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        for _ in 0..records {
            builder.append(NOW_MS, Some(b"key"), Some(&vec![leader as u8; 1000 / records]), &[]);
        }
        cluster.append(leader, 0, &builder.build().unwrap()).map(drop).unwrap();
        cluster.advance_time(1);
    }
}

/// Returns the batches that start at or after `COMMON_END`.
fn new_batches(cluster: &mut Cluster, node: usize) -> Vec<Vec<u8>> {
    let content = cluster.content(node, 0);
    let batches = iter_batches(&content).map(Result::unwrap);
    batches
        .filter(|batch| batch.base_offset() >= COMMON_END.into())
        .map(|batch| batch.bytes().to_vec())
        .collect()
}

/// Returns a cluster in which node 0 leads, `FOLLOWER` has replicated up to `FOLLOWER_END`, and `ELECTED`
/// crashed at `COMMON_END`.
fn cluster_before_election() -> Cluster {
    let mut cluster = Cluster::new(1, "1");
    append_batches(&mut cluster, 0, COMMON_END, 1);
    cluster.settle();
    cluster.crash(ELECTED, Survival::Everything, 1);
    for _ in COMMON_END..FOLLOWER_END {
        append_batches(&mut cluster, 0, 1, 1);
        cluster.transfer_frame(0, FOLLOWER, false);
        cluster.apply_actions(false);
    }
    cluster.transfer_frame(0, FOLLOWER, false);
    cluster
}

/// `FOLLOWER` must be fenced.
fn elect_uncleanly(cluster: &mut Cluster) {
    cluster.crash(0, Survival::Everything, 1);
    cluster.start(ELECTED);
    cluster.replay(
        elect_partition_leader(cluster.view(), cluster.id(0), ElectionType::Unclean).unwrap().records,
    );
    cluster.publish();
}

fn run(case: Case) {
    let mut cluster = cluster_before_election();
    delete(&mut cluster, case.deletion);

    let epoch = cluster.image.broker(BrokerId(1)).unwrap().broker_epoch;
    match case.restarts {
        true => cluster.crash(FOLLOWER, Survival::Everything, 1),
        false => cluster.replay(fence_broker(cluster.view(), BrokerId(1), epoch).unwrap().records),
    }
    elect_uncleanly(&mut cluster);
    append_batches(&mut cluster, ELECTED, case.batches_before, case.records_per_batch);
    if !case.restarts {
        cluster.replay(unfence_broker(cluster.view(), BrokerId(1), epoch).unwrap().records);
        cluster.publish();
    }
    cluster.settle();
    let offsets = |node: usize| {
        let store = &cluster.nodes[node].process.as_ref().unwrap().host.store;
        let offsets = store.partition(&cluster.id(0)).unwrap().offsets();
        (offsets.high_watermark, offsets.log_end_offset)
    };
    for follower in [0, FOLLOWER] {
        assert_eq!(
            offsets(follower),
            offsets(ELECTED),
            "{case:?}: node {follower} must not keep lost records"
        );
    }
    append_batches(&mut cluster, ELECTED, 2, case.records_per_batch);
    cluster.settle();

    let in_sync = &cluster.image.topic("orders").unwrap().partitions[0].in_sync_replicas;
    assert_eq!(in_sync.len(), NODES as usize, "{case:?}");
    let (follower, leader) = (new_batches(&mut cluster, FOLLOWER), new_batches(&mut cluster, ELECTED));
    assert_eq!(leader.len(), case.batches_before as usize + 2, "{case:?}");
    assert!(follower == leader, "{case:?}: the follower has {} of {} batches", follower.len(), leader.len());
}

#[test]
fn a_follower_that_has_deleted_past_the_divergence_gets_every_record_of_the_new_leader() {
    for deletion in [Deletion::ClosedSegments, Deletion::Records, Deletion::AllSegments] {
        for restarts in [false, true] {
            for batches_before in [0, 3, FOLLOWER_END - COMMON_END, 80] {
                for records_per_batch in [1, 7] {
                    run(Case { deletion, restarts, batches_before, records_per_batch });
                }
            }
        }
    }
}

#[test]
fn a_follower_recovers_the_last_common_records_that_it_has_compacted() {
    let mut cluster = cluster_before_election();
    let topic_id = cluster.topic_id;
    let process = cluster.nodes[FOLLOWER].process.as_mut().unwrap();
    let store = &process.host.store;
    store.update_config(topic_id, &Rc::new(LogConfig { cleanup_compact: true, ..(*log_config()).clone() }));
    process.pool.run_until(store.flush()).unwrap();
    let cleaner = CleanerConfig { dedupe_buffer_bytes: 1 << 20, io_buffer_bytes: 4 << 10 };
    process
        .pool
        .run_until(store.clean_next(&InlineHost, &cleaner, ValidatedWallClockMs(NOW_MS)))
        .unwrap()
        .unwrap();
    cluster.crash(FOLLOWER, Survival::Everything, 1);
    elect_uncleanly(&mut cluster);
    cluster.settle();
    let (follower, leader) = (cluster.content(FOLLOWER, 0), cluster.content(ELECTED, 0));
    assert_eq!(iter_batches(&follower).count(), COMMON_END as usize);
    assert!(follower == leader);
}

#[test]
fn a_follower_whose_gap_ends_inside_a_batch_of_the_new_leader_catches_up() {
    let mut cluster = Cluster::new(1, "1");
    append_batches(&mut cluster, 0, COMMON_END, 1);
    cluster.settle();
    // Only node 0 has this batch.
    append_batches(&mut cluster, 0, 1, 7);
    cluster.crash(2, Survival::Everything, 1);
    cluster.crash(0, Survival::Everything, 1);

    // The next epoch begins with an offset gap, as after an operator has accepted the loss of records.
    let base_offset = i64::from(COMMON_END) + 3;
    let mut builder =
        BatchBuilder::new(BatchOptions { base_offset, partition_leader_epoch: 1, ..BatchOptions::default() });
    builder.append(NOW_MS, None, Some(b"value"), &[]);
    let bytes = builder.build().unwrap().to_vec();
    let after_gap = iter_batches(&bytes).next().unwrap().unwrap().checked().unwrap();
    let id = cluster.id(0);
    let process = cluster.nodes[FOLLOWER].process.as_mut().unwrap();
    let store = &process.host.store;
    store.partition(&id).unwrap().append_replica(&after_gap, WallClockMs(NOW_MS)).map(drop).unwrap();
    process.pool.run_until(store.flush()).unwrap();
    cluster.crash(FOLLOWER, Survival::Everything, 1);

    cluster.start(0);
    cluster.replay(elect_partition_leader(cluster.view(), id, ElectionType::Unclean).unwrap().records);
    cluster.publish();
    cluster.settle();
    let (follower, leader) = (cluster.content(FOLLOWER, 0), cluster.content(0, 0));
    assert_eq!(iter_batches(&leader).count(), COMMON_END as usize + 1);
    assert!(follower == leader);
}

#[test]
fn an_unclean_leader_syncs_its_log_before_it_leads() {
    let mut cluster = Cluster::new(1, "1");
    cluster.settle();
    let (resume, resumed) = futures::channel::oneshot::channel::<()>();
    let resumed = resumed.map(drop).shared();
    cluster.nodes[ELECTED].disk.set_latency(move |_| resumed.clone().boxed_local());
    append_batches(&mut cluster, 0, COMMON_END, 1);
    cluster.exchange_frames(2);

    let (id, leader) = (cluster.id(0), BrokerId(ELECTED as i32));
    let mut state = cluster.image.partition(id).unwrap().clone();
    let epoch = LeaderEpoch(state.leader_epoch.0 + 1);
    (state.leader, state.leader_epoch, state.last_unclean_epoch) = (leader, epoch, epoch);
    (state.partition_epoch, state.in_sync_replicas) =
        (state.partition_epoch + 1, [leader].into_iter().collect());
    cluster.replay(vec![MetadataRecord::PartitionChange {
        topic_id: id.topic_id,
        partition: id.partition,
        state: state.into(),
    }]);
    cluster.publish();
    let role = |cluster: &mut Cluster| {
        cluster.advance_time(1);
        cluster.nodes[ELECTED].process.as_ref().unwrap().host.replicas.get(&id).unwrap().role()
    };
    assert_eq!(role(&mut cluster), Role::Follower { leader: BrokerId(0) });
    drop(resume);
    assert_eq!(role(&mut cluster), Role::Leader { epoch_start: Offset(COMMON_END.into()) });
}
