//! UpdateFeatures (key 57): changes cluster-wide feature levels (KIP-584).
//!
//! The updates are applied atomically. Source: `FeatureControlManager.updateFeatures`,
//! `ControllerApis.handleUpdateFeatures`.

use broker_engine::controller;
use coord::metadata::decide::{FeatureUpdate, UpgradeType};
use coord::security::Operation;
use protocol::messages::update_features::{
    FeatureUpdateKey, UpdatableFeatureResult, UpdateFeaturesRequest, UpdateFeaturesResponse,
};

use crate::api::call::{Call, HandlerResult};

pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: UpdateFeaturesRequest<'_> = call.decode()?;
    if let Err(denied) = call.authorize_cluster(Operation::Alter) {
        return call.respond(&UpdateFeaturesResponse {
            error_code: denied.code(),
            error_message: Some(denied.message().into()),
            ..Default::default()
        });
    }
    let updates = request.feature_updates.iter().map(|update| feature_update(call.version, update));
    let outcome = controller::update_features(&call.shard, updates.collect(), request.validate_only).await;
    let response = match outcome {
        Ok(()) => UpdateFeaturesResponse {
            error_message: None,
            results: request
                .feature_updates
                .iter()
                .map(|update| UpdatableFeatureResult {
                    feature: update.feature.as_ref().into(),
                    error_message: None,
                    ..Default::default()
                })
                .collect(),
            ..Default::default()
        },
        Err(error) => {
            let text = format!(
                "The update failed for all features since the following feature had an error: {error}"
            );
            UpdateFeaturesResponse {
                error_code: error.code().code(),
                error_message: Some(text.into()),
                ..Default::default()
            }
        }
    };
    call.respond(&response)
}

fn feature_update(version: i16, update: &FeatureUpdateKey<'_>) -> FeatureUpdate {
    let upgrade_type = match (version, update.allow_downgrade) {
        (0, true) => UpgradeType::SafeDowngrade,
        (0, false) => UpgradeType::Upgrade,
        _ => UpgradeType::from_wire(update.upgrade_type),
    };
    FeatureUpdate { name: update.feature.to_string(), level: update.max_version_level, upgrade_type }
}
