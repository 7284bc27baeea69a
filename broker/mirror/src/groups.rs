//! The offsets of the source's consumer groups and share groups.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use broker_engine::mirror::source::{SourceGroups, TooManyOffsets};
use coord::metadata::mirror::{CommittedOffset, GroupOffsets};
use coord::mirror::Selection;
use futures::future::try_join_all;
use kafka_client::{ClientError, CommittedOffsets, GroupListing, check};
use protocol::ErrorCode;
use storage::{Offset, PartitionId, TopicIdPartition};

use crate::topics::Topics;
use crate::transport::Client;

/// Requests grow from the first size to the second while their responses are small.
const GROUPS_PER_REQUEST: (usize, usize) = (8, 512);

type Fetched = BTreeMap<String, Result<CommittedOffsets, ClientError>>;

/// The size of the offsets that one listing has fetched, and its limit.
struct Allowance {
    used_bytes: Cell<usize>,
    max_bytes: usize,
}

impl Allowance {
    /// Adds a response, and returns its size.
    fn spend(&self, response: &Fetched) -> Result<usize, ClientError> {
        let offsets = response.values().flatten().flatten();
        let bytes: usize =
            offsets.map(|(_, offset)| size_of::<CommittedOffset>() + offset.metadata.len()).sum();
        self.used_bytes.set(self.used_bytes.get() + bytes);
        if let Err(error) = TooManyOffsets::check(self.used_bytes.get(), self.max_bytes) {
            let (code, message) = (ErrorCode::OFFSET_METADATA_TOO_LARGE, error.to_string());
            check(|| "fetching group offsets".to_owned(), code.0, Some(&message))?;
        }
        Ok(bytes)
    }
}

pub(crate) async fn offsets(
    topics: &Topics,
    client: &Client,
    selection: &Selection,
    max_bytes: usize,
) -> Result<SourceGroups, ClientError> {
    let mut groups = client.list_groups(&[], &[]).await?;
    groups.retain(|group| selection.includes_group(&group.id));
    let mut by_coordinator: BTreeMap<i32, Vec<&GroupListing>> = BTreeMap::new();
    for group in &groups {
        by_coordinator.entry(group.coordinator).or_default().push(group);
    }
    loop {
        let (known, allowance) = (topics.known_ids(), Allowance { used_bytes: Cell::new(0), max_bytes });
        let requests =
            by_coordinator.iter().map(|(broker, groups)| fetch_on(client, *broker, groups, &allowance));
        let (mut committed, mut denied) = (BTreeMap::new(), Vec::new());
        for (group, result) in try_join_all(requests).await?.into_iter().flatten() {
            match result {
                Ok(offsets) => drop(committed.insert(group, offsets)),
                Err(error) => match error.code() {
                    Some(ErrorCode::GROUP_ID_NOT_FOUND) => {}
                    Some(ErrorCode::GROUP_AUTHORIZATION_FAILED) => denied.push(group),
                    _ => return Err(error),
                },
            }
        }
        let names: BTreeSet<&String> = committed.values().flatten().map(|(it, _)| &it.topic).collect();
        let cluster =
            topics.load(&mut *client.any().await?, Some(names.into_iter().cloned().collect())).await?;
        // A topic that is new to this client may have replaced the one that the offsets belong to.
        if cluster.topics.iter().any(|topic| !known.contains(&topic.id)) {
            continue;
        }
        let ids: BTreeMap<_, _> = cluster.topics.iter().map(|topic| (&topic.name, topic.id)).collect();
        let convert = |group: &GroupListing| {
            let offsets = committed.remove(&group.id)?.into_iter().filter_map(|(partition, committed)| {
                let id = TopicIdPartition::new(*ids.get(&partition.topic)?, PartitionId(partition.partition));
                Some(CommittedOffset { id, offset: Offset(committed.offset), metadata: committed.metadata })
            });
            Some(GroupOffsets {
                group: group.id.clone(),
                is_share_group: is_share_group(group),
                has_members: !matches!(&*group.state, "Empty" | "Dead"),
                offsets: offsets.collect(),
            })
        };
        return Ok(SourceGroups { offsets: groups.iter().filter_map(convert).collect(), denied });
    }
}

fn is_share_group(group: &GroupListing) -> bool {
    group.kind == "share"
}

async fn fetch_on(
    client: &Client,
    broker: i32,
    groups: &[&GroupListing],
    allowance: &Allowance,
) -> Result<Fetched, ClientError> {
    let mut fetched = Fetched::new();
    for is_share in [false, true] {
        let ids = groups.iter().filter(|group| is_share_group(group) == is_share).map(|group| &*group.id);
        let (mut ids, mut count) = (ids.peekable(), GROUPS_PER_REQUEST.0);
        while ids.peek().is_some() {
            let ids: Vec<&str> = ids.by_ref().take(count).collect();
            let response = fetch(client, broker, &ids, is_share).await?;
            if allowance.spend(&response)? < allowance.max_bytes / 16 {
                count = GROUPS_PER_REQUEST.1.min(count * 8);
            }
            fetched.extend(response);
        }
    }
    Ok(fetched)
}

async fn fetch(client: &Client, broker: i32, ids: &[&str], is_share: bool) -> Result<Fetched, ClientError> {
    if is_share {
        let batch = client.share_offsets_on(broker, ids).await?.into_iter();
        return Ok(batch.map(|(id, offsets)| (id, offsets.map(|offsets| offsets.to_committed()))).collect());
    }
    match client.committed_on(broker, ids).await {
        // Kafka 2.8 takes one group per request.
        Err(ClientError::Unsupported { .. }) => {
            let mut fetched = Fetched::new();
            for id in ids {
                fetched.insert((*id).to_owned(), client.committed(id).await);
            }
            Ok(fetched)
        }
        batch => batch,
    }
}
