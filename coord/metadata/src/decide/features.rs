//! Cluster-wide feature levels (KIP-584, KIP-1022).

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use coord_base::error::CoordError;
use coord_base::types::BrokerId;
use storage::data_dir::FormatVersion;

use super::Decision;
use crate::image::MetadataImage;
use crate::record::MetadataRecord;

/// A feature and the range of levels that this broker supports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SupportedFeature {
    pub name: &'static str,
    /// The lowest level; 0 is "off".
    pub min_level: i16,
    /// The highest level, which a new cluster starts with.
    pub max_level: i16,
    /// The highest level in format version 1, in which nodes may run an older release.
    pub max_level_in_format_1: i16,
}

impl SupportedFeature {
    const fn new(name: &'static str, levels: RangeInclusive<i16>, max_level_in_format_1: i16) -> Self {
        SupportedFeature { name, min_level: *levels.start(), max_level: *levels.end(), max_level_in_format_1 }
    }

    /// The level of a feature that has only one. It is reported for Kafka's tools, and never stored.
    pub fn fixed_level(&self) -> Option<i16> {
        (self.min_level == self.max_level).then_some(self.max_level)
    }
}

/// Level 1 allows users, ACLs, quotas and delegation tokens in the metadata, and level 2 ACLs for subnets.
/// Kafka has no such feature, but its clients accept any name.
pub const SECURITY_VERSION: &str = "security.version";

/// The cluster's [`FormatVersion`]. Kafka has no such feature.
pub const FORMAT_VERSION: &str = "format.version";

/// All features, sorted by name.
pub static FEATURES: &[SupportedFeature] = &[
    SupportedFeature::new("eligible.leader.replicas.version", 1..=1, 1),
    SupportedFeature::new(FORMAT_VERSION, 1..=FormatVersion::NEWEST.0 as i16, 1),
    SupportedFeature::new("group.version", 0..=1, 1),
    SupportedFeature::new("kraft.version", 1..=1, 1),
    // Kafka's 4.4-IV2.
    SupportedFeature::new("metadata.version", 33..=33, 33),
    SupportedFeature::new(SECURITY_VERSION, 0..=2, 1),
    SupportedFeature::new("share.version", 0..=2, 0),
    SupportedFeature::new("streams.version", 0..=1, 0),
    SupportedFeature::new("transaction.version", 0..=2, 2),
];

/// The cluster's levels by name, including the fixed ones.
pub fn finalized_levels(image: &MetadataImage) -> BTreeMap<&str, i16> {
    let fixed = FEATURES.iter().filter_map(|feature| Some((feature.name, feature.fixed_level()?)));
    image.features().iter().map(|(name, level)| (name.as_str(), *level)).chain(fixed).collect()
}

/// The error message for metadata that an older release would misread or ignore.
pub fn requires_format_2(subject: &str) -> String {
    format!(
        "{subject} requires {FORMAT_VERSION} 2: upgrade all nodes, then run 'brokerctl cluster finalize'."
    )
}

/// The direction in which an update may change a level.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UpgradeType {
    Upgrade,
    /// A downgrade that loses no metadata.
    SafeDowngrade,
    /// A downgrade that may lose metadata.
    UnsafeDowngrade,
    /// An unrecognized type id.
    Unknown(i8),
}

impl UpgradeType {
    pub fn from_wire(number: i8) -> Self {
        match number {
            1 => UpgradeType::Upgrade,
            2 => UpgradeType::SafeDowngrade,
            3 => UpgradeType::UnsafeDowngrade,
            other => UpgradeType::Unknown(other),
        }
    }
}

/// A request to set a feature's level.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FeatureUpdate {
    pub name: String,
    pub level: i16,
    pub upgrade_type: UpgradeType,
}

/// Updates feature levels atomically: all of them or none.
///
/// # Errors
/// INVALID_UPDATE_VERSION for the first invalid update.
pub fn update_features(
    image: &MetadataImage,
    updates: &[FeatureUpdate],
    controller: BrokerId,
    validate_only: bool,
) -> Result<Decision<()>, CoordError> {
    let mut records = Vec::new();
    let (mut levels, mut format) = (finalized_levels(image), image.format_version());
    // The format version is updated first, because it limits the other features' levels.
    let (first, others): (Vec<_>, Vec<_>) = updates.iter().partition(|update| update.name == FORMAT_VERSION);
    for update in first.into_iter().chain(others) {
        let current = levels.insert(&update.name, update.level).unwrap_or(0);
        check(update, current, format, controller).map_err(|reason| {
            CoordError::InvalidUpdateVersion(format!(
                "Invalid update version {} for feature {}. {reason}",
                update.level, update.name
            ))
        })?;
        if update.name == FORMAT_VERSION {
            format = FormatVersion::from_level(update.level);
        }
        if update.level != current {
            records.push(MetadataRecord::FeatureLevel { feature: update.name.clone(), level: update.level });
        }
    }
    if validate_only {
        records.clear();
    }
    Ok(Decision { records, reply: () })
}

