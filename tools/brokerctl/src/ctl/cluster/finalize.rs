//! `brokerctl cluster finalize`: raises the format version, and the features that depend on it, after an
//! upgrade.

use std::collections::BTreeMap;
use std::io::Write;

use clap::Args;
use coord::metadata::decide::{FEATURES, FORMAT_VERSION};
use serde_json::json;
use storage::data_dir::FormatVersion;

use crate::ctl::{CtlError, GlobalArgs};

const NOTES: &str = "\
All nodes must be running the new release. Afterward, no node can be downgraded to a release that lacks the new format version.";

/// Options of `cluster finalize`.
#[derive(Debug, Args)]
#[command(after_help = NOTES)]
pub(crate) struct FinalizeArgs {
    /// Only check that all nodes support the new format version
    #[arg(long)]
    dry_run: bool,
}

pub(crate) fn run(args: &FinalizeArgs, global: &GlobalArgs, out: &mut dyn Write) -> Result<(), CtlError> {
    let mut client = global.client()?;
    let features = client.features()?;
    let feature = features.iter().find(|feature| feature.name == FORMAT_VERSION);
    let feature = feature.ok_or_else(|| {
        CtlError::Rejected(format!(
            "the broker does not support the feature {FORMAT_VERSION}; upgrade all nodes first"
        ))
    })?;
    let (from, to) = (feature.level.unwrap_or(feature.min), feature.max);
    let behind = features
        .iter()
        .filter(|feature| needs_finalizing(&feature.name) && feature.level < Some(feature.max));
    let mut levels: Vec<(&str, i16)> = behind.map(|feature| (feature.name.as_str(), feature.max)).collect();
    if !levels.is_empty() {
        client.upgrade_features(&levels, args.dry_run)?;
    }
    levels.retain(|(name, _)| *name != FORMAT_VERSION);
    if global.json {
        let features = BTreeMap::from_iter(levels);
        let result = json!({ "from": from, "to": to, "dry_run": args.dry_run, "features": features });
        return writeln!(out, "{result}").map_err(CtlError::stdout);
    }
    match args.dry_run {
        _ if from >= to && FormatVersion::from_level(to) < FormatVersion::NEWEST => writeln!(
            out,
            "the cluster already has format version {from}; upgrade all nodes to raise it to {}",
            FormatVersion::NEWEST
        ),
        _ if from >= to => writeln!(out, "the cluster already has format version {from}"),
        true => writeln!(out, "all nodes support format version {to}; the cluster has {from}"),
        false => writeln!(out, "raised the format version from {from} to {to}"),
    }
    .map_err(CtlError::stdout)?;
    let verb = if args.dry_run { "would raise" } else { "raised" };
    levels
        .iter()
        .try_for_each(|(name, level)| writeln!(out, "{verb} {name} to {level}"))
        .map_err(CtlError::stdout)
}

/// Whether the feature has levels that format version 1 does not allow.
fn needs_finalizing(name: &str) -> bool {
    FEATURES.iter().any(|feature| feature.name == name && feature.max_level_in_format_1 < feature.max_level)
}
