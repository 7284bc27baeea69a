//! Tests of appends that wait for capacity in the store, for the retry of an earlier batch, or for a new leader.

use broker_runtime::placement::ShardId;
use protocol::compression::Compression;
use storage::config::TopicCompression;

use super::*;
use crate::data::append::{AppendOptions, PartitionAppend, append_all, append_now};
use crate::data::host::AppendHost;

impl AppendHost for TestHost {
    fn append_queue(&self) -> &AppendQueue<Self> {
        &self.append_queue
    }

    fn append_rejections(&self) -> &Rejections {
        &self.append_rejections
    }

    fn image(&self) -> Rc<MetadataImage> {
        Rc::new(MetadataImage::new())
    }

    fn broker_id(&self) -> BrokerId {
        BrokerId(0)
    }

    fn shard_id(&self) -> ShardId {
        ShardId(0)
    }

    fn shard_count(&self) -> usize {
        1
    }

    fn is_closing(&self) -> bool {
        false
    }

    fn count_received(&self, _: &TopicIdPartition, _: u64, _: u64) {}
}

#[test]
fn an_append_to_a_full_store_is_rejected_immediately_during_shutdown() {
    let mut cluster = Cluster::new(1, "1");
    cluster.settle();
    cluster.is_slow = true;
    let host = Rc::clone(&cluster.nodes[0].process.as_ref().unwrap().host);
    for sequence in (0..100).take_while(|_| host.store.has_capacity()) {
        drop(cluster.append(0, 0, &batch(7, sequence, 1000)).unwrap());
    }
    assert!(!host.store.has_capacity());
    assert!(host.store.shutdown().now_or_never().is_none());

    host.polls_on_spawn.set(true);
    let result = AppendQueue::call(&host, |host| host.store.writable()).now_or_never();
    assert!(matches!(result, Some(Err(StorageError::Closing))), "{result:?}");
    assert!(host.append_queue.is_empty());
}

#[test]
fn a_batch_does_not_overtake_one_rejected_with_not_enough_replicas() {
    let mut cluster = Cluster::new(3, "3");
    let (host, id) = (Rc::clone(&cluster.nodes[0].process.as_ref().unwrap().host), cluster.id(0));
    let produce = |sequence| {
        let append = PartitionAppend {
            id,
            leader_epoch: LeaderEpoch(0),
            records: batch(7, sequence, 10).into(),
            validation: None,
        };
        let options = AppendOptions {
            allow_zstd: true,
            wait_until_durable: false,
            acks_all: true,
            timeout: Duration::from_secs(30),
            transaction_version: 0,
        };
        let results = append_now(&host, &[append], options).now_or_never().unwrap();
        results[0].as_ref().map(|success| success.base_offset).map_err(|failure| failure.code)
    };
    cluster.crash(2, Survival::Nothing, 1);
    assert_eq!(produce(0), Err(ErrorCode::NOT_ENOUGH_REPLICAS));
    cluster.settle();
    assert_eq!([1, 0, 1].map(produce), [Err(ErrorCode::NOT_ENOUGH_REPLICAS), Ok(0), Ok(1)]);
}

#[test]
fn pipelined_batches_that_exceed_a_journal_file_need_no_retry_and_keep_their_order() {
    // The compressed batches are small until the broker decompresses them.
    for (cleanup_compact, compression) in
        [(false, Compression::None), (true, Compression::None), (false, Compression::Lz4)]
    {
        let mut cluster = Cluster::new(1, "1");
        cluster.settle();
        let (host, id) = (Rc::clone(&cluster.nodes[0].process.as_ref().unwrap().host), cluster.id(0));
        let config = LogConfig {
            cleanup_compact,
            compression: TopicCompression::Uncompressed,
            ..LogConfig::default()
        };
        host.store.update_config(id.topic_id, &Rc::new(config));
        let append = |value_bytes: &usize| {
            let mut builder = BatchBuilder::new(BatchOptions { compression, ..BatchOptions::default() });
            builder.append(NOW_MS, Some(b"key"), Some(&vec![1; *value_bytes]), &[]);
            let records = builder.build().unwrap().to_vec().into();
            PartitionAppend { id, leader_epoch: LeaderEpoch(0), records, validation: None }
        };
        let options = AppendOptions::replicated(Duration::from_secs(30));
        let options = AppendOptions { wait_until_durable: false, acks_all: false, ..options };
        let requests: [&[usize]; 4] = [&[10, 300_000, 10], &[10], &[300_000, 300_000], &[10]];
        let pipelined = requests.map(|sizes| append_all(&host, sizes.iter().map(append).collect(), options));
        for _ in 0..100 {
            cluster.advance_time(5);
            cluster.settle();
        }
        let results = pipelined.into_iter().flat_map(|results| results.now_or_never().unwrap());
        let offsets: Vec<_> = results.map(|result| result.unwrap().base_offset).collect();
        assert_eq!(offsets, [0, 1, 2, 3, 4, 5, 6], "{compression:?}");
    }
}

#[test]
fn a_former_leader_acknowledges_a_batch_exactly_if_its_successor_has_it() {
    for is_replicated in [true, false] {
        let mut cluster = Cluster::new(4, "1");
        cluster.settle();
        let (host, id) = (Rc::clone(&cluster.nodes[0].process.as_ref().unwrap().host), cluster.id(0));
        let records = batch(7, 0, 10).into();
        let append = PartitionAppend { id, leader_epoch: LeaderEpoch(0), records, validation: None };
        let options = AppendOptions::replicated(Duration::from_secs(30));
        let mut results = append_now(&host, &[append], options).boxed_local();
        cluster.advance_time(1);
        for follower in (1..3).filter(|_| is_replicated) {
            cluster.transfer_frame(0, follower, false);
        }
        let epoch = cluster.image.broker(BrokerId(0)).unwrap().broker_epoch;
        let fenced = fence_broker(cluster.view(), BrokerId(0), epoch).unwrap();
        cluster.replay(fenced.records);
        cluster.publish();
        assert!((&mut results).now_or_never().is_none(), "the outcome is not known yet");

        // Too few rounds to reach the timeout.
        cluster.exchange_frames(10);
        let results = results.now_or_never().unwrap();
        let result = results[0].as_ref().map(|success| success.base_offset).map_err(|failure| failure.code);
        assert_eq!(result, if is_replicated { Ok(0) } else { Err(ErrorCode::NOT_LEADER_OR_FOLLOWER) });
        assert_eq!(cluster.content(cluster.leader(0).unwrap(), 0).is_empty(), !is_replicated);
    }
}
