//! Tests of the `bench` process: unwritable outputs, interrupts and kills.

use std::fs::{File, OpenOptions};
use std::io::{BufRead, BufReader, pipe};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};

use fake_broker::FakeBroker;

fn bench(line: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_bench"));
    command.args(line.split_whitespace()).stdout(Stdio::null()).stderr(Stdio::null());
    command
}

/// A pipe whose read end is closed.
fn closed_pipe() -> Stdio {
    let (reader, writer) = pipe().expect("a pipe");
    drop(reader);
    writer.into()
}

/// An output on which every write fails with ENOSPC.
fn full_disk() -> Stdio {
    OpenOptions::new().write(true).open("/dev/full").expect("/dev/full").into()
}

fn status(command: &mut Command) -> ExitStatus {
    command.status().expect("bench starts")
}

/// A `bench discard` process, which is killed on drop.
struct Discard {
    process: Child,
    address: String,
}

impl Discard {
    fn start() -> Discard {
        let mut process = bench("discard --listen 127.0.0.1:0 --partitions 2")
            .stdout(Stdio::piped())
            .spawn()
            .expect("bench starts");
        let mut address = String::new();
        let stdout = process.stdout.take().expect("piped");
        BufReader::new(stdout).read_line(&mut address).expect("its address");
        Discard { process, address: address.trim().to_owned() }
    }

    fn produce(&self, options: &str) -> Command {
        let address = &self.address;
        bench(&format!(
            "produce --bootstrap {address} --partitions 2 --rate 1k --warmup 0 --duration 1s {options}"
        ))
    }

    /// Runs `bench produce`, saves its JSON result in `dir`, and returns the path.
    fn save_result(&self, dir: &Path) -> PathBuf {
        let result = dir.join("a.json");
        let mut run = self.produce("--json");
        assert!(status(run.stdout(File::create(&result).expect("writable"))).success());
        result
    }
}

impl Drop for Discard {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[test]
fn a_closed_pipe_is_not_an_error() {
    let discard = Discard::start();
    let dir = tempfile::tempdir().expect("a temporary directory");
    let result = discard.save_result(dir.path());
    let result = result.display();
    for line in [
        format!("compare {result} {result}"),
        format!("compare {result} {result} --json"),
        format!("limits --limits-dir {} --limits-seconds 5ms", dir.path().display()),
        format!("limits --limits-dir {} --limits-seconds 5ms --json", dir.path().display()),
    ] {
        assert!(status(bench(&line).stdout(closed_pipe())).success(), "{line}");
    }
    for options in ["", "--json"] {
        let mut run = discard.produce(options);
        assert!(status(run.stdout(closed_pipe()).stderr(closed_pipe())).success(), "produce {options}");
    }
}

#[test]
fn a_result_that_cannot_be_written_is_an_error() {
    let discard = Discard::start();
    let dir = tempfile::tempdir().expect("a temporary directory");
    let result = discard.save_result(dir.path());
    let line = format!("compare {0} {0}", result.display());
    let output = bench(&line).stdout(full_disk()).stderr(Stdio::piped()).output().expect("bench starts");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(1) && errors.contains("cannot write stdout"), "{errors}");
    // Neither the progress lines nor the result can be written.
    let code = status(discard.produce("").stdout(full_disk()).stderr(full_disk())).code();
    assert_eq!(code, Some(1));
}

#[test]
fn an_unwritable_stderr_does_not_cause_a_panic() {
    assert!(!Path::new("/nowhere").exists());
    let code = status(bench("compare /nowhere/a /nowhere/b").stderr(full_disk())).code();
    assert_eq!(code, Some(1));
}

#[test]
fn a_run_reports_that_it_waits_for_an_offline_partition() {
    let broker = FakeBroker::start().with_topic("t", 2);
    broker.set_online("t", 1, false);
    let line = format!("produce --bootstrap {} --topic t --rate 1k --warmup 0 --duration 1s", broker.address);
    let mut run = bench(&line).stderr(Stdio::piped()).spawn().expect("bench starts");
    let mut lines = BufReader::new(run.stderr.take().expect("piped")).lines().map_while(Result::ok);
    let first = lines.next().expect("a line");
    broker.set_online("t", 1, true);
    let rest: Vec<String> = lines.collect();
    assert!(run.wait().expect("bench exits").success(), "{first} {rest:?}");
    assert!(first.contains("for every partition of 't' to have a leader"), "{first}");
}

