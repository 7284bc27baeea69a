//! CPU time of this process and of the broker, as reported by the kernel.

use std::fs;
use std::io;
use std::time::{Duration, Instant};

use serde::Serialize;

use crate::error::BenchError;

/// Cumulative CPU time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct CpuTime {
    user: Duration,
    system: Duration,
}

impl CpuTime {
    fn for_current_process() -> CpuTime {
        // SAFETY: `rusage` consists of integers, so all zeros is a valid value. The kernel writes only to
        // that struct.
        let usage = unsafe {
            let mut usage: libc::rusage = std::mem::zeroed();
            libc::getrusage(libc::RUSAGE_SELF, &mut usage);
            usage
        };
        let duration = |time: libc::timeval| {
            Duration::from_secs(time.tv_sec as u64) + Duration::from_micros(time.tv_usec as u64)
        };
        CpuTime { user: duration(usage.ru_utime), system: duration(usage.ru_stime) }
    }

    /// The CPU time of all threads of process `pid`.
    fn for_process(pid: u32) -> io::Result<CpuTime> {
        let text = fs::read_to_string(format!("/proc/{pid}/stat"))?;
        // SAFETY: the call takes no pointers.
        let ticks_per_second = unsafe { libc::sysconf(libc::_SC_CLK_TCK) };
        parse_stat(&text, ticks_per_second.max(1) as u64)
            .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "cannot parse its stat file in /proc"))
    }

    fn since(self, before: CpuTime) -> CpuTime {
        CpuTime {
            user: self.user.saturating_sub(before.user),
            system: self.system.saturating_sub(before.system),
        }
    }

    fn add(self, other: CpuTime) -> CpuTime {
        CpuTime { user: self.user + other.user, system: self.system + other.system }
    }
}

/// Parses fields 14 and 15 of `/proc/PID/stat`. The name in field 2 may contain spaces and parentheses.
fn parse_stat(text: &str, ticks_per_second: u64) -> Option<CpuTime> {
    let mut fields = text[text.rfind(')')? + 1..].split_ascii_whitespace().skip(11);
    let mut time = || {
        let ticks: u64 = fields.next()?.parse().ok()?;
        Some(Duration::from_secs_f64(ticks as f64 / ticks_per_second as f64))
    };
    Some(CpuTime { user: time()?, system: time()? })
}

/// The CPU usage of a process during a run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize)]
pub(crate) struct CpuCost {
    pub user_seconds: f64,
    pub system_seconds: f64,
    /// Total CPU time divided by elapsed time.
    pub cores: f64,
    /// Total CPU time per record; 0 without records.
    pub ns_per_record: f64,
    /// Total CPU time per GB of keys and values; 0 without any.
    pub seconds_per_gb: f64,
}

impl CpuCost {
    fn new(time: CpuTime, elapsed: Duration) -> CpuCost {
        let (user_seconds, system_seconds) = (time.user.as_secs_f64(), time.system.as_secs_f64());
        let cores = (user_seconds + system_seconds) / elapsed.as_secs_f64().max(1e-9);
        CpuCost { user_seconds, system_seconds, cores, ..CpuCost::default() }
    }

    fn with_unit_costs(self, records: u64, payload_bytes: u64) -> CpuCost {
        let ns_per = |count: u64| if count == 0 { 0.0 } else { self.seconds() * 1e9 / count as f64 };
        CpuCost { ns_per_record: ns_per(records), seconds_per_gb: ns_per(payload_bytes), ..self }
    }

    /// User plus system time.
    pub(crate) fn seconds(&self) -> f64 {
        self.user_seconds + self.system_seconds
    }
}

/// The CPU usage of this process and, with `--broker-pid`, of the broker.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize)]
pub(crate) struct CpuCosts {
    /// The load generator.
    pub generator: CpuCost,
    /// The sum over all broker processes.
    pub broker: Option<CpuCost>,
}

