//! Hardware limits: loopback TCP, durable journal and segment writes, direct reads, CRC-32C and TLS.
//!
//! A broker's result depends as much on the machine as on the broker. Each limit is a minimal benchmark of
//! one step that every produce or fetch performs. The ratio of a result to these limits is comparable across
//! machines.

mod baseline;
mod crc;
mod disk_read;
mod journal;
mod scratch;
mod segments;
mod tcp;
mod tls;

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use protocol::table::{self, Column};
use serde::{Deserialize, Serialize};

use crate::error::BenchError;
use crate::input::read_json;
use crate::{sys, terminal, units};

pub(crate) use journal::JournalLimit;
pub(crate) use tls::TlsLimit;

/// Options of `bench limits` and `--with-limits`.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct LimitsArgs {
    /// Directory for temporary files, on the disk that the broker uses
    #[arg(long, visible_alias = "dir", value_name = "DIR", default_value = ".")]
    pub limits_dir: PathBuf,
    /// Measurement time per limit
    #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = parse_seconds)]
    pub limits_seconds: Duration,
    /// The two CPU cores used for the TCP measurements [default: the first and the last core]
    #[arg(long, value_name = "CORES", value_parser = parse_pair)]
    pub limits_cores: Option<(usize, usize)>,
    /// Records per second for the baseline: a minimal server that receives, fsyncs and acknowledges each
    /// record
    #[arg(long, value_name = "RATE", default_value = "1k", value_parser = parse_rate)]
    pub limits_rate: u32,
}

fn parse_seconds(text: &str) -> Result<Duration, String> {
    match units::parse_duration(text).map_err(|error| error.to_string())? {
        duration if duration >= Duration::from_millis(1) => Ok(duration),
        _ => Err(format!("duration must be at least 1ms, got '{text}'")),
    }
}

fn parse_pair(text: &str) -> Result<(usize, usize), String> {
    match units::parse_cores(text).map_err(|error| error.to_string())?.as_slice() {
        [first] => Ok((*first, *first)),
        [first, second] => Ok((*first, *second)),
        _ => Err(format!("expected one or two cores, got '{text}'")),
    }
}

fn parse_rate(text: &str) -> Result<u32, String> {
    match units::parse_rate(text).map_err(|error| error.to_string())? {
        units::Rate::PerSecond(rate) if (1.0..=1e6).contains(&rate) => Ok(rate as u32),
        _ => Err(format!("rate must be between 1 and 1M, got '{text}'")),
    }
}

fn usual_rate() -> u32 {
    1000
}

/// The limits of this machine.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Limits {
    /// The cores used.
    pub cores: Vec<usize>,
    /// One loopback TCP stream with 1 MiB writes and one core on each side.
    pub tcp_bytes_per_second: f64,
    /// Median round-trip time of 100 bytes over loopback TCP, with blocking sockets.
    pub ping_pong_p50_ns: u64,
    pub ping_pong_p99_ns: u64,
    /// Synced direct writes to a zero-filled file.
    pub journal: Vec<JournalLimit>,
    /// Synced direct writes of 1 MiB to preallocated space, in four files concurrently; 0 in older results.
    #[serde(default)]
    pub segments_bytes_per_second: f64,
    /// The baseline's rate of 1 KiB records per second, for the next six fields; 1,000 in older results.
    #[serde(default = "usual_rate")]
    pub synced_record_rate: u32,
    /// Median baseline latency: from a record's intended send time until a minimal server has received,
    /// written, synced and acknowledged it.
    #[serde(default)]
    pub synced_record_p50_ns: u64,
    #[serde(default)]
    pub synced_record_p99_ns: u64,
    #[serde(default)]
    pub synced_record_p999_ns: u64,
    /// Median baseline latency during sequential direct reads of 256 KiB, with one read in flight.
    #[serde(default)]
    pub beside_reads_p50_ns: u64,
    #[serde(default)]
    pub beside_reads_p99_ns: u64,
    #[serde(default)]
    pub beside_reads_p999_ns: u64,
    /// The throughput of those background reads.
    #[serde(default)]
    pub reads_beside_bytes_per_second: f64,
    /// Sequential direct reads of 1 MiB, several in flight.
    pub disk_read_bytes_per_second: f64,
    /// CRC-32C over 1 MiB in cache, one core.
    pub crc32c_bytes_per_second: f64,
    /// TLS throughput of one core with 16 KiB records; empty in older results.
    #[serde(default)]
    pub tls: Vec<TlsLimit>,
    /// Caveats, such as a file system without direct I/O.
    pub remarks: Vec<String>,
}

