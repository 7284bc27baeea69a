//! The requests with which a voter replaces its old directory id in the quorum. In a real broker, `server`
//! decodes them. The engine makes the decisions in both cases.

use std::rc::Rc;
use std::time::Duration;

use broker_engine::controller::{ControllerError, ControllerHost, voters};
use broker_engine::data::host::AppendHost;
use bytes::Bytes;
use coord::types::BrokerId;
use protocol::frame::{decode_request_header, encode_response};
use protocol::messages::describe_quorum::{PartitionData, ReplicaState, TopicData};
use protocol::messages::{
    AddRaftVoterRequest, AddRaftVoterResponse, DescribeQuorumResponse, RemoveRaftVoterRequest,
    RemoveRaftVoterResponse,
};
use protocol::wire::Few;
use protocol::{ApiKey, ErrorCode, Message};

use super::host::Shard;

const TIMEOUT: Duration = Duration::from_secs(1);

/// Handles DescribeQuorum, AddRaftVoter and RemoveRaftVoter. Returns `None` for any other request.
pub(super) async fn handle(shard: Rc<Shard>, frame: Bytes) -> Option<Few<Bytes>> {
    let (header, mut body) = decode_request_header(&frame).ok()?;
    let version = header.request_api_version;
    let code = |outcome: Result<(), ControllerError>| {
        outcome.err().map_or(ErrorCode::NONE, |error| error.code()).code()
    };
    match ApiKey::from_i16(header.request_api_key)? {
        ApiKey::DescribeQuorum => encode_response(0, &describe(&shard)?, version),
        ApiKey::AddRaftVoter => {
            let request = AddRaftVoterRequest::decode(&mut body, version).ok()?;
            let added = voters::add(
                &shard,
                BrokerId(request.voter_id),
                request.voter_directory_id,
                TIMEOUT,
                voters::Ack::Committed,
            );
            encode_response(
                0,
                &AddRaftVoterResponse { error_code: code(added.await), ..Default::default() },
                version,
            )
        }
        ApiKey::RemoveRaftVoter => {
            let request = RemoveRaftVoterRequest::decode(&mut body, version).ok()?;
            let removed =
                voters::remove(&shard, BrokerId(request.voter_id), request.voter_directory_id, TIMEOUT);
            encode_response(
                0,
                &RemoveRaftVoterResponse { error_code: code(removed.await), ..Default::default() },
                version,
            )
        }
        _ => return None,
    }
    .ok()
}

fn describe(shard: &Shard) -> Option<DescribeQuorumResponse<'static>> {
    let (status, image) = (shard.metadata().quorum()?.status(), shard.image());
    let voters = status.members.iter().filter(|member| member.is_voter).map(|member| ReplicaState {
        replica_id: member.id.0,
        replica_directory_id: image.node(member.id).map(|node| node.directory).unwrap_or_default(),
        last_fetch_timestamp: if member.is_responding() { 0 } else { -1 },
        ..Default::default()
    });
    let partitions = vec![PartitionData { current_voters: voters.collect(), ..Default::default() }];
    let topics = vec![TopicData { partitions, ..Default::default() }];
    Some(DescribeQuorumResponse { topics, ..Default::default() })
}
