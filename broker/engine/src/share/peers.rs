//! A share partition's requests to other shards and nodes. They use the links of
//! [transactions](crate::transactions::peers).

use std::borrow::Cow;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use coord::group::share::state::{ShareState, StateRequest};
use coord::group::{GroupCoordinator, GroupReply};
use coord::types::BrokerId;
use protocol::frame::decode_request_header;
use protocol::messages::share_log::ShareStateValue;
use protocol::messages::{
    AppendDeadLettersRequest, AppendDeadLettersResponse, ResumeDeadLettersRequest, ResumeDeadLettersResponse,
    ShareStateRequest, ShareStateResponse,
};
use protocol::wire::Few;
use protocol::{ApiKey, Decoder, Encoder, ErrorCode, Message};
use storage::{PartitionId, TopicIdPartition};
use tokio::sync::oneshot;

use super::{ShareHost, table};
use crate::coordinators::location::locate_coordinator;
use crate::coordinators::operations;
use crate::data::append::{AppendOptions, PartitionAppend, append_all};
use crate::data::partitions::{self, LeaderPartition, TopicNameOrId};
use crate::transactions::peers::{self, respond};

/// The request timeout. A retry looks up the leader in the metadata again.
const TIMEOUT: Duration = Duration::from_secs(6);

pub(crate) fn leader_of(host: &impl ShareHost, id: TopicIdPartition) -> Option<BrokerId> {
    Some(host.image().partition(id)?.leader).filter(|leader| leader.is_some())
}

/// Runs a request to another node in a task of its own, so that a timeout does not interrupt a frame on the
/// link. Returns `None` if it fails or exceeds `TIMEOUT`.
pub(crate) async fn run_detached<R: 'static>(
    host: &impl ShareHost,
    request: impl Future<Output = Option<R>> + 'static,
) -> Option<R> {
    let (sender, receiver) = oneshot::channel();
    host.spawn(Box::pin(async move { drop(sender.send(request.await)) }));
    host.timeout(TIMEOUT, receiver).await?.ok()?
}

/// Loads or writes a share partition's state. On success, the state is durable.
pub(super) async fn send_to_coordinator<H: ShareHost>(
    host: &Rc<H>,
    group: &Arc<str>,
    id: TopicIdPartition,
    request: StateRequest,
) -> Result<ShareState, ErrorCode> {
    let topic = host.groups().coordinators.topic().ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
    let location = locate_coordinator::<_, GroupCoordinator>(&**host, group)?;
    let node = leader_of(&**host, TopicIdPartition::new(topic.id, PartitionId(location.partition)))
        .ok_or(ErrorCode::COORDINATOR_NOT_AVAILABLE)?;
    if node == host.broker_id() {
        return submit_local(host, Arc::clone(group), id, request).await;
    }
    let (state, checked_epoch, epoch_end) = match &request {
        StateRequest::Load { initial, checked_epoch, epoch_end } => {
            (encode(initial), *checked_epoch, *epoch_end)
        }
        StateRequest::Write(changes) => (encode(changes), -1, -1),
    };
    let (group_id, shard) = (group.to_string().into(), Rc::clone(host));
    let request = ShareStateRequest {
        group_id,
        topic_id: id.topic_id,
        partition: id.partition.0,
        state,
        checked_epoch,
        epoch_end,
        ..Default::default()
    };
    let parse = |response: ShareStateResponse<'_>| match ErrorCode(response.error_code) {
        ErrorCode::NONE => decode(&response.state).ok_or(ErrorCode::COORDINATOR_NOT_AVAILABLE),
        code => Err(code),
    };
    let pending = run_detached(
        &**host,
        Box::pin(async move { peers::send_request(&shard, node, &request, 0, parse).await.ok() }),
    );
    pending.await.ok_or(ErrorCode::COORDINATOR_NOT_AVAILABLE)?
}

async fn submit_local<H: ShareHost>(
    host: &Rc<H>,
    group: Arc<str>,
    id: TopicIdPartition,
    request: StateRequest,
) -> Result<ShareState, ErrorCode> {
    let location = locate_coordinator::<_, GroupCoordinator>(&**host, &group)?;
    let decision = move |coordinator: &mut GroupCoordinator, now, token| {
        coordinator.share_state((&group, id), request, now, token)
    };
    match host
        .call(location.owner, move |host| operations::submit(host, location.partition, None, decision))
        .await?
    {
        GroupReply::ShareState(reply) => reply,
        other => unreachable!("{other:?} is not a reply to a state request"),
    }
}

/// Appends a batch with `acks=all`.
pub async fn append<H: ShareHost>(host: &Rc<H>, id: TopicIdPartition, batch: Bytes) -> Result<(), ErrorCode> {
    let (node, shard) = (leader_of(&**host, id).ok_or(ErrorCode::LEADER_NOT_AVAILABLE)?, Rc::clone(host));
    if node == host.broker_id() {
        return append_local(host, id, batch).await;
    }
    let pending = run_detached(&**host, async move {
        let request = AppendDeadLettersRequest {
            topic_id: id.topic_id,
            partition: id.partition.0,
            batch: batch[..].into(),
            ..Default::default()
        };
        peers::send_request(&shard, node, &request, 0, |response: AppendDeadLettersResponse<'_>| {
            ErrorCode(response.error_code)
        })
        .await
        .ok()
    });
    match pending.await.unwrap_or(ErrorCode::NETWORK_EXCEPTION) {
        ErrorCode::NONE => Ok(()),
        code => Err(code),
    }
}

