//! Differential tests of every message against the `kafka-protocol` crate (the oracle), in all versions that
//! both support.
//!
//! The oracle must fully decode each random value that we encode, and re-encode it to the same bytes, which
//! must decode to the original value.

use crate::gen_values::{Gen, Generate};
use bytes::{Bytes, BytesMut};
use kafka_protocol::{
    messages as theirs,
    protocol::{Decodable, Encodable, Message as TheirMessage},
};
use protocol::{ApiKey, Decoder, EncodeError, Encoder, Message, messages as ours};
use std::{collections::BTreeSet, ops::RangeInclusive};

/// Random values per message and version.
const VALUES: u64 = 40;

/// Non-ignorable tagged fields. Like Kafka, we fail to encode them in older versions, whereas the oracle
/// drops them.
const DROPPED_BY_ORACLE: &[&str] =
    &["replica_state", "diverging_epoch", "current_leader", "snapshot_id", "node_endpoints"];

/// Expands to its block unless the oracle, which implements Kafka 4.1 without streams groups, lacks the
/// message.
macro_rules! if_in_oracle {
    (group_log $body:block) => {};
    (remote_log $body:block) => {};
    (backup_step $body:block) => {};
    (list_restore_points $body:block) => {};
    (restore_cluster $body:block) => {};
    (clone_topic $body:block) => {};
    (verify_restore_point $body:block) => {};
    (restore_topic $body:block) => {};
    (reclaim_backup $body:block) => {};
    (list_quarantine $body:block) => {};
    (rebuild_log $body:block) => {};
    (describe_tiered_logs $body:block) => {};
    (alter_mirror $body:block) => {};
    (describe_mirrors $body:block) => {};
    (take_cut $body:block) => {};
    (mirror_step $body:block) => {};
    (report_mirrors $body:block) => {};
    (schema_log $body:block) => {};
    (schema_registry $body:block) => {};
    (share_log $body:block) => {};
    (share_state $body:block) => {};
    (streams_log $body:block) => {};
    (transaction_log $body:block) => {};
    (streams_group_describe $body:block) => {};
    (streams_group_heartbeat $body:block) => {};
    (streams_group_topology_description_update $body:block) => {};
    (unregister_controller $body:block) => {};
    (accept_log_loss $body:block) => {};
    (append_dead_letters $body:block) => {};
    (copy_records $body:block) => {};
    (describe_connections $body:block) => {};
    (describe_log_damage $body:block) => {};
    (read_replica $body:block) => {};
    (report_replicas $body:block) => {};
    (resume_dead_letters $body:block) => {};
    (set_replica_directory $body:block) => {};
    (verify_log $body:block) => {};
    ($module:ident $body:block) => {
        $body
    };
}

macro_rules! oracles {
    ($($kind:tt, $module:ident, $message:ident, $key:literal, $low:literal, $high:literal;)*) => {
        #[test]
        fn every_message_agrees_with_the_oracle_in_every_version() {
            let mut compared = 0;
            $(if_in_oracle!($module { crate::gen_values::apart(|| { oracles!(@run compared $module $message); }); });)*
            assert!(compared > 400, "only {compared} pairs of message and version were compared");
        }

        #[test]
        fn defaults_and_ignorable_fields_agree_with_the_oracle_across_versions() {
            let mut differences: Vec<String> = Vec::new();
            $(if_in_oracle!($module { crate::gen_values::apart(|| { oracles!(@change differences $module $message); }); });)*
            assert!(differences.is_empty(), "{} differences:\n{}", differences.len(), differences.join("\n"));
        }

        #[test]
        fn every_api_that_both_sides_decode_is_compared() {
            let mut compared = BTreeSet::new();
            $(if_in_oracle!($module { compared.insert(stringify!($message)); });)*
            for key in ApiKey::ALL {
                let is_shared = key.codec_versions().is_some() && theirs::ApiKey::try_from(*key as i16).is_ok();
                for message in [format!("{key}Request"), format!("{key}Response")] {
                    assert_eq!(compared.contains(message.as_str()), is_shared, "{message}");
                }
            }
        }
    };
    (@change $differences:ident $module:ident $message:ident) => {
        let shared = shared_versions::<ours::$module::$message, theirs::$message>();
        for from in shared.clone() {
            for to in shared.clone() {
                for seed in 0..8 {
                    let value: ours::$module::$message = Generate::generate(&mut Gen::without_unknown_tags(seed), from);
                    let bytes = encode(&value, from);
                    let theirs = {
                        let message = theirs::$message::decode(&mut bytes.clone(), from).expect("compared elsewhere");
                        let mut output = BytesMut::new();
                        message.encode(&mut output, to).ok().map(|()| output.freeze())
                    };
                    let mut e = Encoder::new();
                    let message = ours::$module::$message::decode(&mut Decoder::new(&bytes), from).expect("ours");
                    let ours = match message.encode(&mut e, to) {
                        Ok(()) => Some(e.finish_contiguous()),
                        // The oracle encodes a null that a peer could not decode.
                        Err(EncodeError::UnexpectedNull { .. }) => continue,
                        Err(EncodeError::FieldNotInVersion { field, .. }) if DROPPED_BY_ORACLE.contains(&field) => {
                            continue;
                        }
                        Err(_) => None,
                    };
                    if ours != theirs {
                        $differences.push(format!("{} v{from} to v{to}: {value:?}", stringify!($message)));
                    }
                }
            }
        }
    };
    (@run $compared:ident $module:ident $message:ident) => {
        for version in shared_versions::<ours::$module::$message, theirs::$message>() {
            $compared += 1;
            for seed in 0..VALUES {
                let value: ours::$module::$message = Generate::generate(&mut Gen::new(seed), version);
                let bytes = encode(&value, version);
                let rewritten = rewrite::<theirs::$message>(&bytes, version)
                    .unwrap_or_else(|problem| panic!("{} v{version} seed {seed}: {problem}\n{value:?}",
                        stringify!($message)));
                assert_eq!(bytes, rewritten, "{} v{version} seed {seed}\n{value:?}", stringify!($message));
                let mut d = Decoder::new(&rewritten);
                let read = ours::$module::$message::decode(&mut d, version).expect("the oracle's output is valid");
                assert_eq!(read, value, "{} v{version} seed {seed}", stringify!($message));
                d.finish().expect("nothing left");
            }
        }
    };
}

