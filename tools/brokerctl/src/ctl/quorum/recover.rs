//! `brokerctl quorum recover`: rebuilds the quorum from the data directory of a stopped node.

use std::borrow::Borrow;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::{Path, PathBuf};

use clap::Args;
use coord::quorum::{JournalRecord, recover};
use coord::recovery::{Survivor, recoveries_before};
use coord::types::BrokerId;
use serde_json::json;
use storage::{data_dir, record_log};

use crate::ctl::table::{count_text, list_text};
use crate::ctl::{CtlError, GlobalArgs};

const NOTES: &str = "\
Stop all surviving nodes, and run the command on each of them without --execute. Then run it with --execute on only one: the one \
with the highest term and, among those, the highest index. That node becomes the only voter.

If a node reports that it has committed metadata that the quorum has lost, choose that node, whatever its term.";

const LOG_FILE: &str = "metadata.log";
const MAX_LISTED_NAMES: usize = 20;

/// Options of `quorum recover`.
#[derive(Debug, Args)]
#[command(after_help = NOTES)]
pub(crate) struct RecoverArgs {
    /// The data directory of a stopped node
    data_dir: PathBuf,
    /// Rewrite the metadata log instead of only showing what may be lost
    #[arg(long)]
    execute: bool,
}

pub(crate) fn run(args: &RecoverArgs, global: &GlobalArgs, out: &mut dyn Write) -> Result<(), CtlError> {
    let path = args.data_dir.join(LOG_FILE);
    let unusable =
        |reason: String| CtlError::Rejected(format!("cannot recover from {}: {reason}", path.display()));
    // Opening the directory would create it.
    fs::metadata(&path).map_err(|error| unusable(error.to_string()))?;
    let _lock = data_dir::open(&args.data_dir).map_err(|error| unusable(error.to_string()))?;
    let identity =
        broker_config::identity::read(&args.data_dir).map_err(|error| unusable(error.to_string()))?;
    let node_id =
        BrokerId(identity.ok_or_else(|| unusable("meta.properties is missing".to_owned()))?.node_id);
    let survivor = read(&path).map_err(|error| unusable(error.to_string()))?;
    let report = Report::new(&survivor, node_id);
    if !global.json {
        report.write(out).map_err(CtlError::stdout)?;
    }
    let backup =
        path.with_extension(format!("log.before-recovery-{}", recoveries_before(survivor.last.index) + 1));
    if args.execute {
        replace(&path, &backup, &survivor.rebuild(node_id)).map_err(|error| unusable(error.to_string()))?;
    }
    match (global.json, args.execute) {
        (true, _) => writeln!(out, "{}", report.json(args.execute)),
        (false, false) => writeln!(out, "No changes were made. Add --execute to make node {node_id} the only voter."),
        (false, true) => writeln!(
            out,
            "Node {node_id} is now the only voter; its former log is {}.\nStart it first, then the other nodes, and add voters with 'brokerctl quorum add'.",
            backup.display()
        ),
    }
    .map_err(CtlError::stdout)
}

fn read(path: &Path) -> Result<Survivor, Box<dyn std::error::Error>> {
    let records = record_log::decode_file(path, &fs::read(path)?.into())?;
    let records: Result<Vec<_>, _> = records.iter().map(|bytes| JournalRecord::decode(bytes)).collect();
    Ok(Survivor::read(&records.and_then(recover)?)?)
}

/// Replaces the log atomically, with a file of the same owner.
fn replace(path: &Path, backup: &Path, records: &[JournalRecord]) -> io::Result<()> {
    let encoded: Vec<Vec<u8>> = records.iter().map(JournalRecord::encode).collect();
    let content = record_log::encode_file(path, &encoded).map_err(io::Error::other)?;
    let (new, owner) = (path.with_extension("log.new"), fs::metadata(path)?);
    for (target, content) in [(backup, &fs::read(path)?), (&new, &content)] {
        let mut file = File::options().write(true).create(true).truncate(true).mode(0o600).open(target)?;
        fchown(&file, Some(owner.uid()), Some(owner.gid()))?;
        file.write_all(content)?;
        file.sync_all()?;
    }
    fs::rename(new, path)?;
    File::open(path.with_file_name("."))?.sync_all()
}

fn truncated_list(names: &[impl Borrow<str>]) -> String {
    let more = if names.len() > MAX_LISTED_NAMES { ", and more: see --json" } else { "" };
    names[..names.len().min(MAX_LISTED_NAMES)].join(", ") + more
}

/// The facts that the operator needs to choose a node and to assess the possible loss.
struct Report<'a> {
    survivor: &'a Survivor,
    node_id: BrokerId,
    other_voters: Vec<i32>,
    /// Partitions whose complete replicas are all on the other voters.
    at_risk: Vec<String>,
}

impl<'a> Report<'a> {
    fn new(survivor: &'a Survivor, node_id: BrokerId) -> Self {
        let others = survivor.members.voters.iter().filter(|id| **id != node_id);
        let mut other_voters: Vec<i32> = others.map(|id| id.0).collect();
        other_voters.sort_unstable();
        let mut at_risk = Vec::new();
        for topic in survivor.image.topics() {
            for (index, state) in topic.indexed_partitions() {
                if state.complete_replicas().all(|id| other_voters.contains(&id.0)) {
                    at_risk.push(format!("{}-{index}", topic.name));
                }
            }
        }
        Report { survivor, node_id, other_voters, at_risk }
    }

    fn topic_names(&self) -> Vec<&str> {
        self.survivor.image.topics().filter(|topic| !topic.is_internal()).map(|topic| &*topic.name).collect()
    }

    fn json(&self, is_executed: bool) -> serde_json::Value {
        let Survivor { last, image, .. } = self.survivor;
        json!({
            "node": self.node_id.0, "cluster_id": protocol::uuid_text(image.cluster_id()), "term": last.term, "index": last.index,
            "topics": image.topic_count(), "other_voters": self.other_voters, "partitions_at_risk": self.at_risk,
            "topic_names": self.topic_names(), "executed": is_executed,
        })
    }

    fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        let Survivor { last, image, .. } = self.survivor;
        let (cluster, topics) =
            (protocol::uuid_text(image.cluster_id()), count_text(image.topic_count(), "topic"));
        writeln!(
            out,
            "node {}   cluster {cluster}   term {}   index {}   {topics}",
            self.node_id, last.term, last.index
        )?;
        writeln!(out, "topics: {}", truncated_list(&self.topic_names()))?;
        if let Some(reason) = &self.survivor.conflict {
            writeln!(out, "later entries are dropped: {reason}")?;
            writeln!(out, "other nodes may have them too: rename their metadata.log before you start them")?;
        }
        writeln!(out, "voters that lose their vote: {}\n\nWhat may be lost:", list_text(&self.other_voters))?;
        writeln!(
            out,
            "- Metadata changes that this node did not receive: topics, configs, users, ACLs and reassignments."
        )?;
        writeln!(
            out,
            "- Records that were acknowledged after a replica left the ISR, if this node did not learn that it left."
        )?;
        writeln!(
            out,
            "- If this node was restored from a backup, all newer records. Prefer a node that was not."
        )?;
        if !self.at_risk.is_empty() {
            let count = count_text(self.at_risk.len(), "partition");
            let names = truncated_list(&self.at_risk);
            writeln!(out, "- Records of {count} with no in-sync replica outside those voters: {names}.")?;
            writeln!(
                out,
                "  They stay offline until one of those nodes returns, or until an unclean election."
            )?;
        }
        writeln!(out)
    }
}