/// Why a feature cannot be set to a level.
#[derive(Debug, thiserror::Error)]
enum UpdateError {
    #[error("The controller does not support the given upgrade type.")]
    UnknownUpgradeType,
    #[error("A feature version cannot be less than 0.")]
    NegativeLevel,
    #[error("Local controller {controller} does not support this feature.")]
    UnknownFeature { controller: BrokerId },
    #[error("Local controller {controller} only supports versions {min}-{max}")]
    UnsupportedLevel { controller: BrokerId, min: i16, max: i16 },
    #[error("{}", requires_format_2("This level"))]
    RequiresFormat2,
    #[error("The format version cannot be downgraded.")]
    FormatDowngrade,
    #[error(
        "Can't downgrade the version of this feature without setting the upgrade type to either safe or \
         unsafe downgrade."
    )]
    ImplicitDowngrade,
    #[error("Can't downgrade to a newer version.")]
    DowngradeToNewer,
}

fn check(
    update: &FeatureUpdate,
    current: i16,
    format: FormatVersion,
    controller: BrokerId,
) -> Result<(), UpdateError> {
    if let UpgradeType::Unknown(_) = update.upgrade_type {
        return Err(UpdateError::UnknownUpgradeType);
    }
    if update.level < 0 {
        return Err(UpdateError::NegativeLevel);
    }
    let feature = FEATURES
        .iter()
        .find(|feature| feature.name == update.name)
        .ok_or(UpdateError::UnknownFeature { controller })?;
    if !(feature.min_level..=feature.max_level).contains(&update.level) {
        return Err(UpdateError::UnsupportedLevel {
            controller,
            min: feature.min_level,
            max: feature.max_level,
        });
    }
    if update.name != FORMAT_VERSION
        && update.level > feature.max_level_in_format_1
        && format < FormatVersion::V2
    {
        return Err(UpdateError::RequiresFormat2);
    }
    match update.upgrade_type {
        _ if update.name == FORMAT_VERSION && update.level < current => Err(UpdateError::FormatDowngrade),
        UpgradeType::Upgrade if update.level < current => Err(UpdateError::ImplicitDowngrade),
        UpgradeType::SafeDowngrade | UpgradeType::UnsafeDowngrade if update.level > current => {
            Err(UpdateError::DowngradeToNewer)
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of records that these upgrades write in a cluster of format version 1.
    fn upgrade(levels: &[(&str, i16)]) -> Result<usize, CoordError> {
        let update = |&(name, level): &(&str, i16)| FeatureUpdate {
            name: name.to_owned(),
            level,
            upgrade_type: UpgradeType::Upgrade,
        };
        let updates: Vec<_> = levels.iter().map(update).collect();
        let decision = update_features(&MetadataImage::new(), &updates, BrokerId(1), false);
        decision.map(|decision| decision.records.len())
    }

    #[test]
    fn levels_that_older_releases_lack_require_format_version_2() {
        for level in [("share.version", 1), ("streams.version", 1), (SECURITY_VERSION, 2)] {
            assert!(
                upgrade(&[level]).unwrap_err().to_string().contains("brokerctl cluster finalize"),
                "{level:?}"
            );
            assert_eq!(upgrade(&[level, (FORMAT_VERSION, 2)]), Ok(2));
            assert!(upgrade(&[(FORMAT_VERSION, 2), level, (FORMAT_VERSION, 1)]).is_err());
        }
        assert_eq!(upgrade(&[(SECURITY_VERSION, 1), ("transaction.version", 2)]), Ok(2));
    }

    #[test]
    fn fixed_levels_are_accepted_but_not_stored() {
        assert_eq!(upgrade(&[("metadata.version", 33), ("kraft.version", 1)]), Ok(0));
        assert!(
            upgrade(&[("metadata.version", 34)])
                .unwrap_err()
                .to_string()
                .contains("only supports versions 33-33")
        );
    }
}
