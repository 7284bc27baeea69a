//! One member of a run's consumer group.
//!
//! The group uses the classic protocol and has a fixed size: all members join before the run starts. During
//! the run, commits keep the sessions alive, so no heartbeats are sent.

use std::collections::BTreeMap;

use broker_runtime::sleep;
use kafka_client::{ClassicMember, ClientError, CoordinatorType, RETRY_BACKOFF, Subscription};
use protocol::error::ErrorCode;

use crate::client::{Brokers, Client, Connection};

/// A group member with its own connection to the coordinator.
pub(crate) struct Member {
    client: Client,
    membership: ClassicMember,
    /// The connection for commits; `None` until it is needed, and after it failed.
    coordinator: Option<Connection>,
}

impl Member {
    /// Joins the group, and waits until it is stable with `members` members.
    pub(crate) async fn join(
        brokers: &Brokers,
        group: &str,
        subscription: Subscription,
        members: usize,
    ) -> Result<Member, ClientError> {
        let (client, mut membership) = (brokers.client(), ClassicMember::new(group, subscription));
        membership.join(&client).await?;
        loop {
            match membership.heartbeat(&client).await {
                Err(error) if ClassicMember::must_rejoin(&error) => {
                    membership.join(&client).await?;
                    continue;
                }
                result => result?,
            }
            let description = client.find_group(group).await?;
            if description.is_some_and(|group| group.state == "Stable" && group.members.len() == members) {
                return Ok(Member { client, membership, coordinator: None });
            }
            sleep(RETRY_BACKOFF).await;
        }
    }

    /// Joins again after a commit was rejected because of a rebalance.
    pub(crate) async fn rejoin(&mut self) -> Result<(), ClientError> {
        self.coordinator = None;
        self.membership.join(&self.client).await
    }

    /// Connects to the coordinator unless already connected. Call it before a commit that is timed.
    pub(crate) async fn connect(&mut self) -> Result<(), ClientError> {
        ensure_connected(&mut self.coordinator, &self.client, self.membership.group()).await.map(drop)
    }

    /// The partitions assigned to this member.
    pub(crate) fn assigned(&self) -> &[i32] {
        self.membership.assigned()
    }

    /// The committed offsets of the assigned partitions that have one.
    pub(crate) async fn committed(&self) -> Result<BTreeMap<i32, i64>, ClientError> {
        let group_offsets = self.client.committed(self.membership.group()).await?;
        let topic_offsets =
            group_offsets.into_iter().filter(|(partition, _)| partition.topic == self.membership.topic());
        let offsets: BTreeMap<i32, i64> =
            topic_offsets.map(|(partition, committed)| (partition.partition, committed.offset)).collect();
        Ok(self.assigned().iter().filter_map(|index| Some((*index, *offsets.get(index)?))).collect())
    }

    /// Commits offsets by partition index, without retrying.
    pub(crate) async fn commit(&mut self, offsets: &[(i32, i64)]) -> Result<(), ClientError> {
        let coordinator =
            ensure_connected(&mut self.coordinator, &self.client, self.membership.group()).await?;
        let result = self.membership.commit(coordinator, offsets).await;
        if result.as_ref().is_err_and(|error| matches!(error.code(), None | Some(ErrorCode::NOT_COORDINATOR)))
        {
            self.coordinator = None;
        }
        result
    }

    /// Leaves the group if connected. A failure does not affect the results, so it is ignored.
    pub(crate) async fn leave(self) {
        if let Some(mut coordinator) = self.coordinator {
            let _ = self.membership.leave(&mut coordinator).await;
        }
    }
}

/// Does not wait for a missing coordinator, which would delay the end of the run.
async fn ensure_connected<'a>(
    coordinator: &'a mut Option<Connection>,
    client: &Client,
    group: &str,
) -> Result<&'a mut Connection, ClientError> {
    Ok(match coordinator {
        Some(connection) => connection,
        none => none.insert(client.try_dedicated_connection(CoordinatorType::Group, group).await?),
    })
}
