//! `brokerctl znodes import`: makes a subtree of the target equal to that of the source.
//!
//! The source is read completely before anything is written. Paths at which the target exposes cluster
//! metadata are never written, znodes modified on the target are replaced only with `--overwrite`, and znodes
//! are deleted only with `--delete`. Every remaining difference is reported and fails the command.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::time::{SystemTime, UNIX_EPOCH};

use clap::Args;
use coord::znode::path;
use protocol::client::text::printable;
use protocol::zookeeper::{CreateMode, ErrorCode, NodeCopy, NodeKind, Op, OpCode, Request};
use serde_json::json;

use super::dump::{KINDS_UNKNOWN, MASKED_ACL};
use super::server::{Entry, History, Node, Server};
use crate::ctl::CtlError;
use crate::zookeeper::ZookeeperError;

/// Digits at the end of a sequential node's name.
const SEQUENCE_DIGITS: usize = 10;

/// Options of `import`.
#[derive(Debug, Args)]
pub(super) struct ImportArgs {
    /// Source server as HOST:PORT, or "-" to read a dump from standard input
    pub from: String,
    /// Import only this znode and its descendants
    #[arg(default_value = "/")]
    pub path: String,
    /// Import under this chroot path, for clients that connect to HOST:PORT/PATH
    #[arg(long, value_name = "PATH", default_value = "/")]
    pub into: String,
    /// Also replace znodes that were modified on the target
    #[arg(long)]
    pub overwrite: bool,
    /// Delete znodes that do not exist on the source, except direct children of /
    #[arg(long)]
    pub delete: bool,
    /// Digest credentials for the source, if they differ from --auth
    #[arg(long, value_name = "USER:PASSWORD")]
    pub source_auth: Option<String>,
    /// TLS and SASL settings for the source, in the format of --command-config
    #[arg(long, value_name = "FILE")]
    pub source_config: Option<std::path::PathBuf>,
}

/// The outcome of an import.
#[derive(Debug, Default)]
pub(super) struct Report {
    copied: u64,
    updated: u64,
    unchanged: u64,
    deleted: u64,
    skipped: u64,
    /// Paths at which the target differs from the source, each with the reason.
    problems: Vec<(String, String)>,
    notes: Vec<&'static str>,
}

impl Report {
    /// Prints the report, and fails if it has problems.
    pub(super) fn print(&self, as_json: bool, out: &mut dyn Write) -> Result<(), CtlError> {
        let Report { copied, updated, unchanged, deleted, skipped, problems, notes } = self;
        let mut lines = Vec::new();
        if as_json {
            let problems: Vec<_> =
                problems.iter().map(|(path, reason)| json!({ "path": path, "reason": reason })).collect();
            let report = json!({
                "copied": copied, "updated": updated, "known": unchanged, "deleted": deleted, "left_out": skipped,
                "problems": problems, "notes": notes,
            });
            lines.push(report.to_string());
        } else {
            lines.extend(
                problems.iter().map(|(path, reason)| printable(&format!("{path}: {reason}")).into_owned()),
            );
            // That note has been printed to standard error as a warning.
            let notes = notes.iter().filter(|note| **note != KINDS_UNKNOWN);
            lines.extend(notes.map(|note| format!("Note: {note}.")));
            lines.push(format!(
                "{copied} znodes copied, {updated} updated, {unchanged} unchanged, {deleted} deleted, {skipped} skipped (ephemeral or built-in)."
            ));
        }
        let printed = lines.iter().try_for_each(|line| writeln!(out, "{line}")).map_err(CtlError::stdout);
        match problems.first() {
            None => printed,
            Some((path, reason)) => Err(CtlError::Rejected(format!(
                "the import is incomplete: {} problem(s), the first at {path}: {reason}",
                problems.len()
            ))),
        }
    }
}

/// The failure to import one node.
enum Failure {
    /// The problem is reported, and the import continues.
    Problem(String),
    Fatal(CtlError),
}

