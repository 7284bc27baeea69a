//! DescribeMirrors: the metadata of mirrors, with the offsets that their leaders report.

use std::rc::Rc;
use std::sync::Arc;

use broker_runtime::join_all;
use coord::metadata::MetadataImage;
use coord::metadata::mirror::{
    CopiedEntries, CopiedEntry, Mirror, MirrorPartition, PartitionState, Phase, Switch,
};
use coord::mirror::PartitionStatus;
use futures::future::LocalBoxFuture;
use protocol::messages::describe_mirrors::{
    DescribeMirrorsRequest, DescribeMirrorsResponse, DescribedMirror, DescribedMirrorPartition,
    DescribedMirrorProblem, DescribedMirrorSetting, DescribedMirrorTopic,
};
use storage::remote::codec::Document;
use storage::{Offset, PartitionId, TopicIdPartition};

use crate::controller::commands::sync_metadata;
use crate::mirror::source::{PeerMirror, PeerTopic};
use crate::mirror::{MirrorHost, steps};

const METADATA_TIMEOUT_TICKS: u32 = 5;

/// The response reflects all changes before the request, because the other cluster's switches depend on it. It
/// omits a mirror that does not exist.
pub fn describe<'a, H: MirrorHost>(
    host: &'a Rc<H>,
    request: &'a DescribeMirrorsRequest<'_>,
) -> LocalBoxFuture<'a, DescribeMirrorsResponse<'static>> {
    Box::pin(async move {
        if let Err(error) = sync_metadata(host, METADATA_TIMEOUT_TICKS * host.mirrors().tick).await {
            let error_message = Some(error.to_string().into());
            return DescribeMirrorsResponse {
                error_code: error.code().0,
                error_message,
                ..Default::default()
            };
        }
        let is_wanted = |mirror: &&Arc<Mirror>| request.name.as_ref().is_none_or(|name| *name == mirror.name);
        let names: Vec<_> =
            host.image().mirrors().iter().filter(is_wanted).map(|it| it.name.clone()).collect();
        let statuses = join_all(names.iter().map(|name| steps::status(host, name))).await;
        let image = host.image();
        let mirrors = names.iter().zip(statuses);
        let mirrors = mirrors.filter_map(|(name, status)| {
            let mirror = image.mirrors().get(name)?;
            let copied = if request.includes_copied { copied_access(mirror) } else { Vec::new() };
            Some(DescribedMirror { copied: copied.into(), ..described(&image, mirror, &status) })
        });
        DescribeMirrorsResponse { mirrors: mirrors.collect(), ..Default::default() }
    })
}

fn copied_access(mirror: &Mirror) -> Vec<u8> {
    let is_access = |entry: &&CopiedEntry| matches!(entry, CopiedEntry::Acl(_) | CopiedEntry::Quota(..));
    CopiedEntries { entries: mirror.copied.iter().filter(is_access).cloned().collect() }.to_bytes().into()
}

fn described(
    image: &MetadataImage,
    mirror: &Mirror,
    partitions: &[PartitionStatus],
) -> DescribedMirror<'static> {
    let (status, switch) = (&mirror.status, mirror.status.phase.switch());
    let settings = status.definition.settings().into_iter().map(|(name, value)| DescribedMirrorSetting {
        name: name.into(),
        value: value.into(),
        ..Default::default()
    });
    let problems = mirror.all_problems(image).into_iter().map(|problem| DescribedMirrorProblem {
        kind: problem.kind.name().into(),
        is_failure: problem.kind.is_failure(),
        topic: problem.topic.into(),
        message: problem.message.into(),
        ..Default::default()
    });
    let topics = mirror.topics.iter().filter_map(|(id, link)| {
        let partition = |(index, partition)| {
            let id = TopicIdPartition::new(*id, PartitionId(index));
            described_partition(partition, PartitionStatus::find(partitions, id), status.phase)
        };
        let topic = image.topic_by_id(*id)?;
        Some(DescribedMirrorTopic {
            name: topic.name.to_string().into(),
            topic_id: *id,
            source_topic_id: link.source_topic_id,
            is_writable: !topic.is_read_only(),
            partitions: (0..).zip(&link.partitions).map(partition).collect(),
            ..Default::default()
        })
    });
    let mut topics: Vec<_> = topics.collect();
    topics.sort_by(|a, b| a.name.cmp(&b.name));
    DescribedMirror {
        name: mirror.name.clone().into(),
        state: status.phase.name().into(),
        switch: switch.map_or("", Switch::name).into(),
        keeps_source: status.keeps_source,
        generation: status.generation,
        producer_id_key: status.producer_id_key,
        source_cluster_id: status.source_cluster_id.clone().into(),
        settings: settings.collect(),
        cut_time_ms: mirror.usable_cut().map_or(-1, |cut| cut.time_ms),
        problems: problems.collect(),
        topics,
        ..Default::default()
    }
}

fn described_partition(
    partition: &MirrorPartition,
    status: Option<&PartitionStatus>,
    phase: Phase,
) -> DescribedMirrorPartition<'static> {
    let (fork, number) = (partition.fork(), |offset: Option<Offset>| offset.map_or(-1, |offset| offset.0));
    let source_end = match fork {
        Some(fork) if phase.switch() == Some(Switch::Promote) => Some(fork.offset),
        Some(fork) => fork.source_end,
        // Nothing is fetched, so the lag is unknown.
        None if phase == Phase::Paused || matches!(partition.state, PartitionState::Diverged(_)) => None,
        None => status.and_then(|status| status.source_end),
    };
    DescribedMirrorPartition {
        state: partition.state.name().into(),
        end_offset: number(status.map(|status| status.high_watermark)),
        source_end_offset: number(source_end),
        fork_offset: number(partition.fork_offset()),
        fork_log_start_offset: number(fork.and_then(|fork| fork.log_start)),
        aborted_transactions: fork.map_or(0, |fork| fork.aborted_transactions as i32),
        ..Default::default()
    }
}

impl From<&DescribedMirror<'_>> for PeerMirror {
    fn from(mirror: &DescribedMirror<'_>) -> Self {
        let known = |offset: i64| (offset >= 0).then_some(Offset(offset));
        let topics = mirror.topics.iter().map(|topic| PeerTopic {
            topic_id: topic.topic_id,
            source_topic_id: topic.source_topic_id,
            is_writable: topic.is_writable,
            fork_offsets: topic.partitions.iter().map(|it| known(it.fork_offset)).collect(),
            log_starts: topic.partitions.iter().map(|it| known(it.fork_log_start_offset)).collect(),
        });
        PeerMirror {
            state: mirror.state.to_string(),
            switch: mirror.switch.to_string(),
            keeps_source: mirror.keeps_source,
            copied: CopiedEntries::from_bytes(&mirror.copied).map_or(Vec::new(), |copied| copied.entries),
            generation: mirror.generation,
            producer_id_key: mirror.producer_id_key,
            source_cluster_id: mirror.source_cluster_id.to_string(),
            settings: mirror.settings.iter().map(|it| (it.name.to_string(), it.value.to_string())).collect(),
            topics: topics.collect(),
        }
    }
}
