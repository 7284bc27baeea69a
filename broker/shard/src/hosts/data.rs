//! Implements the host traits of the data path and log maintenance.

use std::rc::Rc;
use std::sync::Arc;

use broker_config::live::LiveConfig;
use broker_engine::controller::CONTROLLER_SHARD;
use broker_engine::data::append_queue::AppendQueue;
use broker_engine::data::host::{AppendHost, DataHost};
use broker_engine::logs::LogsHost;
use broker_engine::logs::moves::Moves;
use broker_engine::metrics::ShardMetrics;
use broker_engine::node::BrokerInfo;
use broker_engine::rejections::Rejections;
use broker_runtime::budget::Budget;
use broker_runtime::placement::ShardId;
use broker_runtime::{Background, ProgressSignal};
use coord::metadata::{LogDirs, MetadataImage};
use coord::types::BrokerId;
use futures::FutureExt;
use futures::future::LocalBoxFuture;
use storage::TopicIdPartition;

use crate::shard::Shard;

impl AppendHost for Shard {
    fn append_queue(&self) -> &AppendQueue<Self> {
        &self.append_queue
    }

    fn append_rejections(&self) -> &Rejections {
        &self.broker.append_rejections
    }

    fn image(&self) -> Rc<MetadataImage> {
        Shard::image(self)
    }

    fn broker_id(&self) -> BrokerId {
        Shard::broker_id(self)
    }

    fn shard_id(&self) -> ShardId {
        self.id
    }

    fn shard_count(&self) -> usize {
        Shard::shard_count(self)
    }

    fn log_dirs(&self) -> &LogDirs {
        &self.broker.data_dirs.ids
    }

    fn is_closing(&self) -> bool {
        self.is_closing.get()
    }

    fn count_received(&self, id: &TopicIdPartition, records: u64, bytes: u64) {
        self.metrics.messages_in.add(records);
        self.metrics.bytes_in.add(bytes);
        self.metrics.appends.increment();
        if self.broker.config.topic_metrics_max > 0 {
            self.metrics.topics.count(id.topic_id, |topic| {
                topic.messages_in += records;
                topic.bytes_in += bytes;
                topic.appends += 1;
            });
        }
    }
}

impl DataHost for Shard {
    fn budget(&self) -> &Budget {
        &self.budget
    }

    fn info(&self) -> &BrokerInfo {
        &self.broker
    }

    fn live_config(&self) -> Rc<LiveConfig> {
        Shard::live_config(self)
    }

    fn metrics(&self) -> &ShardMetrics {
        &self.metrics
    }
}

impl LogsHost for Shard {
    fn progress_signal(&self) -> &Arc<ProgressSignal> {
        &self.progress_signal
    }

    fn background(&self) -> &Background {
        &self.background
    }

    fn moves(&self) -> &Moves {
        &self.moves
    }

    fn memory_bytes_outside_store(&self) -> usize {
        let http_bytes = self.http.memory_bytes.get().map_or(0, |bytes| bytes() / self.broker.shard_count());
        self.groups.memory_bytes()
            + self.transactions.memory_bytes()
            + self.share_partitions.memory_bytes()
            + http_bytes
    }

    fn report_disk_full(&self, is_full: bool) -> LocalBoxFuture<'static, ()> {
        let id = self.id;
        let notification = self.mesh.call(CONTROLLER_SHARD, move |controller: &Rc<Shard>| {
            controller.metadata.membership.set_disk_full(id, is_full);
            std::future::ready(())
        });
        notification.boxed_local()
    }
}
