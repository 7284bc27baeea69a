//! Aborting a transaction in one partition, without its coordinator.
//!
//! Doing this to a live transaction breaks atomicity, because its producer can still commit in the other
//! partitions. Unless forced, the abort therefore requires proof that no coordinator has the transaction.

use protocol::acl::{PatternType, ResourceType};
use protocol::client::text::printable;
use protocol::error::ErrorCode;
use protocol::messages::write_txn_markers::{WritableTxnMarker, WritableTxnMarkerTopic};
use protocol::messages::{DescribeTransactionsRequest, WriteTxnMarkersRequest};
use uuid::Uuid;

use crate::{
    AclFilter, Client, ClientError, OpenTransaction, PartitionsByBroker, TopicPartition, Transport, check,
};

/// Why aborting a transaction is unsafe.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AbortRisk {
    /// A coordinator has the transaction.
    #[error("is live: it belongs to transactional id '{}', whose coordinator aborts it when it times out", printable(.0))]
    Live(String),
    /// ACLs may hide the transaction from this principal.
    #[error("may be live: checking requires DESCRIBE on all transactional ids and the cluster")]
    Unverified,
}

/// Why a transaction was not aborted.
#[derive(Debug, thiserror::Error)]
pub enum AbortError {
    /// No open transaction starts at the given offset.
    #[error("no open transaction in {partition} starts at offset {start_offset}: {}", start_offsets_text(.open))]
    NotOpen {
        partition: TopicPartition,
        /// The requested offset.
        start_offset: i64,
        /// The start offsets of the partition's open transactions.
        open: Vec<i64>,
    },
    /// The transaction ended after the plan was made.
    #[error("the transaction at offset {} of {} has already ended", .0.start_offset, .0.partition)]
    Ended(OpenTransaction),
    /// The transaction is or may be live.
    #[error("the transaction at offset {} of {} {}", .0.start_offset, .0.partition, .1)]
    Unsafe(OpenTransaction, AbortRisk),
    /// The coordinators could not be consulted.
    #[error(transparent)]
    Coordinators(ClientError),
    /// A request to the partition's leader failed.
    #[error(transparent)]
    Client(#[from] ClientError),
}

fn start_offsets_text(offsets: &[i64]) -> String {
    let offsets: Vec<String> = offsets.iter().map(i64::to_string).collect();
    match offsets.is_empty() {
        true => "the partition has none".to_owned(),
        false => format!("open transactions start at {}", offsets.join(", ")),
    }
}

/// An open transaction that has been checked against the coordinators, unless the abort is forced and they
/// were unavailable. Only [`Client::plan_abort`] creates one.
#[derive(Debug, Clone)]
pub struct AbortPlan {
    leader: i32,
    transaction: OpenTransaction,
    live_id: Option<String>,
    risk: Option<AbortRisk>,
}

impl AbortPlan {
    pub fn transaction(&self) -> &OpenTransaction {
        &self.transaction
    }

    /// The transactional id, if a coordinator has the transaction.
    pub fn live_transactional_id(&self) -> Option<&str> {
        self.live_id.as_deref()
    }

    /// Fails with [`AbortError::Unsafe`] if [`Client::abort_transaction`] would reject this plan.
    pub fn check(&self) -> Result<(), AbortError> {
        self.risk.clone().map_or(Ok(()), |risk| Err(AbortError::Unsafe(self.transaction.clone(), risk)))
    }
}

impl<T: Transport> Client<T> {
    /// Finds the open transaction that starts at `start_offset` and checks whether it hangs. Changes nothing.
    ///
    /// With `force`, the plan is executable even if the transaction is live or the coordinators are
    /// unavailable.
    pub async fn plan_abort(
        &self,
        leader: i32,
        partition: &TopicPartition,
        start_offset: i64,
        force: bool,
    ) -> Result<AbortPlan, AbortError> {
        let open = self.open_transactions_in(leader, partition).await?;
        let Some(transaction) = open.iter().find(|open| open.start_offset == start_offset).cloned() else {
            let open = open.iter().map(|open| open.start_offset).collect();
            return Err(AbortError::NotOpen { partition: partition.clone(), start_offset, open });
        };
        let live_id = match self.transactional_ids(std::slice::from_ref(&transaction)).await {
            Ok(mut ids) => ids.pop().flatten(),
            Err(_) if force => None,
            Err(error) => return Err(AbortError::Coordinators(error)),
        };
        let risk = match &live_id {
            _ if force => None,
            Some(id) => Some(AbortRisk::Live(id.clone())),
            None => {
                let sees_all =
                    self.may_describe_all_transactions().await.map_err(AbortError::Coordinators)?;
                (!sees_all).then_some(AbortRisk::Unverified)
            }
        };
        Ok(AbortPlan { leader, transaction, live_id, risk })
    }

