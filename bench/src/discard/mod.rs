//! `bench discard`: a minimal Kafka server that discards all records.
//!
//! It acknowledges Produce requests immediately and serves Fetch requests from memory. A run against it
//! measures the load generator, the protocol and loopback TCP, which gives an upper bound for any broker.
//!
//! | module | contents |
//! |---|---|
//! | `log` | the generated log that every partition serves |
//! | `server` | connections and request handlers |

mod log;
mod server;

use crate::error::BenchError;
use crate::executor;
use crate::payload::{FillerKind, SizeDistribution};
use crate::{terminal, units};

use log::PreparedLog;
use server::Server;

/// Options of `bench discard`.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct DiscardArgs {
    /// Address to listen on; port 0 picks a free port
    #[arg(long, default_value = "127.0.0.1:9192")]
    listen: String,
    /// Number of partitions reported for every topic
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    partitions: u32,
    /// CPU core that serves all connections [default: the first core]
    #[arg(long)]
    core: Option<usize>,
    /// Size of the generated log that consumers read; all partitions share one copy in memory
    #[arg(long, default_value = "256MiB", value_parser = units::parse_size)]
    log_bytes: usize,
    /// Record value size in the generated log, as in 'bench produce'
    #[arg(long, default_value = "1KiB")]
    size: SizeDistribution,
    /// Record batch size in the generated log
    #[arg(long, default_value = "64KiB", value_parser = units::parse_size)]
    batch_bytes: usize,
}

/// Runs `bench discard`, until it is killed.
pub(crate) fn run(args: &DiscardArgs) -> Result<(), BenchError> {
    let core = match args.core {
        Some(core) => executor::choose_cores(Some(&[core]))?[0],
        None => executor::allowed_cores()?.first().copied().unwrap_or_default(),
    };
    if args.log_bytes > 8 << 30 || args.batch_bytes > 64 << 20 {
        return Err(BenchError::Option(
            "--log-bytes must be at most 8GiB and --batch-bytes at most 64MiB".to_owned(),
        ));
    }
    let log = PreparedLog::new(args.size.clone(), FillerKind::Text, args.batch_bytes, args.log_bytes);
    let server = Server::bind(&args.listen, args.partitions, Some(core), log)?;
    terminal::print(&format!("{}\n", server.address))?;
    server.serve()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Starts a server on a detached thread and returns its address.
    fn start() -> String {
        let sizes = "200".parse().expect("a size");
        let log = PreparedLog::new(sizes, FillerKind::Text, 8 << 10, 100 << 10);
        let server = Server::bind("127.0.0.1:0", 3, None, log).expect("a free port");
        let address = server.address.clone();
        std::thread::spawn(move || server.serve());
        address
    }

    #[test]
    fn every_produced_record_is_acknowledged() {
        let address = start();
        for options in [
            "--rate 2k --partitions 3",
            "--rate 2k --idempotent --producers 2 --compression lz4",
            "--rate 2k --acks 0",
        ] {
            let report = crate::produce::tests::produce_to(&address, options);
            assert_eq!((report.records, report.unfinished), (2000, 0), "{options}");
            assert!(report.errors.is_empty(), "{:?}", report.errors);
        }
    }

    #[test]
    fn with_acks_0_the_rate_is_never_reported_as_sustained() {
        let report = crate::produce::tests::produce_to(&start(), "--rate 100 --acks 0");
        assert_ne!(report.sustained, Some(true));
        assert!(report.remarks.iter().any(|remark| remark.starts_with("--acks 0")), "{:?}", report.remarks);
    }

    #[test]
    fn with_fan_out_each_consumer_reads_everything() {
        let address = start();
        let [shared, fan_out] = ["", "--fan-out"].map(|option| {
            crate::consume::tests::consume_from(&address, &format!("--from beginning --consumers 5 {option}"))
        });
        assert!(shared.records > 0 && fan_out.verification.is_some_and(|verification| verification.is_ok()));
        assert_eq!(fan_out.records, 5 * shared.records);
    }

    #[test]
    fn served_records_pass_verification() {
        let address = start();
        for options in ["", "--connections 2"] {
            let report = crate::consume::tests::consume_from(
                &address,
                &format!("--from beginning --partition-max-bytes 20KiB --fetch-max-bytes 20KiB {options}"),
            );
            let verification = report.verification.as_ref().expect("verified");
            assert!(verification.is_ok() && verification.checked == report.records, "{verification:?}");
            assert!(report.records > 3 * 400, "{}", report.records);
            assert_eq!(report.reconnects, 0, "a finished connection must not restart the other");
        }
    }
}