impl From<ZookeeperError> for Failure {
    fn from(error: ZookeeperError) -> Failure {
        let ZookeeperError::Rejected { code, .. } = error else { return Failure::Fatal(error.into()) };
        let reason = match code {
            ErrorCode::NO_AUTH => "permission denied on the target (see --auth)",
            ErrorCode::NO_NODE => {
                "the parent znode does not exist on the target; import it, or create it with 'znodes set'"
            }
            ErrorCode::INVALID_ACL => {
                "the target rejects its ACL; the broker supports the schemes world, ip, digest, sasl and x509"
            }
            ErrorCode::QUOTA_EXCEEDED => "a quota, zookeeper_memory or the disk is exhausted on the target",
            _ => "rejected by the target",
        };
        Failure::Problem(format!("{reason} [{}]", code.name()))
    }
}

fn problem<T>(reason: &str) -> Result<T, Failure> {
    Err(Failure::Problem(reason.to_owned()))
}

struct Import<'a> {
    args: &'a ImportArgs,
    target: &'a mut Server,
    /// The names of each node's children at the source.
    children: BTreeMap<&'a str, BTreeSet<&'a str>>,
    /// Source paths that exist at the target, and whether their sequence counters there include all their
    /// children.
    present: BTreeMap<&'a str, bool>,
    report: Report,
}

/// Imports the entries that are within the requested path.
pub(super) fn import(
    mut entries: Vec<Entry>,
    args: &ImportArgs,
    target: &mut Server,
) -> Result<Report, CtlError> {
    entries.retain(|(path, _)| path::is_within(path, &args.path));
    // Each node is followed by all its descendants, which RestoreNode relies on for read-only parents.
    entries.sort_by(|(a, _), (b, _)| a.split('/').cmp(b.split('/')));
    if let Some(pair) = entries.windows(2).find(|pair| pair[0].0 == pair[1].0) {
        return Err(CtlError::Data(format!(
            "duplicate path {} in the dump; nothing was imported",
            pair[0].0
        )));
    }
    if entries.is_empty() {
        return Err(CtlError::NotFound(format!("the source has no znode at or below {}", args.path)));
    }
    let mut children: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for (parent, name) in entries.iter().filter_map(|(path, _)| path::split(path)) {
        children.entry(parent).or_default().insert(name);
    }
    let mut import = Import { args, target, children, present: BTreeMap::new(), report: Report::default() };
    let mut remaining = &entries[..];
    while let Some(((path, node), rest)) = remaining.split_first() {
        remaining = rest;
        let mut reason = match import.import_node(path, node, *path == entries[0].0) {
            Ok(()) => continue,
            Err(Failure::Fatal(error)) => return Err(error),
            Err(Failure::Problem(reason)) => reason,
        };
        let descendants = rest.iter().take_while(|(other, _)| path::is_within(other, path)).count();
        if descendants > 0 && !import.present.contains_key(path.as_str()) {
            reason += &format!("; also skipped {descendants} descendant(s)");
            remaining = &rest[descendants..];
        }
        import.report.problems.push((path.clone(), reason));
    }
    import.finish(&entries)
}

impl<'a> Import<'a> {
    fn target_path(&self, source: &str) -> String {
        match (self.args.into.as_str(), source) {
            ("/", path) | (path, "/") => path.to_owned(),
            (into, source) => format!("{into}{source}"),
        }
    }

