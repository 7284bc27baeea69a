//! Discovery of other nodes' security settings by the active controller.
//!
//! The controller queries each broker once per registration and records the result
//! ([`broker_config::authorizer`]). It pulls the settings because brokers of older releases announce nothing,
//! but do serve DescribeAcls and DescribeConfigs on the links between nodes.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

use broker_config::authorizer::{
    AuthorizerSettings, RecordedSettings, effective_authorizer_config, is_plaintext_only,
};
use broker_engine::controller::commands::submit;
use broker_engine::controller::tasks::create_bootstrap_users;
use broker_engine::controller::wait_for_image;
use broker_engine::links::rpc::{decode_response_frame, request_frame};
use broker_engine::node::BrokerInfo;
use broker_runtime as runtime;
use broker_runtime::join_all;
use coord::config::ConfigResourceType;
use coord::metadata::decide::SECURITY_VERSION;
use coord::metadata::{BrokerRegistration, Decision, MetadataImage};
use coord::security::{AuthorizerConfig, UserLine};
use coord::types::BrokerId;
use protocol::messages::describe_configs::{DescribeConfigsResource, DescribeConfigsResourceResult};
use protocol::messages::{DescribeAclsRequest, DescribeConfigsRequest};
use protocol::{ErrorCode, Request};
use serde::{Deserialize, Serialize};

use crate::security::Session;
use crate::shard::{Shard, peers};

const LOGGER: &str = "broker::security::authorize::discovery";

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_BACKOFF: Duration = Duration::from_secs(2);
/// The maximum wait for the bootstrap users to be created. A controller of an older release never requests
/// them.
const BOOTSTRAP_USERS_TIMEOUT: Duration = Duration::from_secs(10);
const DESCRIBE_ACLS_VERSION: i16 = 3;
const DESCRIBE_CONFIGS_VERSION: i16 = 4;
const SUPER_USERS: &str = "super.users";
const ALLOW_EVERYONE: &str = "allow.everyone.if.no.acl.found";
/// Matches every value in an ACL filter.
const ANY: i8 = 1;

/// The security settings that a node reports to the active controller.
#[derive(Serialize, Deserialize)]
pub struct NodeSecurity {
    authorizer: AuthorizerSettings,
    /// The node's bootstrap users in the line format of `bootstrap_users_file`. Empty once the cluster has
    /// users.
    bootstrap_users: Vec<String>,
}

impl NodeSecurity {
    pub fn local(info: &BrokerInfo, image: &MetadataImage) -> NodeSecurity {
        let users = info.bootstrap_users.iter().filter(|_| image.security().credentials.is_empty());
        NodeSecurity {
            authorizer: AuthorizerSettings::from_config(&info.config),
            bootstrap_users: users.map(UserLine::to_string).collect(),
        }
    }
}

/// Keeps the brokers' settings recorded whenever this node is the active controller. Runs on shard 0.
pub async fn run(shard: Rc<Shard>) {
    let mut retry_at: BTreeMap<(BrokerId, i64), Instant> = BTreeMap::new();
    while !shard.is_closing.get() {
        let next_entry = shard.metadata.applied.wait_for(shard.metadata.applied.index() + 1);
        retry_at.retain(|_, at| *at > Instant::now());
        let mut missing =
            if shard.metadata.is_active() { unrecorded_brokers(&shard.image()) } else { Vec::new() };
        missing.retain(|registration| !retry_at.contains_key(registration));
        let outcomes =
            join_all(missing.iter().map(|(broker, epoch)| record_settings(&shard, *broker, *epoch))).await;
        for ((broker, epoch), outcome) in missing.into_iter().zip(outcomes) {
            if let Err(error) = outcome {
                broker_log::info!(
                    broker = broker.0,
                    error,
                    "cannot record a broker's authorizer settings yet"
                );
                retry_at.insert((broker, epoch), Instant::now() + RETRY_BACKOFF);
            }
        }
        runtime::timeout(CHECK_INTERVAL, next_entry).await;
    }
}

/// Returns the authorizer config for a forwarded request. It is the sender's, so that the result does not
/// depend on which controller is active. Runs on shard 0.
pub async fn sender_authorizer_config(shard: &Rc<Shard>, sender: BrokerId) -> Option<AuthorizerConfig> {
    let recorded = RecordedSettings::current(&shard.image(), sender);
    let settings = match recorded {
        Some(settings) => Some(settings),
        None => fetch_node_security(shard, sender).await.ok().map(|security| security.authorizer),
    };
    let image = shard.image();
    let settings = settings.or_else(|| Some(RecordedSettings::read(&image, sender)?.settings));
    let Some(settings) = settings else { return effective_authorizer_config(shard.config(), &image) };
    let is_broker = image.broker(sender).is_some();
    settings
        .resolve(sender, &image)
        // A controller with an authorizer of its own never accepts a request unchecked.
        .or_else(|| shard.config().authorizer_config())
        .or_else(|| if is_broker { None } else { settings.controller_config(&image) })
}

/// If this broker has bootstrap users, waits until the cluster has users, so that they can log in once the
/// broker is ready. Runs on shard 0.
pub async fn wait_for_bootstrap_users(shard: &Shard) {
    let is_pending = |image: &MetadataImage| {
        // The active controller creates the users before it records the broker's settings.
        image.security().credentials.is_empty()
            && image.broker(shard.broker_id()).is_some_and(|broker| has_unrecorded_settings(image, broker))
    };
    if shard.broker.cluster.is_none() || shard.broker.bootstrap_users.is_empty() {
        return;
    }
    let created = wait_for_image(shard, |image| !is_pending(image));
    if runtime::timeout(BOOTSTRAP_USERS_TIMEOUT, created).await.is_none() {
        broker_log::warn!("the active controller has not created the users of bootstrap_users_file yet");
    }
}

