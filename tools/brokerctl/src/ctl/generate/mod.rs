//! `brokerctl generate`: files for Prometheus and Grafana.
//!
//! - [`alerts`]: the Prometheus alert rules, which `docs/monitor.md` also lists;
//! - [`dashboard`]: the Grafana dashboard.

pub mod alerts;
pub mod dashboard;

use std::io::Write;

use clap::Subcommand;

use super::error::CtlError;

#[derive(Debug, Subcommand)]
pub enum GenerateCommand {
    /// Print Prometheus alert rules: 'brokerctl generate alert-rules > /etc/prometheus/broker.rules.yml'
    AlertRules {
        /// Name of the Prometheus job that scrapes the brokers
        #[arg(long, default_value = "broker")]
        job: String,
    },
    /// Print a Grafana dashboard as JSON, ready to import
    GrafanaDashboard,
}

pub(super) fn run(command: &GenerateCommand, out: &mut dyn Write) -> Result<(), CtlError> {
    let text = match command {
        GenerateCommand::AlertRules { job } => alerts::rules(job),
        GenerateCommand::GrafanaDashboard => dashboard::json(),
    };
    out.write_all(text.as_bytes()).map_err(CtlError::stdout)
}
