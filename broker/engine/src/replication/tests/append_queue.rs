//! Appends that wait for room in a store.

use broker_runtime::placement::ShardId;

use super::*;
use crate::data::host::AppendHost;

impl AppendHost for TestHost {
    fn append_queue(&self) -> &AppendQueue<Self> {
        &self.append_queue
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

    fn count(&self) -> usize {
        1
    }

    fn is_closing(&self) -> bool {
        false
    }

    fn count_received(&self, _: &TopicIdPartition, _: u64, _: u64) {}
}

#[test]
fn an_append_without_room_is_rejected_at_once_during_a_shutdown() {
    let mut cluster = Cluster::new(1, "1");
    cluster.settle();
    cluster.is_slow = true;
    let host = Rc::clone(&cluster.nodes[0].life.as_ref().unwrap().host);
    for sequence in (0..100).take_while(|_| host.store.has_room()) {
        drop(cluster.append(0, 0, &batch(7, sequence, 1000)).unwrap());
    }
    assert!(!host.store.has_room());
    assert!(host.store.shutdown().now_or_never().is_none());

    host.polls_at_once.set(true);
    let answer = AppendQueue::call(&host, |host| host.store.writable()).now_or_never();
    assert!(matches!(answer, Some(Err(StorageError::Closing))), "{answer:?}");
    assert!(host.append_queue.is_empty());
}