impl Limits {
    /// Measures all limits. Takes about twelve times `--limits-seconds`.
    pub(crate) fn measure(args: &LimitsArgs) -> Result<Limits, BenchError> {
        let limit_error = |name: &str| {
            let name = name.to_owned();
            move |source| BenchError::Limit { name, source }
        };
        let allowed = sys::allowed_cores().map_err(limit_error("the available CPU cores"))?;
        let cores = match (args.limits_cores, allowed.first(), allowed.last()) {
            (Some(pair), ..) => pair,
            (None, Some(first), Some(last)) => (*first, *last),
            (None, ..) => (0, 0),
        };
        let mut limits = Limits { cores: vec![cores.0, cores.1], ..Limits::default() };
        limits.tcp_bytes_per_second =
            tcp::stream(cores, args.limits_seconds).map_err(limit_error("loopback TCP"))?;
        let round_trips =
            tcp::ping_pong(cores, args.limits_seconds).map_err(limit_error("the TCP round-trip time"))?;
        limits.ping_pong_p50_ns = round_trips.value_at_quantile(0.5);
        limits.ping_pong_p99_ns = round_trips.value_at_quantile(0.99);
        limits
            .measure_disk(args, cores)
            .map_err(limit_error(&format!("disk performance in {}", args.limits_dir.display())))?;
        limits.crc32c_bytes_per_second = crc::measure(args.limits_seconds);
        limits.tls = tls::measure(cores, args.limits_seconds).map_err(limit_error("TLS throughput"))?;
        Ok(limits)
    }

    fn measure_disk(&mut self, args: &LimitsArgs, cores: (usize, usize)) -> io::Result<()> {
        let scratch = scratch::ScratchFile::zero_filled(&args.limits_dir)?;
        self.journal = journal::measure(&scratch, args.limits_seconds, &mut self.remarks)?;
        self.segments_bytes_per_second =
            segments::measure(&args.limits_dir, args.limits_seconds, &mut self.remarks)?;
        let file = scratch.open(libc::O_DSYNC, &mut self.remarks)?;
        let baseline = || baseline::measure(&file, cores, args.limits_rate, args.limits_seconds);
        self.synced_record_rate = args.limits_rate;
        let latencies = baseline()?;
        self.synced_record_p50_ns = latencies.value_at_quantile(0.5);
        self.synced_record_p99_ns = latencies.value_at_quantile(0.99);
        self.synced_record_p999_ns = latencies.value_at_quantile(0.999);
        let read_file =
            disk_read::ReadFile::create(&args.limits_dir, args.limits_seconds, &mut self.remarks)?;
        self.disk_read_bytes_per_second = read_file.measure(args.limits_seconds)?;
        let (latencies, reads) = read_file.with_background_reads(baseline)?;
        self.beside_reads_p50_ns = latencies.value_at_quantile(0.5);
        self.beside_reads_p99_ns = latencies.value_at_quantile(0.99);
        self.beside_reads_p999_ns = latencies.value_at_quantile(0.999);
        self.reads_beside_bytes_per_second = reads;
        Ok(())
    }

    /// Reads the output of `bench limits --json`.
    pub(crate) fn read(path: &Path) -> Result<Limits, BenchError> {
        read_json(path, "the output of 'bench limits --json'")
    }