protocol::for_each_message!(oracles);

fn shared_versions<'a, Ours: Message<'a>, Theirs: TheirMessage>() -> RangeInclusive<i16> {
    Theirs::VERSIONS.min.max(*Ours::VERSIONS.start())..=Theirs::VERSIONS.max.min(*Ours::VERSIONS.end())
}

fn encode<'a, M: Message<'a>>(value: &M, version: i16) -> Bytes {
    let mut e = Encoder::new();
    value.encode(&mut e, version).unwrap_or_else(|problem| panic!("{} v{version}: {problem}", M::NAME));
    e.finish_contiguous()
}

/// Decodes and re-encodes a message with the oracle.
fn rewrite<M: Decodable + Encodable>(bytes: &Bytes, version: i16) -> Result<Bytes, String> {
    let mut input = bytes.clone();
    let message = M::decode(&mut input, version)
        .map_err(|problem| format!("the oracle cannot decode it: {problem}"))?;
    if !input.is_empty() {
        return Err(format!("the oracle left {} bytes", input.len()));
    }
    let mut output = BytesMut::new();
    message
        .encode(&mut output, version)
        .map_err(|problem| format!("the oracle cannot encode it: {problem}"))?;
    Ok(output.freeze())
}

#[test]
fn every_api_of_the_oracle_is_covered() {
    for number in -1..1000 {
        let oracle_key = theirs::ApiKey::try_from(number).ok();
        let key = ApiKey::from_i16(number);
        let Some(oracle_key) = oracle_key else { continue };
        let key = key.unwrap_or_else(|| panic!("no name for {oracle_key:?}"));
        assert_eq!(key.name(), format!("{oracle_key:?}"));
        for version in 0..20 {
            if (oracle_key.valid_versions().min..=oracle_key.valid_versions().max).contains(&version) {
                let (request, response) =
                    (oracle_key.request_header_version(version), oracle_key.response_header_version(version));
                assert_eq!(protocol::api::request_header_version(key, version), request, "{key} v{version}");
                assert_eq!(
                    protocol::api::response_header_version(key, version),
                    response,
                    "{key} v{version}"
                );
            }
        }
        match key.codec_versions() {
            Some(versions) => {
                let known = oracle_key.valid_versions();
                // The oracle omits the versions that Kafka 4 removed (KIP-896); the golden frames cover some
                // of them.
                assert!(*versions.start() <= known.min, "{key}: {versions:?} begins after {}", known.min);
                assert!(
                    *versions.end() >= known.max,
                    "{key}: {versions:?} lacks versions up to {}",
                    known.max
                );
            }
            None => assert!(NAME_ONLY.contains(&key), "{key} has no messages"),
        }
    }
}

/// Kafka's inter-node APIs, whose messages are not implemented.
const NAME_ONLY: &[ApiKey] = &[
    ApiKey::Vote,
    ApiKey::BeginQuorumEpoch,
    ApiKey::EndQuorumEpoch,
    ApiKey::Envelope,
    ApiKey::FetchSnapshot,
    ApiKey::ControllerRegistration,
    ApiKey::AssignReplicasToDirs,
    ApiKey::InitializeShareGroupState,
    ApiKey::ReadShareGroupState,
    ApiKey::WriteShareGroupState,
    ApiKey::DeleteShareGroupState,
    ApiKey::ReadShareGroupStateSummary,
];