    fn import_node(
        &mut self,
        source: &'a str,
        node: &Result<Node, String>,
        is_root: bool,
    ) -> Result<(), Failure> {
        let node = node
            .as_ref()
            .map_err(|reason| Failure::Problem(format!("cannot be read from the source: {reason}")))?;
        let is_transient = matches!(node.kind, Some(NodeKind::Ephemeral | NodeKind::Generated));
        if is_transient && is_root {
            return problem("ephemeral znodes and a broker's cluster metadata cannot be imported");
        }
        if is_transient || (source != "/" && path::is_built_in(source)) {
            self.report.skipped += 1;
            return Ok(());
        }
        let path = self.target_path(source);
        if self.target.is_reserved(&path) {
            return problem(
                "this path is reserved for the broker's cluster metadata; use --into, or start the broker with zookeeper_kafka=false",
            );
        }
        if path != source && path::is_within(source, path::ZOOKEEPER) {
            return problem("quotas are not moved by --into; set them again for the new paths");
        }
        let existing = match self.target.read(&path) {
            // A parent of the cluster's metadata, such as `/config`, that is not stored yet.
            Ok((Node { kind: Some(NodeKind::Generated), .. }, _)) => None,
            Ok(existing) => Some(existing),
            Err(ZookeeperError::Rejected { code: ErrorCode::NO_NODE, .. }) => None,
            Err(error) => {
                // The node's children may still be accessible.
                self.present.insert(source, false);
                return Err(error.into());
            }
        };
        if existing.is_some() {
            self.present.insert(source, false);
        }
        if node.has_masked_acl() {
            return problem(MASKED_ACL);
        }
        match existing {
            None => {
                self.write(source, &path, &self.desired(source, node, None), None)?;
                self.report.copied += 1;
            }
            Some((existing, names)) => {
                self.update(source, &path, node, &existing)?;
                self.handle_extra_children(source, &path, &names)?;
            }
        }
        self.present.insert(source, true);
        Ok(())
    }

    /// Returns the desired state of the node on the target. Metadata that the source lacks is taken from the
    /// target.
    fn desired(&self, source: &str, node: &Node, existing: Option<&Node>) -> Node {
        let target_history = existing.and_then(|existing| existing.history);
        let mut history = node.history.unwrap_or_else(|| {
            let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
            let now_ms = i64::try_from(now.as_millis()).unwrap_or(i64::MAX);
            let current = target_history.unwrap_or(History {
                created_ms: now_ms,
                modified_ms: now_ms,
                ..History::default()
            });
            let differs = existing.is_some_and(|existing| existing.data != node.data);
            History {
                version: current.version.wrapping_add(differs.into()),
                modified_ms: if differs { now_ms } else { current.modified_ms },
                sequence: self.children.get(source).map_or(0, min_sequence),
                ..current
            }
        });
        let sequences = [history.sequence, target_history.map_or(0, |current| current.sequence)];
        history.sequence = sequences[0].cast_unsigned().max(sequences[1].cast_unsigned()).cast_signed();
        let kind = node.kind.or(existing.and_then(|existing| existing.kind));
        match existing {
            // An untouched root must not replace the ACL of the target's, and servers count the usage of
            // quotas themselves.
            Some(existing) if is_untouched_root(source, node) || is_quota_usage(source) => {
                let history = target_history.map(|current| History { sequence: history.sequence, ..current });
                Node { history, ..existing.clone() }
            }
            _ => Node { kind, history: Some(history), ..node.clone() },
        }
    }

    fn update(&mut self, source: &'a str, path: &str, node: &Node, existing: &Node) -> Result<(), Failure> {
        if existing.kind == Some(NodeKind::Ephemeral) {
            return problem("the target has an ephemeral znode at this path");
        }
        let desired = self.desired(source, node, Some(existing));
        let has_same_content = (&desired.data, &desired.acl) == (&existing.data, &existing.acl);
        if desired == *existing || (has_same_content && !self.target.has_extensions) {
            *(if source == "/" { &mut self.report.skipped } else { &mut self.report.unchanged }) += 1;
            return Ok(());
        }
        if existing.has_masked_acl() {
            return problem(MASKED_ACL);
        }
        let is_conflict = match (node.history, desired.history, existing.history) {
            _ if is_untouched_root(path, existing) => false,
            (Some(_), Some(source_history), Some(target_history)) => {
                was_changed_at_target((&desired, source_history), (existing, target_history))
            }
            _ => !has_same_content,
        };
        if is_conflict && !self.args.overwrite {
            return problem(
                "differs from the source and may be newer on the target; use --overwrite to replace it",
            );
        }
        self.write(source, path, &desired, Some(existing))?;
        let is_only_counter = is_untouched_root(source, node);
        *(if is_only_counter { &mut self.report.skipped } else { &mut self.report.updated }) += 1;
        Ok(())
    }