async fn append_local<H: ShareHost>(
    host: &Rc<H>,
    id: TopicIdPartition,
    records: Bytes,
) -> Result<(), ErrorCode> {
    let partition = led_partition(host, id)?;
    let options = AppendOptions::replicated(TIMEOUT);
    let append =
        Few::one(PartitionAppend { id, leader_epoch: partition.leader_epoch, records, validation: None });
    let results = host.call(partition.owner, move |host| append_all(host, append, options)).await;
    results.into_iter().try_for_each(|result| result.map(drop).map_err(|failure| failure.code))
}

/// Asks a partition's leader to load a share partition. An earlier release ignores the request.
pub(super) async fn resume<H: ShareHost>(
    host: &Rc<H>,
    group: Arc<str>,
    id: TopicIdPartition,
) -> Result<(), ErrorCode> {
    let (node, shard) = (leader_of(&**host, id).ok_or(ErrorCode::LEADER_NOT_AVAILABLE)?, Rc::clone(host));
    if node == host.broker_id() {
        return resume_local(host, group, id).await;
    }
    let pending = run_detached(&**host, async move {
        let request = ResumeDeadLettersRequest {
            group_id: (*group).into(),
            topic_id: id.topic_id,
            partition: id.partition.0,
            ..Default::default()
        };
        let parse = |response: ResumeDeadLettersResponse<'_>| ErrorCode(response.error_code);
        peers::send_request(&shard, node, &request, 0, parse).await.ok()
    });
    match pending.await.unwrap_or(ErrorCode::NETWORK_EXCEPTION) {
        ErrorCode::NONE => Ok(()),
        code => Err(code),
    }
}

async fn resume_local<H: ShareHost>(
    host: &Rc<H>,
    group: Arc<str>,
    id: TopicIdPartition,
) -> Result<(), ErrorCode> {
    let partition = led_partition(host, id)?;
    host.call(partition.owner, move |host| std::future::ready(table::resume(host, &group, partition))).await
}

fn led_partition(host: &Rc<impl ShareHost>, id: TopicIdPartition) -> Result<LeaderPartition, ErrorCode> {
    let image = host.image();
    let topic = partitions::find_topic(&image, TopicNameOrId::Id(id.topic_id))?;
    partitions::find_leader_partition(host, topic, id.partition.0)
}

/// Handles another node's request for share groups or transactions.
pub async fn handle<H: ShareHost>(host: Rc<H>, frame: Bytes) -> Vec<Bytes> {
    let Ok((header, mut body)) = decode_request_header(&frame) else { return Vec::new() };
    let version = header.request_api_version;
    match ApiKey::from_i16(header.request_api_key) {
        Some(ApiKey::ShareState) => {
            let Ok(ShareStateRequest {
                group_id, topic_id, partition, state, checked_epoch, epoch_end, ..
            }) = Message::decode(&mut body, version)
            else {
                return Vec::new();
            };
            let request = match decode(&state) {
                None => return Vec::new(),
                Some(initial) if initial.token == 0 => {
                    StateRequest::Load { initial, checked_epoch, epoch_end }
                }
                Some(changes) => StateRequest::Write(changes),
            };
            let response = match submit_local(
                &host,
                group_id.into(),
                TopicIdPartition::new(topic_id, PartitionId(partition)),
                request,
            )
            .await
            {
                Ok(state) => ShareStateResponse { state: encode(&state), ..Default::default() },
                Err(code) => ShareStateResponse { error_code: code.0, ..Default::default() },
            };
            respond(&response, version)
        }
        Some(ApiKey::AppendDeadLetters) => {
            let Ok(request) = AppendDeadLettersRequest::decode(&mut body, version) else { return Vec::new() };
            let id = TopicIdPartition::new(request.topic_id, PartitionId(request.partition));
            let error_code = append_local(&host, id, frame.slice_ref(&request.batch))
                .await
                .err()
                .map_or(0, ErrorCode::code);
            respond(&AppendDeadLettersResponse { error_code, ..Default::default() }, version)
        }
        Some(ApiKey::ResumeDeadLetters) => {
            let Ok(request) = ResumeDeadLettersRequest::decode(&mut body, version) else { return Vec::new() };
            let id = TopicIdPartition::new(request.topic_id, PartitionId(request.partition));
            let error_code =
                resume_local(&host, request.group_id.into(), id).await.err().map_or(0, ErrorCode::code);
            respond(&ResumeDeadLettersResponse { error_code, ..Default::default() }, version)
        }
        _ => peers::handle(host, frame.clone()).await,
    }
}

fn encode(state: &ShareState) -> Cow<'static, [u8]> {
    let mut encoder = Encoder::new();
    state.to_value().encode(&mut encoder, 0).expect("the state contains only integers");
    Vec::from(encoder.finish_contiguous()).into()
}

fn decode(bytes: &[u8]) -> Option<ShareState> {
    Some(ShareState::from_value(&ShareStateValue::decode(&mut Decoder::new(bytes), 0).ok()?))
}
