//! The options and the reporting steps that the load-generating commands share.

use std::collections::BTreeMap;
use std::fs::OpenOptions;
use std::io;
use std::path::{Path, PathBuf};

use client_security::ConnectArgs;

use crate::error::BenchError;
use crate::limits::{Limits, LimitsArgs};
use crate::report::{OutputArgs, Report};
use crate::units;

/// Options that select the cluster, the topic and the cores.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct TargetArgs {
    #[command(flatten)]
    pub connect: ConnectArgs,
    /// Topic name
    #[arg(long, default_value = "bench")]
    pub topic: String,
    /// Connections per broker for each producer or consumer
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
    pub connections: u16,
    /// CPU cores that generate the load, such as 1, 0-3 or 0,2 [default: the last core]
    #[arg(long, value_name = "CORES")]
    pub cores: Option<String>,
    /// Busy-poll instead of sleeping: removes the client's wake-up time from latencies, but uses 100% of each
    /// core
    #[arg(long)]
    pub spin: bool,
    /// Report the CPU time of these local processes as broker CPU time
    #[arg(long, value_name = "PID", value_delimiter = ',')]
    pub broker_pid: Vec<u32>,
}

impl TargetArgs {
    /// The cores to run on.
    pub(crate) fn cores(&self) -> Result<Vec<usize>, BenchError> {
        let requested = match &self.cores {
            None => None,
            Some(text) => Some(
                units::parse_cores(text).map_err(|error| BenchError::Option(format!("--cores: {error}")))?,
            ),
        };
        crate::executor::choose_cores(requested.as_deref())
    }

    /// The settings for the report, excluding the connection settings.
    pub(crate) fn settings(&self) -> BTreeMap<&'static str, String> {
        let cores = self.cores.clone().unwrap_or_else(|| "last".to_owned());
        BTreeMap::from([
            ("topic", self.topic.clone()),
            ("connections", self.connections.to_string()),
            ("cores", cores),
            ("spin", self.spin.to_string()),
        ])
    }
}

/// Options for comparing a run with the hardware limits.
#[derive(Debug, Clone, clap::Args)]
#[command(next_help_heading = "Hardware limits")]
pub(crate) struct WithLimitsArgs {
    /// Measure the hardware limits before the run and report the results relative to them
    #[arg(long)]
    pub with_limits: bool,
    /// Report the results relative to the limits in FILE, written by 'bench limits --json'
    #[arg(long, value_name = "FILE", conflicts_with = "with_limits")]
    pub limits: Option<PathBuf>,
    #[command(flatten)]
    how: LimitsArgs,
}

impl WithLimitsArgs {
    /// Reads or measures the limits, if the options request them.
    pub(crate) fn resolve(&self) -> Result<Option<Limits>, BenchError> {
        match &self.limits {
            Some(path) => Limits::read(path).map(Some),
            None => self.with_limits.then(|| Limits::measure(&self.how)).transpose(),
        }
    }
}

/// Runs `measure` and writes the report to all requested outputs. Unwritable outputs are detected before the
/// run.
pub(crate) fn measure_and_report(
    output: &OutputArgs,
    limits: &WithLimitsArgs,
    has_consumers: bool,
    measure: impl FnOnce() -> Result<Report, BenchError>,
) -> Result<(), BenchError> {
    check_outputs(output, has_consumers)?;
    let limits = limits.resolve()?;
    let mut report = measure()?;
    if let Some(limits) = limits {
        report.compare_with(limits);
    }
    report.emit(output, &mut io::stdout().lock())?;
    report.verdict()
}

/// Checks that all output files are writable, without overwriting earlier results.
fn check_outputs(output: &OutputArgs, has_consumers: bool) -> Result<(), BenchError> {
    for path in output.files(has_consumers) {
        probe(&path).map_err(|source| BenchError::Output { path, source })?;
    }
    Ok(())
}

/// Checks that `path` is writable without modifying it.
fn probe(path: &Path) -> io::Result<()> {
    let mut options = OpenOptions::new();
    options.append(true);
    match options.open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            options.create(true).open(path)?;
            // If `path` was a dangling symbolic link, remove the new target and keep the link.
            std::fs::remove_file(path.canonicalize()?)
        }
        outcome => outcome.map(drop),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn output(hgrm: &Path, html: Option<&Path>) -> OutputArgs {
        OutputArgs { json: false, hgrm: Some(hgrm.to_owned()), html: html.map(Path::to_owned), quiet: true }
    }

    #[test]
    fn checking_the_outputs_changes_no_files() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let (old, new, link) = (dir.path().join("old.hgrm"), dir.path().join("new"), dir.path().join("link"));
        fs::write(&old, "an earlier result").expect("writable");
        std::os::unix::fs::symlink(&new, &link).expect("a link");
        check_outputs(&output(&old, Some(&link)), true).expect("all can be written");
        assert_eq!(fs::read(&old).expect("still there"), b"an earlier result");
        assert!(link.is_symlink() && !new.exists());
        assert_eq!(fs::read_dir(dir.path()).expect("readable").count(), 2, "the old file and the link");
    }

    #[test]
    fn every_output_file_is_checked() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = dir.path().join("a.hgrm");
        // Not even root can open a directory for writing.
        fs::create_dir(dir.path().join("a.end-to-end.hgrm")).expect("writable");
        check_outputs(&output(&path, None), false).expect("no consumers, no such file");
        let error = check_outputs(&output(&path, None), true).expect_err("a directory").to_string();
        assert!(error.contains("a.end-to-end.hgrm"), "{error}");
        let missing = dir.path().join("missing/a.html");
        let error =
            check_outputs(&output(&path, Some(&missing)), false).expect_err("no directory").to_string();
        assert!(error.contains("missing/a.html"), "{error}");
    }
}
