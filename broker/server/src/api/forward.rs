//! Forwarding of requests that change the cluster or need the active controller's state. Any broker accepts
//! them, and relays the controller's response once all its own shards have applied the change.
//!
//! A request is authorized twice: here, before it is forwarded, and on the controller, whose ACLs are never
//! stale. Anything that this node denies is not forwarded, because a controller of an older release may have
//! no authorizer.

use broker_engine::controller::control::{CONTROLLER_TIMEOUT, forward_request};
use broker_engine::links::rpc::{client_request_frame, decode_response_frame};
use coord::config::ConfigResourceType;
use coord::security::acl::CLUSTER_NAME;
use coord::security::{Operation, ResourceType};
use protocol::messages::{self, IncrementalAlterConfigsRequest};
use protocol::{ApiKey, Message, Request};
use storage::data_dir::FormatVersion;

use super::call::{ApiSpec, Call, FatalRequestError, HandledBy};
use super::config::{alter_configs, incremental_alter_configs};
use super::security::tokens;
use super::topics::{create_partitions, create_topics, delete_topics};
use crate::net::DispatchOutcome;

const LOGGER: &str = "broker::api::forward";

/// Whether the active controller handles this request.
pub(crate) fn is_for_controller(api: &ApiSpec, call: &Call) -> bool {
    // Each broker manages its own log levels.
    api.handled_by == HandledBy::ActiveController
        && !(api.key == ApiKey::IncrementalAlterConfigs && targets_only_loggers(call))
}

fn targets_only_loggers(call: &Call) -> bool {
    call.decode::<IncrementalAlterConfigsRequest<'_>>().is_ok_and(|request| {
        let loggers = ConfigResourceType::BrokerLogger.wire();
        !request.resources.is_empty()
            && request.resources.iter().all(|resource| resource.resource_type == loggers)
    })
}

/// Forwards the request to the active controller. If the request is denied as a whole or requires a finalized
/// upgrade, or if no controller is reachable, the local handler builds the error response.
pub(crate) async fn handle(call: Call) -> DispatchOutcome {
    match authorize_and_forward(&call).await {
        Ok(Some(outcome)) => outcome,
        Ok(None) => (call.spec.handler)(call).await,
        Err(error) => DispatchOutcome::Close(error.to_string()),
    }
}

/// The controller's response, or `None` if the request must not be forwarded or no controller responded.
type ForwardResult = Result<Option<DispatchOutcome>, FatalRequestError>;

