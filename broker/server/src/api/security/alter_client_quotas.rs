//! AlterClientQuotas (key 49): sets and removes the quotas of users, client ids and IP addresses (KIP-546).
//!
//! Source: `ClientQuotaControlManager.alterClientQuotas`.

use std::collections::BTreeSet;

use broker_engine::controller;
use coord::CoordError;
use coord::metadata::decide::AlterQuotas;
use coord::security::Operation;
use coord::security::quotas::QuotaEntity;
use protocol::ErrorCode;
use protocol::messages::alter_client_quotas::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, EntityResult, EntryData, EntryResult,
};

use crate::api::call::{Call, HandlerResult};

/// Each entity succeeds or fails independently.
pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: AlterClientQuotasRequest<'_> = call.decode()?;
    let error_response = |error: ErrorCode, message: &str| {
        let rows = request.entries.iter().map(|entry| row(entry, error, Some(message.to_owned())));
        AlterClientQuotasResponse { entries: rows.collect(), ..Default::default() }
    };
    if let Err(denied) = call.authorize_cluster(Operation::AlterConfigs) {
        return call.respond(&error_response(denied, denied.message()));
    }
    let commands = request.entries.iter().map(command).collect();
    match controller::commands::alter_quotas(&call.shard, commands, request.validate_only).await {
        Ok(outcomes) => {
            let rows = request.entries.iter().zip(outcomes).map(|(entry, outcome)| match outcome {
                Ok(()) => row(entry, ErrorCode::NONE, None),
                Err(error) => row(entry, error.code(), Some(error.to_string())),
            });
            call.respond(&AlterClientQuotasResponse { entries: rows.collect(), ..Default::default() })
        }
        Err(error) => call.respond(&error_response(error.code(), &error.to_string())),
    }
}

fn command(entry: &EntryData<'_>) -> AlterQuotas {
    let parts = entry.entity.iter().map(|part| (part.entity_type.as_ref(), part.entity_name.as_deref()));
    let mut keys = BTreeSet::new();
    let entity = match entry.ops.iter().find(|op| !keys.insert(op.key.as_ref())) {
        Some(op) => Err(CoordError::InvalidRequest(format!("Duplicate quota key {}", op.key))),
        None => QuotaEntity::from_parts(parts),
    };
    AlterQuotas {
        entity,
        changes: entry.ops.iter().map(|op| (op.key.to_string(), (!op.remove).then_some(op.value))).collect(),
    }
}

fn row(entry: &EntryData<'_>, error: ErrorCode, message: Option<String>) -> EntryResult<'static> {
    let entity = entry.entity.iter().map(|part| EntityResult {
        entity_type: part.entity_type.to_string().into(),
        entity_name: part.entity_name.as_ref().map(|name| name.to_string().into()),
        ..Default::default()
    });
    EntryResult {
        error_code: error.code(),
        error_message: message.map(Into::into),
        entity: entity.collect(),
        ..Default::default()
    }
}
