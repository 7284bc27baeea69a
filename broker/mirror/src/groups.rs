//! The offsets of the source's consumer groups and share groups.

use std::collections::{BTreeMap, BTreeSet};

use coord::metadata::mirror::{CommittedOffset, GroupOffsets};
use coord::mirror::Selection;
use futures::future::try_join_all;
use kafka_client::{ClientError, CommittedOffsets, GroupListing};
use protocol::ErrorCode;
use storage::{Offset, PartitionId, TopicIdPartition};

use crate::topics::Topics;
use crate::transport::Client;

const GROUPS_PER_REQUEST: usize = 500;

type Fetched = BTreeMap<String, Result<CommittedOffsets, ClientError>>;

/// Omits the groups that the mirror may not describe, as a cut does, but fails if that leaves none.
pub(crate) async fn offsets(
    topics: &Topics,
    client: &Client,
    selection: &Selection,
) -> Result<Vec<GroupOffsets>, ClientError> {
    let mut groups = client.list_groups(&[], &[]).await?;
    groups.retain(|group| selection.includes_group(&group.id));
    let mut by_coordinator: BTreeMap<i32, Vec<&GroupListing>> = BTreeMap::new();
    for group in &groups {
        by_coordinator.entry(group.coordinator).or_default().push(group);
    }
    loop {
        let known = topics.known_ids();
        let requests = by_coordinator.iter().map(|(broker, groups)| fetch_on(client, *broker, groups));
        let (mut committed, mut denial) = (BTreeMap::new(), None);
        for (group, result) in try_join_all(requests).await?.into_iter().flatten() {
            match result {
                Ok(offsets) => drop(committed.insert(group, offsets)),
                Err(error) => match error.code() {
                    Some(ErrorCode::GROUP_ID_NOT_FOUND) => {}
                    Some(ErrorCode::GROUP_AUTHORIZATION_FAILED) => denial = Some(error),
                    _ => return Err(error),
                },
            }
        }
        if let Some(error) = denial.filter(|_| committed.is_empty()) {
            return Err(error);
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
        return Ok(groups.iter().filter_map(convert).collect());
    }
}

fn is_share_group(group: &GroupListing) -> bool {
    group.kind == "share"
}

async fn fetch_on(client: &Client, broker: i32, groups: &[&GroupListing]) -> Result<Fetched, ClientError> {
    let ids = |is_share: bool| -> Vec<&str> {
        groups.iter().filter(|group| is_share_group(group) == is_share).map(|group| &*group.id).collect()
    };
    let mut fetched = Fetched::new();
    for ids in ids(false).chunks(GROUPS_PER_REQUEST) {
        match client.committed_on(broker, ids).await {
            // Kafka 2.8 takes one group per request.
            Err(ClientError::Unsupported { .. }) => {
                for id in ids {
                    fetched.insert((*id).to_owned(), client.committed(id).await);
                }
            }
            batch => fetched.extend(batch?),
        }
    }
    for ids in ids(true).chunks(GROUPS_PER_REQUEST) {
        let batch = client.share_offsets_on(broker, ids).await?.into_iter();
        fetched.extend(batch.map(|(id, offsets)| (id, offsets.map(|offsets| offsets.to_committed()))));
    }
    Ok(fetched)
}
