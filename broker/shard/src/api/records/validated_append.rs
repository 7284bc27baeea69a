//! Starts the appends of a produce request on their shard, after schema validation if their topic enables it.
//!
//! A batch whose schema ids were accepted recently is appended immediately, unless its topic also validates
//! payloads. Any other batch waits for the registry, and its producer's later batches for that partition
//! queue behind it.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use broker_engine::data::append::{self, AppendOptions, AppendResult, PartitionAppend};
use broker_engine::rejections::AppendFailure;
use broker_engine::transactions::append::{self as transactional, TransactionalClient};
use broker_runtime::clock::monotonic_ms;
use coord::config::SchemaValidation;
use futures::FutureExt;
use futures::future::{Either, LocalBoxFuture, join_all};
use protocol::ErrorCode;
use protocol::records::{BatchView, NO_PRODUCER_ID, SchemaIds};
use protocol::wire::Few;
use tokio::sync::oneshot::{self, error::TryRecvError};

use crate::shard::Shard;
use crate::shard::http::{BatchCheck, RegistryJob};

/// How long an accepted schema id is cached, and thus how long a topic still accepts a deleted version.
const ACCEPTED_TTL_MS: i64 = 10_000;

type Results = Few<AppendResult>;
type RegistryCheck = LocalBoxFuture<'static, Result<(), AppendFailure>>;

/// Validates and appends the batches. The order of a producer's batches for a partition is fixed before this
/// returns.
pub(crate) fn append_all(
    shard: &Rc<Shard>,
    mut appends: Few<PartitionAppend>,
    options: AppendOptions,
    client: Option<&TransactionalClient>,
) -> impl Future<Output = Results> + use<> {
    let mut checks = BTreeMap::new();
    for (index, append) in appends.iter_mut().enumerate() {
        if let Some(check) = validate(shard, append, options) {
            checks.insert(index, check);
        }
    }
    if checks.is_empty() && shard.schemas.waiting.borrow().is_empty() {
        return start_appends(shard, appends, options, client);
    }
    let pending = appends.into_iter().enumerate();
    let pending: Vec<_> = pending
        .map(|(index, append)| append_one(shard, append, checks.remove(&index), options, client))
        .collect();
    Either::Left(join_all(pending).map(|results| results.into_iter().flatten().collect()).boxed_local())
}

fn start_appends(
    shard: &Rc<Shard>,
    appends: Few<PartitionAppend>,
    options: AppendOptions,
    client: Option<&TransactionalClient>,
) -> Either<LocalBoxFuture<'static, Results>, impl Future<Output = Results> + use<>> {
    match client {
        Some(client) => {
            Either::Left(transactional::append_all(shard, client, appends, options).boxed_local())
        }
        None => Either::Right(append::append_all(shard, appends, options)),
    }
}

/// Appends after `check`, and after the earlier batches of the same producer and partition.
fn append_one(
    shard: &Rc<Shard>,
    mut append: PartitionAppend,
    check: Option<RegistryCheck>,
    options: AppendOptions,
    client: Option<&TransactionalClient>,
) -> impl Future<Output = Results> + use<> {
    let key =
        (append.id, BatchView::parse(&append.records).map_or(NO_PRODUCER_ID, |batch| batch.producer_id()));
    if check.is_none() && !shard.schemas.waiting.borrow().contains_key(&key) {
        return start_appends(shard, Few::one(append), options, client);
    }
    let ((order_guard, next), (sender, receiver)) = (oneshot::channel(), oneshot::channel());
    let previous = shard.schemas.waiting.borrow_mut().insert(key, next);
    let (shard, client) = (Rc::clone(shard), client.cloned());
    // Runs in a separate task, because a producer with acks=0 may disconnect during the check.
    broker_runtime::spawn(async move {
        if let Some(check) = check
            && let Err(failure) = check.await
        {
            append.validation = Some(Box::new(Err(failure)));
        }
        if let Some(previous) = previous {
            drop(previous.await);
        }
        drop(sender.send(start_appends(&shard, Few::one(append), options, client.as_ref())));
        drop(order_guard);
        let mut waiting = shard.schemas.waiting.borrow_mut();
        if waiting.get_mut(&key).is_some_and(|last| last.try_recv() == Err(TryRecvError::Closed)) {
            waiting.remove(&key);
        }
    });
    Either::Left(async move { receiver.await.expect("the task runs to completion").await }.boxed_local())
}

/// Stores the result of local validation in `append.validation`. Returns the pending registry check, if one
/// is needed.
fn validate(
    shard: &Rc<Shard>,
    append: &mut PartitionAppend,
    options: AppendOptions,
) -> Option<RegistryCheck> {
    let image = shard.image();
    let topic = image.topic_by_id(append.id.topic_id)?;
    let validation = SchemaValidation::from_configs(&topic.configs)?;
    let mut ids = SchemaIds::new(validation.strategies.map(|strategy| strategy.is_some()));
    let verdict = append::prevalidate(&**shard, append, options, &mut ids);
    let (topic_id, now_ms, accepted) = (append.id.topic_id, monotonic_ms(), shard.schemas.accepted.borrow());
    let is_accepted =
        |id: &_| accepted.get(&(topic_id, validation, *id)).is_some_and(|until_ms| now_ms < *until_ms);
    if append.validation.insert(Box::new(verdict)).is_err()
        || ids.all().is_some_and(|all| all.iter().all(is_accepted))
    {
        return None;
    }
    let check = BatchCheck { topic: Arc::clone(&topic.name), validation, records: append.records.clone() };
    let (response, shard) = (shard.http.submit(|result| RegistryJob::Check(check, result)), Rc::clone(shard));
    Some(Box::pin(async move {
        response.await.map_err(|_| AppendFailure::new(ErrorCode::NOT_ENOUGH_REPLICAS))??;
        for id in ids.all().filter(|_| !validation.checks_payload).unwrap_or_default() {
            *shard.schemas.accepted.borrow_mut().get_or_default(&(topic_id, validation, *id)) =
                now_ms + ACCEPTED_TTL_MS;
        }
        Ok(())
    }))
}
