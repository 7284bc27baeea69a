//! Audits the Kafka requests that make administrative changes: one record per resource, with the old value
//! from the image or a probe, the new value from the request, and the outcome from the response.
//!
//! - `topics`, `configs`, `security`, `groups` and `cluster` describe the requests of their subjects;
//! - `applications` selects among the requests that applications send too; `members` knows the principals of
//!   group members; `execute` runs a request.

/// Decodes the response for `$read`, which stores its error codes in [`Results`].
macro_rules! reader {
    ($response:ident, $read:expr) => {
        |frame: &[u8], version: i16, results: &mut super::Results| {
            let read: fn(&messages::$response<'_>, &mut super::Results) = $read;
            if let Ok(response) = broker_engine::links::rpc::decode_response_frame(frame, version) {
                read(&response, results);
            }
        }
    };
}

/// For a response with one error code.
macro_rules! whole {
    ($response:ident) => {
        reader!($response, |response, results| results.whole = Some(response.error_code))
    };
}

mod applications;
mod cluster;
mod configs;
mod execute;
mod groups;
mod members;
mod security;
mod topics;

use std::collections::HashMap;

use coord::metadata::MetadataImage;
use futures::future::LocalBoxFuture;
use protocol::ApiKey;
use serde_json::Value;

use super::call::{Call, FatalRequestError};
use crate::audit::{Change, Outcome, clip};
use crate::net::DispatchOutcome;

pub(super) use execute::{audit, execute, is_always_audited};

/// The limit on the resources of one request. A larger one is refused rather than audited in part.
const CHANGES_MAX: usize = 100_000;
/// The limit on their names and values. Old values can be much larger than the request.
const CHANGES_BYTES_MAX: usize = 64 << 20;

type ResponseReader = fn(frame: &[u8], version: i16, &mut Results);
/// `None` if the request changes nothing.
type Described = Result<Option<Description>, FatalRequestError>;
type Describer = fn(&Call, &MetadataImage) -> Described;

/// What a request is about to change.
struct Description {
    changes: Vec<Change>,
    read: ResponseReader,
    /// One for each change, or none if the old values are in the image.
    probes: Vec<Probe>,
    /// Runs if all changes succeed.
    on_success: Option<Box<dyn FnOnce()>>,
    /// The requested value, if the response adds to it. `read` finds it in [`Results::new`].
    requested: Option<Value>,
}

/// A query of the shard that owns a resource. It starts when it is created, and so precedes the request.
type Probe = LocalBoxFuture<'static, Option<Finding>>;

/// The state of a resource before its change.
struct Finding {
    old: Value,
    /// Whether the change rewinds offsets, removes another member or fences another producer.
    is_disruptive: bool,
}

impl Finding {
    fn old(old: Value) -> Finding {
        Finding { old, is_disruptive: false }
    }
}

fn describe(changes: impl IntoIterator<Item = Change>, read: ResponseReader) -> Described {
    let mut bytes = 0;
    let admit = |(position, change): (usize, Change)| {
        bytes += change.size();
        (position < CHANGES_MAX && bytes <= CHANGES_BYTES_MAX).then_some(change)
    };
    let changes = changes.into_iter().enumerate().map(admit).collect::<Option<_>>().ok_or_else(|| {
        FatalRequestError::new(format!(
            "the request changes more than {CHANGES_MAX} resources or {CHANGES_BYTES_MAX} bytes of values"
        ))
    })?;
    Ok(Some(Description { changes, read, probes: Vec::new(), on_success: None, requested: None }))
}

/// Adds the probes, which start only if the request is within the limits.
fn with_probes(described: Described, probes: impl Iterator<Item = Probe>) -> Described {
    Ok(described?.map(|description| Description { probes: probes.collect(), ..description }))
}

/// What a response reports.
#[derive(Default)]
struct Results {
    /// The top-level error code.
    whole: Option<i16>,
    /// The distinct error codes by resource type and name. They are scanned each time a request repeats the name.
    by_name: HashMap<(&'static str, String), Vec<i16>>,
    /// The error codes of the parts of a request's only resource.
    only: Vec<i16>,
    /// The error codes of a response that follows the order of its request.
    by_position: Vec<i16>,
    /// The resources that the filter at a position has matched, with their error codes.
    matches: HashMap<usize, Vec<(Change, i16)>>,
    /// The new value, if the broker chooses it or a part of it.
    new: Option<Value>,
    is_running: bool,
}

impl Results {
    /// Without a response, all outcomes are unknown.
    fn read(
        read: ResponseReader,
        requested: Option<Value>,
        response: &DispatchOutcome,
        version: i16,
    ) -> Results {
        let mut results = Results { new: requested, ..Results::default() };
        if let DispatchOutcome::Respond(segments) = response {
            read(&segments.concat(), version, &mut results);
        }
        results
    }

    fn add(&mut self, resource_type: &'static str, name: &str, codes: impl IntoIterator<Item = i16>) {
        let known = self.by_name.entry((resource_type, clip(name))).or_default();
        for code in codes {
            if !known.contains(&code) {
                known.push(code);
            }
        }
    }

    fn outcome(&self, position: usize, change: &Change) -> Outcome {
        let named = self.by_name.get(&(change.resource_type, change.resource.clone()));
        let codes = Some(named.unwrap_or(&self.only)).filter(|codes| !codes.is_empty());
        match (self.whole, codes, self.by_position.get(position)) {
            _ if self.is_running => Outcome::Running,
            (Some(0) | None, Some(codes), _) => Outcome::from_codes(codes),
            (Some(0) | None, None, Some(code)) => Outcome::from_codes(&[*code]),
            (whole, ..) => Outcome::from_codes(whole.as_slice()),
        }
    }
}

/// Whether requests of this type can be administrative changes.
pub(super) fn is_change(key: ApiKey) -> bool {
    describer(key).is_some()
}

#[inline]
fn describer(key: ApiKey) -> Option<Describer> {
    Some(match key {
        ApiKey::CreateTopics => topics::create,
        ApiKey::DeleteTopics => topics::delete,
        ApiKey::CreatePartitions => topics::create_partitions,
        ApiKey::DeleteRecords => topics::delete_records,
        ApiKey::ElectLeaders => topics::elect_leaders,
        ApiKey::AlterPartitionReassignments => topics::reassign,
        ApiKey::AlterReplicaLogDirs => topics::move_replicas,
        ApiKey::WriteTxnMarkers => topics::write_markers,
        ApiKey::AlterConfigs => configs::replace,
        ApiKey::IncrementalAlterConfigs => configs::alter,
        ApiKey::CreateAcls => security::create_acls,
        ApiKey::DeleteAcls => security::delete_acls,
        ApiKey::AlterClientQuotas => security::alter_quotas,
        ApiKey::AlterUserScramCredentials => security::alter_credentials,
        ApiKey::CreateDelegationToken => security::create_token,
        ApiKey::RenewDelegationToken => security::renew_token,
        ApiKey::ExpireDelegationToken => security::expire_token,
        ApiKey::DeleteGroups => groups::delete,
        ApiKey::OffsetCommit => groups::reset_offsets,
        ApiKey::OffsetDelete => groups::delete_offsets,
        ApiKey::AlterShareGroupOffsets => groups::reset_share_offsets,
        ApiKey::DeleteShareGroupOffsets => groups::delete_share_offsets,
        ApiKey::LeaveGroup => applications::remove_members,
        ApiKey::ConsumerGroupHeartbeat | ApiKey::ShareGroupHeartbeat | ApiKey::StreamsGroupHeartbeat => {
            applications::leave_by_heartbeat
        }
        ApiKey::InitProducerId => applications::fence_producer,
        ApiKey::UpdateFeatures => cluster::update_features,
        ApiKey::UnregisterBroker => cluster::unregister_broker,
        ApiKey::UnregisterController => cluster::unregister_controller,
        ApiKey::AddRaftVoter => cluster::add_voter,
        ApiKey::RemoveRaftVoter => cluster::remove_voter,
        ApiKey::AcceptLogLoss => cluster::accept_loss,
        ApiKey::RebuildLog => cluster::rebuild_log,
        ApiKey::RestoreCluster => cluster::restore,
        ApiKey::RestoreTopic => cluster::restore_topic,
        ApiKey::CloneTopic => cluster::clone_topic,
        ApiKey::ReclaimBackup => cluster::reclaim_backup,
        ApiKey::AlterMirror => cluster::alter_mirror,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::table::SUPPORTED_APIS;

    #[test]
    fn a_repeated_name_keeps_only_its_distinct_error_codes() {
        let mut results = Results::default();
        (0..100).for_each(|_| results.add("topic", "t", [29, 0, 29]));
        assert_eq!(results.by_name[&("topic", "t".to_owned())], [29, 0]);
    }

    #[test]
    fn the_number_and_the_size_of_changes_are_limited() {
        let is_accepted = |value_bytes: usize, count: usize| {
            let change = Change::new("topic", "t", &"x".repeat(value_bytes).into(), &Value::Null);
            describe(std::iter::repeat_n(change, count), |_, _, _| {}).is_ok()
        };
        assert!(is_accepted(100, CHANGES_MAX) && !is_accepted(100, CHANGES_MAX + 1));
        assert!(!is_accepted(30_000, CHANGES_BYTES_MAX / 30_000 + 1));
    }

    #[test]
    fn every_api_is_audited_or_declared_as_not_administrative() {
        let reads = "Fetch OffsetFetch FindCoordinator ApiVersions OffsetForLeaderEpoch ConsumerGroupDescribe \
            ShareGroupDescribe StreamsGroupDescribe VerifyLog VerifyRestorePoint SchemaLog TakeCut";
        let of_applications = "Produce CopyRecords JoinGroup Heartbeat SyncGroup SaslHandshake SaslAuthenticate \
            AddPartitionsToTxn AddOffsetsToTxn EndTxn \
            ShareFetch ShareAcknowledge GetTelemetrySubscriptions PushTelemetry \
            StreamsGroupTopologyDescriptionUpdate";
        let audited_by_their_handlers = "Metadata SchemaRegistry TxnOffsetCommit";
        let declared = [reads, of_applications, audited_by_their_handlers].join(" ");
        for api in SUPPORTED_APIS {
            let name = api.key.name();
            let is_declared = declared.split_whitespace().any(|declared| declared == name)
                || name.starts_with("Describe")
                || name.starts_with("List");
            assert_ne!(describer(api.key).is_some(), is_declared, "{name}");
        }
    }
}