    fn write(
        &mut self,
        source: &str,
        path: &str,
        node: &Node,
        existing: Option<&Node>,
    ) -> Result<(), Failure> {
        let (data, acl, kind) =
            (node.data.as_deref(), node.acl.clone(), node.kind.unwrap_or(NodeKind::Persistent));
        let History { version, acl_version, sequence, created_ms, modified_ms } =
            node.history.unwrap_or_default();
        let mut requests = Vec::new();
        if self.target.has_extensions {
            let is_counted =
                path::split(source).is_some_and(|(parent, _)| self.present.get(parent) == Some(&true));
            requests.push(Request::RestoreNode(NodeCopy {
                path,
                data,
                acl,
                kind,
                version,
                acl_version,
                creations: sequence,
                created_ms,
                modified_ms,
                is_counted,
            }));
        } else if let Some(existing) = existing {
            let change = Request::Op(Op::SetData { path, data, version: -1 });
            requests.extend((existing.data != node.data).then_some(change));
            requests.extend((existing.acl != node.acl).then_some(Request::SetAcl { path, acl, version: -1 }));
        } else {
            let (kind, mode, ttl_ms) = match kind {
                NodeKind::Container => (OpCode::CREATE_CONTAINER, CreateMode::Container, None),
                NodeKind::TimeToLive(ms) => {
                    (OpCode::CREATE_TTL, CreateMode::TimeToLive { is_sequential: false }, Some(ms))
                }
                _ => (OpCode::CREATE, CreateMode::Persistent { is_sequential: false }, None),
            };
            requests.push(Request::Op(Op::Create { kind, path, data, acl, flags: mode.flags(), ttl_ms }));
        }
        match requests.iter().try_for_each(|request| self.target.client.call(request, |_| ())) {
            // Servers close the connection if a request is too large.
            Err(error @ ZookeeperError::Connection { .. }) => {
                Err(Failure::Fatal(CtlError::Unreachable(format!(
                    "the import stopped at {path} ({} bytes): {error}; if the znode is too large, raise zookeeper_frame_bytes_max on the target",
                    data.map_or(0, <[u8]>::len)
                ))))
            }
            written => Ok(written?),
        }
    }

    /// Reports or deletes the children that exist only on the target. Children of the root are ignored: they
    /// belong to other applications.
    fn handle_extra_children(&mut self, source: &str, path: &str, names: &[String]) -> Result<(), Failure> {
        let source_children = self.children.get(source);
        let is_extra = |name: &&String| {
            path != "/" && !source_children.is_some_and(|children| children.contains(name.as_str()))
        };
        let extras: Vec<String> = names.iter().filter(is_extra).map(|name| path::child(path, name)).collect();
        for extra in extras {
            match self.remove_extra(&extra) {
                Err(Failure::Problem(reason)) => self.report.problems.push((extra, reason)),
                other => other?,
            }
        }
        Ok(())
    }

    fn remove_extra(&mut self, root: &str) -> Result<(), Failure> {
        if self.target.read(root).is_ok_and(|(node, _)| node.kind == Some(NodeKind::Generated)) {
            return Ok(());
        }
        let mut entries = Vec::new();
        let walked = self.target.walk(root, &mut |(path, node)| {
            entries.push((path, node.is_ok_and(|node| node.kind == Some(NodeKind::Ephemeral))));
            Ok(())
        });
        match (walked, &entries[..]) {
            (Err(CtlError::NotFound(_)), _) | (Ok(()), [(_, true)]) => return Ok(()),
            (walked, _) => walked.map_err(Failure::Fatal)?,
        }
        if !self.args.delete {
            return problem("exists only on the target; use --delete to remove it");
        }
        if entries.iter().any(|(_, is_ephemeral)| *is_ephemeral) {
            return problem(
                "exists only on the target, but has ephemeral descendants owned by live sessions",
            );
        }
        for (path, _) in entries.iter().rev() {
            self.target.client.call(&Request::Op(Op::Delete { path, version: -1 }), |_| ())?;
            self.report.deleted += 1;
        }
        Ok(())
    }