    /// The highest throughput of all journal write modes.
    pub(crate) fn journal_bytes_per_second(&self) -> f64 {
        self.journal.iter().map(|journal| journal.bytes_per_second).fold(0.0, f64::max)
    }

    /// The lowest median latency of all journal write modes; `None` if they were not measured.
    pub(crate) fn journal_p50_ns(&self) -> Option<u64> {
        self.journal.iter().map(|journal| journal.p50_ns).min()
    }

    /// The limit for a cipher suite such as `TLS13_AES_256_GCM_SHA384`.
    pub(crate) fn tls_limit(&self, suite: &str) -> Option<&TlsLimit> {
        self.tls.iter().find(|limit| suite.contains(&limit.cipher))
    }

    /// The limits as a table.
    pub(crate) fn render(&self) -> String {
        let mut out = String::new();
        let columns = [Column::left(2, 38), Column::left(1, 0)];
        let mut row = |name: &str, value: String| out.push_str(&table::row(&columns, &[name, &value]));
        row("loopback TCP, one stream", units::bytes_per_second(self.tcp_bytes_per_second));
        row(
            "loopback TCP, 100 B round trip",
            format!(
                "p50 {}   p99 {}",
                units::nanos(self.ping_pong_p50_ns),
                units::nanos(self.ping_pong_p99_ns)
            ),
        );
        for limit in &self.journal {
            row(
                &format!("write {} + {}", units::bytes(limit.write_bytes as f64), limit.sync),
                format!(
                    "{}   p50 {}   p99 {}",
                    units::bytes_per_second(limit.bytes_per_second),
                    units::nanos(limit.p50_ns),
                    units::nanos(limit.p99_ns)
                ),
            );
        }
        if self.segments_bytes_per_second > 0.0 {
            let write = units::bytes(segments::WRITE_BYTES as f64);
            row(
                &format!("write {write} + fsync, {} new files", segments::WRITERS),
                units::bytes_per_second(self.segments_bytes_per_second),
            );
        }
        if self.synced_record_p50_ns > 0 {
            row(
                &format!("baseline: {} receive, fsync, ack", units::bytes(baseline::RECORD_BYTES as f64)),
                format!(
                    "{}/s   p50 {}   p99 {}   p99.9 {}",
                    self.synced_record_rate,
                    units::nanos(self.synced_record_p50_ns),
                    units::nanos(self.synced_record_p99_ns),
                    units::nanos(self.synced_record_p999_ns)
                ),
            );
        }
        row(
            &format!(
                "read {}, {} in flight",
                units::bytes(disk_read::READ_BYTES as f64),
                disk_read::READS_IN_FLIGHT
            ),
            units::bytes_per_second(self.disk_read_bytes_per_second),
        );
        if self.beside_reads_p50_ns > 0 {
            row(
                &format!("baseline during {} reads", units::bytes(disk_read::BACKGROUND_READ_BYTES as f64)),
                format!(
                    "{}/s   p50 {}   p99 {}   p99.9 {}   reads {}",
                    self.synced_record_rate,
                    units::nanos(self.beside_reads_p50_ns),
                    units::nanos(self.beside_reads_p99_ns),
                    units::nanos(self.beside_reads_p999_ns),
                    units::bytes_per_second(self.reads_beside_bytes_per_second)
                ),
            );
        }
        row("CRC-32C, one core", units::bytes_per_second(self.crc32c_bytes_per_second));
        for limit in &self.tls {
            let cipher = limit.cipher.replace('_', "-");
            let mut pair = |name: &str, encrypted, decrypted| {
                let [encrypted, decrypted] = [encrypted, decrypted].map(units::bytes_per_second);
                row(&format!("TLS, {cipher}, {name}"), format!("encrypt {encrypted}   decrypt {decrypted}"));
            };
            pair("one core", limit.encrypt_bytes_per_second, limit.decrypt_bytes_per_second);
            if limit.encrypt_and_send_bytes_per_second > 0.0 {
                pair(
                    "with TCP",
                    limit.encrypt_and_send_bytes_per_second,
                    limit.receive_and_decrypt_bytes_per_second,
                );
            }
        }
        for remark in &self.remarks {
            row("note", remark.clone());
        }
        out
    }
}