#[test]
fn a_development_build_warns_that_its_results_are_distorted() {
    let discard = Discard::start();
    let output = discard.produce("").stderr(Stdio::piped()).output().expect("bench starts");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert_eq!(errors.contains("a development build distorts results"), cfg!(debug_assertions), "{errors}");
}

fn interrupt(process: &Child) {
    assert!(status(Command::new("kill").args(["-INT", &process.id().to_string()])).success());
}

#[test]
fn an_interrupted_run_reports_partial_results() {
    let discard = Discard::start();
    for command in [
        "produce --warmup 0 --rate 1k",
        "produce --rate max --linger-ms 60000",
        "consume --from beginning --warmup 0",
    ] {
        let line = format!("{command} --bootstrap {} --duration 600s --json", discard.address);
        let mut run =
            bench(&line).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("bench starts");
        let progress = BufReader::new(run.stderr.take().expect("piped")).lines();
        // The third progress line is the first after the default warm-up.
        let seconds = if line.contains("--warmup 0") { 1 } else { 3 };
        assert_eq!(progress.take(seconds).filter_map(Result::ok).count(), seconds, "{line}");
        interrupt(&run);
        let output = run.wait_with_output().expect("bench exits");
        assert!(output.status.success(), "{line}: {:?}", output.status);
        let report: serde_json::Value = serde_json::from_slice(&output.stdout).expect("a report");
        assert!(report["records"].as_u64().expect("a number") > 0, "{line}");
        assert!(report["seconds"].as_f64().expect("a number") < 600.0, "{line}");
        let remarks = report["remarks"].to_string();
        assert!(remarks.contains("interrupted after"), "{line}: {remarks}");
    }
}

#[test]
fn a_consumer_of_an_idle_topic_suggests_reading_from_the_beginning_while_it_runs() {
    let discard = Discard::start();
    let line = format!("consume --bootstrap {} --duration 60s --quiet --json", discard.address);
    let mut run = bench(&line).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("bench starts");
    let mut lines = BufReader::new(run.stderr.take().expect("piped")).lines().map_while(Result::ok);
    let first = lines.next().expect("a line");
    interrupt(&run);
    let rest: Vec<String> = lines.collect();
    let output = run.wait_with_output().expect("bench exits");
    assert!(first.contains("no new records in 'bench'") && first.contains("--from beginning"), "{first}");
    assert!(
        String::from_utf8_lossy(&output.stdout).contains("interrupted after"),
        "the hint came at the end"
    );
    assert!(matches!(&rest[..], [error] if error.contains("--from beginning")), "{rest:?}");
}

#[test]
fn killing_bench_limits_leaves_no_files() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut run = bench(&format!("limits --limits-dir {} --limits-seconds 500ms", dir.path().display()))
        .spawn()
        .expect("bench starts");
    let descriptors = format!("/proc/{}/fd", run.id());
    let has_unlinked_file = || {
        let links = std::fs::read_dir(&descriptors).expect("bench is running").flatten();
        let mut targets = links.filter_map(|link| std::fs::read_link(link.path()).ok());
        targets
            .any(|target| target.starts_with(dir.path()) && target.to_string_lossy().ends_with(" (deleted)"))
    };
    while !has_unlinked_file() {
        assert_eq!(run.try_wait().expect("a child"), None, "bench exited without a scratch file");
        std::thread::yield_now();
    }
    run.kill().expect("a child");
    run.wait().expect("a child");
    assert_eq!(std::fs::read_dir(dir.path()).expect("readable").count(), 0);
}

#[test]
fn a_password_in_an_address_is_redacted() {
    let output =
        bench("produce -b ann:hunter2@127.0.0.1:1").stderr(Stdio::piped()).output().expect("bench starts");
    let error = String::from_utf8(output.stderr).expect("text");
    assert!(error.contains("--bootstrap") && !error.contains("hunter2"), "{error}");
}