/// Returns the unfenced brokers whose current settings are not recorded, with their epochs.
fn unrecorded_brokers(image: &MetadataImage) -> Vec<(BrokerId, i64)> {
    let missing = image.brokers().filter(|broker| !broker.fenced && has_unrecorded_settings(image, broker));
    missing.map(|broker| (broker.id, broker.broker_epoch)).collect()
}

fn has_unrecorded_settings(image: &MetadataImage, broker: &BrokerRegistration) -> bool {
    // Below level 1 there are no ACLs, and brokers may be too old to be queried.
    let has_security = image.features().get(SECURITY_VERSION).is_some_and(|level| *level > 0);
    (has_security || !is_plaintext_only(broker) || RecordedSettings::read(image, broker.id).is_some())
        && RecordedSettings::current(image, broker.id).is_none()
}

async fn record_settings(shard: &Rc<Shard>, broker: BrokerId, broker_epoch: i64) -> Result<(), String> {
    let NodeSecurity { authorizer, bootstrap_users } = fetch_node_security(shard, broker).await?;
    let users = UserLine::parse_all(&bootstrap_users.join("\n")).map_err(|error| error.to_string())?;
    if !users.is_empty() {
        // The users come from the broker, so controller-only nodes need no copy of `bootstrap_users_file`.
        match submit(shard, |image, _| create_bootstrap_users(image, users)).await {
            Ok(0) => {}
            Ok(users) => {
                broker_log::info!(broker = broker.0, users, "created the users of bootstrap_users_file")
            }
            Err(error) => {
                broker_log::info!(broker = broker.0, %error, "bootstrap_users_file was not applied")
            }
        }
    }
    let records = vec![RecordedSettings { broker_epoch, settings: authorizer }.record(broker)];
    submit(shard, |_, _| Ok(Decision { records, reply: () })).await.map_err(|error| error.to_string())
}

async fn fetch_node_security(shard: &Rc<Shard>, node: BrokerId) -> Result<NodeSecurity, String> {
    if node == shard.broker_id() {
        return Ok(NodeSecurity::local(&shard.broker, &shard.image()));
    }
    let fetched = runtime::timeout(REQUEST_TIMEOUT, async {
        match request_security(shard, node).await? {
            Some(security) => Ok(security),
            None => {
                let authorizer = describe_settings(shard, node).await?;
                Ok(NodeSecurity { authorizer, bootstrap_users: Vec::new() })
            }
        }
    });
    fetched.await.unwrap_or_else(|| Err("request timed out".to_owned()))
}

/// The settings of a broker of an older release, which enforces ACLs by its own configuration only.
async fn describe_settings(shard: &Rc<Shard>, broker: BrokerId) -> Result<AuthorizerSettings, String> {
    let probe_request = DescribeAclsRequest {
        resource_type_filter: ANY,
        resource_name_filter: Some("".into()),
        pattern_type_filter: ANY,
        operation: ANY,
        permission_type: ANY,
        ..Default::default()
    };
    let error =
        call(shard, broker, &probe_request, DESCRIBE_ACLS_VERSION, |response| response.error_code).await?;
    let resource = DescribeConfigsResource {
        resource_type: ConfigResourceType::Broker.wire(),
        resource_name: broker.to_string().into(),
        configuration_keys: Some(vec![SUPER_USERS.into(), ALLOW_EVERYONE.into()]),
        ..Default::default()
    };
    let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
    call(shard, broker, &request, DESCRIBE_CONFIGS_VERSION, |response| {
        let configs: Vec<&DescribeConfigsResourceResult<'_>> =
            response.results.iter().flat_map(|result| &result.configs).collect();
        let value = |name: &str| {
            let config = configs.iter().find(|config| config.name == name);
            config.and_then(|config| config.value.as_deref()).unwrap_or_default()
        };
        let super_users = value(SUPER_USERS).split(';').filter(|name| !name.is_empty());
        AuthorizerSettings {
            is_enabled: ErrorCode(error) != ErrorCode::SECURITY_DISABLED,
            super_users: super_users.map(str::to_owned).collect(),
            allow_everyone_if_no_acl_found: value(ALLOW_EVERYONE) == "true",
            ..AuthorizerSettings::default()
        }
    })
    .await
}

async fn call<'q, Q: Request<'q>, R>(
    shard: &Rc<Shard>,
    node: BrokerId,
    request: &Q,
    version: i16,
    read: impl for<'r> FnOnce(Q::Response<'r>) -> R,
) -> Result<R, String> {
    let frame = request_frame(request, version).map_err(|error| error.to_string())?;
    let response = peers::forward_to_node(shard, node, &Session::for_node(), frame).await;
    let response = response.map_err(|error| error.to_string())?.concat();
    let response =
        decode_response_frame::<Q::Response<'_>>(&response, version).map_err(|error| error.to_string())?;
    Ok(read(response))
}

/// Requests another node's security settings. Returns `None` if its release does not support the request.
async fn request_security(shard: &Rc<Shard>, node: BrokerId) -> Result<Option<NodeSecurity>, String> {
    match peers::send_request(shard, node, peers::SECURITY, &[]).await {
        Ok(response) => serde_json::from_slice(&response).map(Some).map_err(|error| error.to_string()),
        Err(peers::PeerError::Rejected(_)) => Ok(None),
        Err(error) => Err(error.to_string()),
    }
}