    /// Writes an abort marker, unless the plan is unsafe or the transaction has ended.
    pub async fn abort_transaction(&self, plan: &AbortPlan) -> Result<(), AbortError> {
        plan.check()?;
        let OpenTransaction { partition, start_offset, .. } = &plan.transaction;
        // A transaction that ended before the coordinators were consulted appears to hang, and the marker
        // would abort the producer's next transaction.
        let open = self.open_transactions_in(plan.leader, partition).await?;
        if open.iter().all(|open| open.start_offset != *start_offset) {
            return Err(AbortError::Ended(plan.transaction.clone()));
        }
        let topic = WritableTxnMarkerTopic {
            name: partition.topic.as_str().into(),
            partition_indexes: vec![partition.partition],
            ..Default::default()
        };
        let marker = WritableTxnMarker {
            producer_id: plan.transaction.producer_id,
            producer_epoch: plan.transaction.producer_epoch,
            transaction_result: false,
            topics: vec![topic],
            // Epoch 0 fences no coordinator.
            coordinator_epoch: plan.transaction.coordinator_epoch.max(0),
            ..Default::default()
        };
        let mut connection = self.broker(plan.leader).await?;
        let response =
            connection.call(&WriteTxnMarkersRequest { markers: vec![marker], ..Default::default() }).await?;
        for result in
            response.markers.iter().flat_map(|marker| &marker.topics).flat_map(|topic| &topic.partitions)
        {
            check(|| format!("aborting a transaction in {partition}"), result.error_code, None)?;
        }
        Ok(())
    }

    async fn open_transactions_in(
        &self,
        leader: i32,
        partition: &TopicPartition,
    ) -> Result<Vec<OpenTransaction>, ClientError> {
        let mut leaders = PartitionsByBroker::default();
        leaders.add(leader, &partition.topic, partition.partition);
        self.open_transactions(&leaders).await.complete()
    }

    /// Whether ACLs let this principal describe every transactional id. If not, lists of transactions may be
    /// incomplete.
    async fn may_describe_all_transactions(&self) -> Result<bool, ClientError> {
        let filter = AclFilter { resource_type: Some(ResourceType::TransactionalId), ..Default::default() };
        let acls = match self.acls(&filter).await {
            Err(error) if error.code() == Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => return Ok(false),
            Err(error) if error.code() == Some(ErrorCode::SECURITY_DISABLED) => Vec::new(),
            acls => acls?,
        };
        // One id for each resource pattern, and one that only wildcards match.
        let unique = Uuid::new_v4().to_string();
        let samples = acls.into_iter().map(|acl| match acl.pattern_type {
            PatternType::Prefixed => acl.resource_name + &unique,
            _ => acl.resource_name,
        });
        let transactional_ids = samples.chain([unique.clone()]).map(Into::into).collect();
        // Brokers authorize before they check whether they are the coordinator.
        let mut connection = self.any().await?;
        let response =
            connection.call(&DescribeTransactionsRequest { transactional_ids, ..Default::default() }).await?;
        let denied = ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED.code();
        Ok(response.transaction_states.iter().all(|state| state.error_code != denied))
    }
}