impl CpuCosts {
    /// Fills in the cost per record and per GB.
    pub(crate) fn with_unit_costs(self, records: u64, payload_bytes: u64) -> CpuCosts {
        CpuCosts {
            generator: self.generator.with_unit_costs(records, payload_bytes),
            broker: self.broker.map(|cost| cost.with_unit_costs(records, payload_bytes)),
        }
    }
}

/// Rejects process ids that do not exist or whose CPU time cannot be read.
pub(crate) fn check_processes(pids: &[u32]) -> Result<(), BenchError> {
    pids.iter().try_for_each(|pid| match CpuTime::for_process(*pid) {
        Ok(_) => Ok(()),
        Err(error) => Err(BenchError::Option(format!(
            "--broker-pid: cannot read the CPU time of process {pid}: {error}"
        ))),
    })
}

/// The CPU time counters at one instant.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CpuSnapshot {
    at: Instant,
    generator: CpuTime,
    broker: Option<CpuTime>,
}

impl CpuSnapshot {
    /// Reads the counters. `broker` lists the broker's process ids. If it is empty or one has exited, only
    /// this process is measured.
    pub(crate) fn now(broker: &[u32]) -> CpuSnapshot {
        let times: io::Result<Vec<CpuTime>> = broker.iter().map(|pid| CpuTime::for_process(*pid)).collect();
        let broker = times.ok().filter(|times| !times.is_empty());
        CpuSnapshot {
            at: Instant::now(),
            generator: CpuTime::for_current_process(),
            broker: broker.map(|times| times.into_iter().fold(CpuTime::default(), CpuTime::add)),
        }
    }

    /// The CPU usage since `before`.
    pub(crate) fn since(&self, before: &CpuSnapshot) -> CpuCosts {
        let elapsed = self.at - before.at;
        let broker = self.broker.zip(before.broker).map(|(now, then)| now.since(then));
        CpuCosts {
            generator: CpuCost::new(self.generator.since(before.generator), elapsed),
            broker: broker.map(|time| CpuCost::new(time, elapsed)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_name_with_spaces_and_parentheses_does_not_shift_the_fields() {
        let text = "42 (a (b) c) R 1 42 42 0 -1 4194304 100 0 0 0 250 50 0 0 20 0 1 0 5 1000 10";
        let time = parse_stat(text, 100).expect("a stat line");
        assert_eq!(time, CpuTime { user: Duration::from_millis(2500), system: Duration::from_millis(500) });
        assert_eq!(parse_stat("42 (cut) R 1", 100), None);
    }

    #[test]
    fn there_is_no_cost_per_record_without_records() {
        let cost = CpuCost { user_seconds: 2.0, ..CpuCost::default() }.with_unit_costs(0, 0);
        assert_eq!((cost.ns_per_record, cost.seconds_per_gb), (0.0, 0.0));
    }

    #[test]
    fn getrusage_and_proc_stat_both_report_cpu_time() {
        let pid = std::process::id();
        let before = CpuSnapshot::now(&[pid]);
        let mut sum = 0u64;
        // `/proc` reports CPU time in ticks of 10 ms.
        while CpuSnapshot::now(&[pid]).since(&before).broker.is_some_and(|cost| cost.seconds() < 0.02) {
            sum = std::hint::black_box(sum.wrapping_mul(31) + 1);
        }
        let costs = CpuSnapshot::now(&[pid]).since(&before);
        assert!(costs.generator.seconds() > 0.0 && costs.generator.cores > 0.0);
        let generator = costs.with_unit_costs(1000, 1_000_000_000).generator;
        assert!((generator.ns_per_record - generator.seconds() * 1e6).abs() < 1e-3);
        assert!((generator.seconds_per_gb - generator.seconds()).abs() < 1e-9);
        assert!(CpuSnapshot::now(&[]).since(&before).broker.is_none());
        check_processes(&[pid]).expect("this process exists");
        let error = check_processes(&[pid, u32::MAX]).expect_err("no such process").to_string();
        assert!(
            error.contains("--broker-pid: cannot read the CPU time of process 4294967295: No such file"),
            "{error}"
        );
    }
}