    /// Completes the report with the metadata that these two servers could not transfer.
    fn finish(mut self, entries: &[Entry]) -> Result<Report, CtlError> {
        let is_imported = |path: &str| self.present.get(path) == Some(&true);
        let nodes = entries.iter().filter(|(path, _)| is_imported(path));
        let nodes: Vec<_> = nodes.filter_map(|(path, node)| Some((path, node.as_ref().ok()?))).collect();
        if nodes.iter().any(|(_, node)| node.kind.is_none()) {
            self.report.notes.push(KINDS_UNKNOWN);
        }
        if nodes.iter().any(|(_, node)| node.history.is_none()) {
            self.report.notes.push(
                "the dump has no versions or timestamps; sequence counters are derived from the znode names",
            );
        }
        if self.target.has_extensions {
            return Ok(self.report);
        }
        self.report.notes.push("the target cannot set timestamps");
        for (source, node) in nodes {
            let path = self.target_path(source);
            let is_equal = match self.target.read(&path) {
                Ok((existing, _)) => {
                    let numbers = |node: &Node| {
                        node.history.map(|history| (history.version, history.acl_version, history.sequence))
                    };
                    numbers(&self.desired(source, node, Some(&existing))) == numbers(&existing)
                }
                Err(ZookeeperError::Rejected { .. }) => false,
                Err(error) => return Err(error.into()),
            };
            if !is_equal {
                let reason = "copied, but the target cannot set its versions and sequence counter";
                self.report.problems.push((source.clone(), reason.to_owned()));
            }
        }
        Ok(self.report)
    }
}

/// Whether the target's node may have a change that the source's lacks.
fn was_changed_at_target(
    (source, source_history): (&Node, History),
    (target, target_history): (&Node, History),
) -> bool {
    // A copy keeps its creation time. If the times differ, the target may have created the node itself, and
    // versions are not comparable.
    if source_history.created_ms != target_history.created_ms
        && (&source.data, &source.acl, source.kind) != (&target.data, &target.acl, target.kind)
    {
        return true;
    }
    let was_recreated = source_history.created_ms > target_history.modified_ms;
    let is_data_newer = target_history.version > source_history.version
        || (source.data != target.data
            && (target_history.version == source_history.version
                || target_history.modified_ms > source_history.modified_ms));
    let is_acl_newer = target_history.acl_version > source_history.acl_version
        || (source.acl != target.acl && target_history.acl_version == source_history.acl_version);
    !was_recreated && (is_data_newer || is_acl_newer)
}

fn is_untouched_root(path: &str, node: &Node) -> bool {
    path == "/"
        && node.data.as_deref().unwrap_or_default().is_empty()
        && node.acl == [protocol::zookeeper::Acl::OPEN]
        && node.history.is_none_or(|history| (history.version, history.acl_version) == (0, 0))
}

fn is_quota_usage(path: &str) -> bool {
    path::is_within(path, path::QUOTA) && path.ends_with("/zookeeper_stats")
}

/// The lowest sequence counter that cannot generate a duplicate of these child names.
fn min_sequence(names: &BTreeSet<&str>) -> i32 {
    let after = |name: &&str| {
        let digits = name.get(name.len().checked_sub(SEQUENCE_DIGITS)?..)?;
        let number = digits.parse::<i32>().ok().filter(|_| digits.bytes().all(|byte| byte.is_ascii_digit()));
        number?.checked_add(1)
    };
    names.iter().filter_map(after).fold(i32::try_from(names.len()).unwrap_or(i32::MAX), i32::max)
}
