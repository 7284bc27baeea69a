//! The sizes of a broker's replicas, which the active controller asks for with DescribeLogDirs before it plans a rebalance.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use broker_transport::cluster::Purpose;
use bytes::Bytes;
use coord::types::BrokerId;
use protocol::frame::encode_response;
use protocol::messages::describe_log_dirs::{
    DescribeLogDirsPartition, DescribeLogDirsRequest, DescribeLogDirsResponse, DescribeLogDirsResult,
    DescribeLogDirsTopic,
};

use crate::controller::ControllerHost;
use crate::links::asking::{AskedNodes, request_frame, response_in};

const VERSION: i16 = 2;
const TIMEOUT: Duration = Duration::from_secs(10);

/// Bytes by topic and partition.
pub(super) type Sizes = BTreeMap<String, BTreeMap<i32, u64>>;

/// The largest replica of each partition on `brokers`. `None` if one of them does not answer.
pub(super) async fn collect<H: ControllerHost>(shard: &Rc<H>, brokers: &[BrokerId]) -> Option<Sizes> {
    let (links, mut sizes) = (AskedNodes::new(Purpose::Repair), Sizes::new());
    let request =
        request_frame(&DescribeLogDirsRequest { topics: None, ..Default::default() }, VERSION).ok()?;
    for broker in brokers {
        let frame = match *broker == shard.broker_id() {
            true => describe(shard).await,
            false => {
                shard.timeout(TIMEOUT, links.ask(shard, *broker, request.clone())).await.and_then(Result::ok)
            }
        };
        links.close();
        let frame = frame?;
        let response: DescribeLogDirsResponse<'_> = response_in(&frame, VERSION).ok()?;
        for topic in response.results.iter().flat_map(|result| &result.topics) {
            let of_topic = sizes.entry(topic.name.to_string()).or_default();
            for partition in &topic.partitions {
                let known = of_topic.entry(partition.partition_index).or_default();
                *known = partition.partition_size.unsigned_abs().max(*known);
            }
        }
    }
    Some(sizes)
}

/// This broker's response. All shards must have opened their logs.
pub(super) async fn describe<H: ControllerHost>(shard: &Rc<H>) -> Option<Bytes> {
    let sizes = shard.mesh().call_all(|shard: &Rc<H>| std::future::ready(shard.store().sizes())).await;
    let mut by_topic: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (id, bytes) in sizes.into_iter().flatten() {
        by_topic.entry(id.topic_id).or_default().push(DescribeLogDirsPartition {
            partition_index: id.partition.0,
            partition_size: i64::try_from(bytes).unwrap_or(i64::MAX),
            ..Default::default()
        });
    }
    let image = shard.image();
    let topics = by_topic.into_iter().filter_map(|(id, partitions)| {
        let name = image.topic_by_id(id)?.name.as_ref().into();
        Some(DescribeLogDirsTopic { name, partitions, ..Default::default() })
    });
    let results = vec![DescribeLogDirsResult { topics: topics.collect(), ..Default::default() }];
    let response = DescribeLogDirsResponse { results, ..Default::default() };
    Some(encode_response(0, &response, VERSION).ok()?.concat().into())
}