async fn authorize_and_forward(call: &Call) -> ForwardResult {
    /// For a request that is allowed or denied as a whole.
    macro_rules! whole {
        ($request:ident) => {{
            if !has_cluster_permissions(call) {
                return Ok(None);
            }
            forward::<messages::$request<'_>>(call, None, |_| {}).await
        }};
    }
    /// For a request with a result per resource: `$take` removes those that are not forwarded, and their
    /// results are added to the response.
    macro_rules! per_resource {
        ($request:ident, $handler:ident, $take:ident) => {{
            let mut request: messages::$request<'_> = call.decode()?;
            let taken = $handler::$take(call, &mut request);
            let changed = (!taken.is_empty()).then_some((&request, call.version));
            forward(call, changed, |response| $handler::amend_response(call, response, taken)).await
        }};
    }
    let may_have_old_controller = call.shard.image().format_version() < FormatVersion::V2;
    match call.key {
        ApiKey::CreateTopics => per_resource!(CreateTopicsRequest, create_topics, take_denied),
        ApiKey::DeleteTopics => per_resource!(DeleteTopicsRequest, delete_topics, take_denied),
        ApiKey::CreatePartitions => per_resource!(CreatePartitionsRequest, create_partitions, take_denied),
        ApiKey::AlterConfigs => per_resource!(AlterConfigsRequest, alter_configs, take_local),
        ApiKey::IncrementalAlterConfigs => {
            per_resource!(IncrementalAlterConfigsRequest, incremental_alter_configs, take_local)
        }
        ApiKey::CreateDelegationToken | ApiKey::RenewDelegationToken | ApiKey::ExpireDelegationToken
            if !tokens::is_allowed(call) =>
        {
            Ok(None)
        }
        ApiKey::CreateDelegationToken if !may_create_token(call)? => Ok(None),
        ApiKey::CreateDelegationToken => whole!(CreateDelegationTokenRequest),
        ApiKey::RenewDelegationToken => whole!(RenewDelegationTokenRequest),
        ApiKey::ExpireDelegationToken => whole!(ExpireDelegationTokenRequest),
        ApiKey::CreateAcls => whole!(CreateAclsRequest),
        ApiKey::DeleteAcls => whole!(DeleteAclsRequest),
        ApiKey::ElectLeaders => whole!(ElectLeadersRequest),
        ApiKey::AlterPartitionReassignments => whole!(AlterPartitionReassignmentsRequest),
        ApiKey::ListPartitionReassignments => whole!(ListPartitionReassignmentsRequest),
        ApiKey::AlterClientQuotas => whole!(AlterClientQuotasRequest),
        ApiKey::AlterUserScramCredentials => whole!(AlterUserScramCredentialsRequest),
        ApiKey::DescribeQuorum => whole!(DescribeQuorumRequest),
        ApiKey::UpdateFeatures => whole!(UpdateFeaturesRequest),
        ApiKey::UnregisterBroker => whole!(UnregisterBrokerRequest),
        // The controller may not know these requests until the upgrade is finalized.
        ApiKey::UnregisterController | ApiKey::RestoreCluster | ApiKey::CloneTopic
            if may_have_old_controller =>
        {
            Ok(None)
        }
        ApiKey::RestoreTopic | ApiKey::AlterMirror | ApiKey::DescribeMirrors | ApiKey::TakeCut
            if call.shard.image().format_version() < FormatVersion::V3 =>
        {
            Ok(None)
        }
        ApiKey::AlterMirror => whole!(AlterMirrorRequest),
        ApiKey::DescribeMirrors => whole!(DescribeMirrorsRequest),
        ApiKey::TakeCut => whole!(TakeCutRequest),
        ApiKey::RestoreCluster => whole!(RestoreClusterRequest),
        ApiKey::RestoreTopic => whole!(RestoreTopicRequest),
        ApiKey::ReclaimBackup => whole!(ReclaimBackupRequest),
        ApiKey::CloneTopic if super::remote::clone_topic::authorize(call, &call.decode()?).is_err() => {
            Ok(None)
        }
        ApiKey::CloneTopic => forward::<messages::CloneTopicRequest<'_>>(call, None, |_| {}).await,
        ApiKey::UnregisterController => whole!(UnregisterControllerRequest),
        // Older releases know only version 0, which has the same response.
        ApiKey::AddRaftVoter if may_have_old_controller && has_cluster_permissions(call) => {
            let request = messages::AddRaftVoterRequest { ack_when_committed: true, ..call.decode()? };
            forward(call, Some((&request, 0)), |_| {}).await
        }
        ApiKey::AddRaftVoter => whole!(AddRaftVoterRequest),
        ApiKey::RemoveRaftVoter => whole!(RemoveRaftVoterRequest),
        key => {
            Err(FatalRequestError::new(format!("{} has no authorization rule for forwarding", key.name())))
        }
    }
}

/// Whether the client has every cluster permission that the API table lists for the request.
fn has_cluster_permissions(call: &Call) -> bool {
    let mut required =
        call.spec.permissions.iter().filter(|permission| permission.resource_type == ResourceType::Cluster);
    required.all(|permission| call.is_authorized(permission.operation, ResourceType::Cluster, CLUSTER_NAME))
}

/// Returns whether the client may create a token for the requested owner. A client's own tokens need no
/// permission (KIP-373).
fn may_create_token(call: &Call) -> Result<bool, FatalRequestError> {
    let request: messages::CreateDelegationTokenRequest<'_> = call.decode()?;
    let Some(name) = request.owner_principal_name.as_deref().filter(|name| !name.is_empty()) else {
        return Ok(true);
    };
    let owner = tokens::principal(request.owner_principal_type.as_deref().unwrap_or_default(), name);
    Ok(owner.is_ok_and(|owner| {
        call.session.principal.is(owner.as_str())
            || call.is_authorized(Operation::CreateTokens, ResourceType::User, owner.as_str())
    }))
}

/// Sends the original request, or `rewritten` in the given version, and passes the response to
/// `amend_response`. The controller's throttle time applies to the client's connection.
async fn forward<'q, Q: Request<'q>>(
    call: &Call,
    rewritten: Option<(&Q, i16)>,
    amend_response: impl for<'r> FnOnce(&mut Q::Response<'r>),
) -> ForwardResult {
    let name = call.key.name();
    let frame = match rewritten {
        None => call.frame(),
        Some((request, version)) => {
            client_request_frame(call.correlation_id, Some(&call.client_id()), request, version)
                .map_err(|error| FatalRequestError::malformed(name, error))?
        }
    };
    let reply = match forward_request(&call.shard, call.session.append_to(&frame), CONTROLLER_TIMEOUT).await {
        Ok(reply) => reply,
        Err(error) => {
            broker_log::debug!(request = name, %error, "cannot forward request: no active controller is reachable");
            return Ok(None);
        }
    };
    let mut response =
        decode_response_frame::<Q::Response<'_>>(&reply.response, call.version).map_err(|error| {
            FatalRequestError::new(format!("invalid {name} response from the active controller: {error}"))
        })?;
    amend_response(&mut response);
    call.pause(response.throttle_time_ms());
    call.respond(&response).map(Some)
}