pub(crate) fn run(args: &LimitsArgs, json: bool) -> Result<(), BenchError> {
    let limits = Limits::measure(args)?;
    if json {
        let text = serde_json::to_string_pretty(&limits).expect("limits hold only plain values");
        terminal::print(&(text + "\n"))
    } else {
        terminal::print(&limits.render())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_limit_is_measured_and_shown() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let args = LimitsArgs {
            limits_dir: dir.path().to_owned(),
            limits_seconds: Duration::from_millis(20),
            limits_cores: None,
            limits_rate: 2000,
        };
        let limits = Limits::measure(&args).expect("this machine can be measured");
        assert!(limits.tcp_bytes_per_second > 1e6);
        assert!(limits.ping_pong_p50_ns > 0 && limits.ping_pong_p50_ns <= limits.ping_pong_p99_ns);
        assert!(limits.disk_read_bytes_per_second > 1e6);
        assert!(limits.beside_reads_p50_ns > 0 && limits.beside_reads_p50_ns <= limits.beside_reads_p99_ns);
        assert!(limits.reads_beside_bytes_per_second > 1e6);
        assert!(limits.crc32c_bytes_per_second > 1e6);
        assert_eq!(limits.journal.len(), 4);
        let encrypted = limits.tls_limit("TLS13_AES_256_GCM_SHA384").expect("measured");
        assert!(encrypted.encrypt_bytes_per_second > 1e6 && encrypted.decrypt_bytes_per_second > 1e6);
        assert!(encrypted.encrypt_and_send_bytes_per_second > 1e6);
        assert!(encrypted.receive_and_decrypt_bytes_per_second > 1e6);
        assert!(limits.tls_limit("TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256").is_some());
        assert!(limits.tls_limit("TLS13_CHACHA20_POLY1305_SHA256").is_none());
        assert!(limits.segments_bytes_per_second > 1e6);
        assert!(
            limits.synced_record_p50_ns > 0 && limits.synced_record_p50_ns <= limits.synced_record_p99_ns
        );
        assert!(limits.journal.iter().all(|limit| limit.bytes_per_second > 0.0));
        let text = limits.render();
        assert!(text.contains("baseline: 1.00 KiB receive, fsync, ack"), "{text}");
        assert_eq!(text.matches(" 2000/s ").count(), 2, "{text}");
        assert!(text.contains("baseline during 256 KiB reads"), "{text}");
        assert!(text.contains("1.00 MiB + fsync, 4 new files"), "{text}");
        assert!(text.contains("TLS, AES-128-GCM, one core"), "{text}");
        assert!(text.contains("TLS, AES-128-GCM, with TCP"), "{text}");
        assert!(text.contains("4.00 KiB + fdatasync") && text.contains("1.00 MiB + O_DSYNC"), "{text}");
        let leftover_files = std::fs::read_dir(dir.path()).expect("readable").count();
        assert_eq!(leftover_files, 0, "a file was left behind");

        let path = dir.path().join("limits.json");
        std::fs::write(&path, serde_json::to_vec(&limits).expect("plain values")).expect("writable");
        let read = Limits::read(&path).expect("valid JSON");
        assert_eq!(read.render(), text);
        std::fs::write(&path, b"{").expect("writable");
        assert!(Limits::read(&path).expect_err("truncated").to_string().contains("limits.json"));
    }

    #[test]
    fn a_zero_measurement_time_is_rejected() {
        assert_eq!(parse_seconds("250ms"), Ok(Duration::from_millis(250)));
        assert_eq!(parse_seconds("0").expect_err("too short"), "duration must be at least 1ms, got '0'");
    }
}
