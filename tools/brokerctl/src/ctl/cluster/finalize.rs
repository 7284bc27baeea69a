//! `brokerctl cluster finalize`: raises the format version after an upgrade.

use std::io::Write;

use clap::Args;
use coord::metadata::decide::FORMAT_VERSION;
use serde_json::json;

use crate::ctl::{CtlError, GlobalArgs};

const NOTES: &str = "\
All nodes must be running the new release. Afterward, no node can be downgraded to a release that lacks the new format version.";

/// Options of `cluster finalize`.
#[derive(Debug, Args)]
#[command(after_help = NOTES)]
pub struct FinalizeArgs {
    /// Only check that all nodes support the new format version
    #[arg(long)]
    dry_run: bool,
}

pub fn run(args: &FinalizeArgs, global: &GlobalArgs, out: &mut dyn Write) -> Result<(), CtlError> {
    let mut client = global.client()?;
    let feature = client.features()?.into_iter().find(|feature| feature.name == FORMAT_VERSION);
    let feature = feature.ok_or_else(|| {
        CtlError::Refused(format!(
            "the broker does not support the feature {FORMAT_VERSION}; upgrade all nodes first"
        ))
    })?;
    let (from, to) = (feature.level.unwrap_or(feature.min), feature.max);
    if from < to {
        client.upgrade_feature(FORMAT_VERSION, to, args.dry_run)?;
    }
    match (global.json, args.dry_run) {
        (true, _) => writeln!(out, "{}", json!({ "from": from, "to": to, "dry_run": args.dry_run })),
        _ if from >= to => writeln!(out, "the cluster already has format version {from}"),
        (_, true) => writeln!(out, "all nodes support format version {to}; the cluster has {from}"),
        (_, false) => writeln!(out, "raised the format version from {from} to {to}"),
    }
    .map_err(CtlError::stdout)
}
