//! Tests that run `brokerctl` command lines against a fake broker.

use std::time::{Duration, Instant};

use clap::{CommandFactory, Parser};

use fake_broker::FakeBroker;

use super::{Cli, run};

const NOT_LEADER: i16 = 6;

/// Runs one command line with `input`. Returns its output, or the exit code and error message.
fn brokerctl(broker: &FakeBroker, line: &str, input: impl AsRef<[u8]>) -> Result<String, (u8, String)> {
    let words = ["brokerctl", "--bootstrap", &broker.address].into_iter().chain(line.split(' '));
    let cli = Cli::try_parse_from(words).map_err(|error| (2, error.to_string()))?;
    let mut out = Vec::new();
    run(&cli, &mut input.as_ref(), &mut out).map_err(|error| (error.exit_code(), error.to_string()))?;
    Ok(String::from_utf8(out).expect("the tests print text"))
}

#[test]
fn the_command_line_is_consistent() {
    Cli::command().debug_assert();
}

#[test]
fn lines_round_trip_with_keys_and_headers() {
    let broker = FakeBroker::start().with_topic("t", 1);
    brokerctl(&broker, "produce t -K : -H from=test", "a:one\nb:two:three\n").expect("written");
    let output = brokerctl(&broker, r"consume t --format %o/%k/%s/%h\n", "").expect("read");
    assert_eq!(output, "0/a/one/from=test\n1/b/two:three/from=test\n");
}

#[test]
fn lines_round_trip_with_every_codec_and_with_idempotence() {
    for options in ["-z gzip", "-z snappy", "-z lz4", "-z zstd", "--idempotent", "--acks 1"] {
        let broker = FakeBroker::start().with_topic("t", 1);
        brokerctl(&broker, &format!("produce t {options}"), "one\n\ntwo").expect("written");
        assert_eq!(brokerctl(&broker, "consume t", "").expect("read"), "one\n\ntwo\n", "{options}");
    }
}

#[test]
fn equal_keys_go_to_the_same_partition_and_a_partition_can_be_chosen() {
    let broker = FakeBroker::start().with_topic("t", 4);
    brokerctl(&broker, "produce t --key k", "1\n2\n3\n").expect("written");
    let output = brokerctl(&broker, r"consume t --format %p", "").expect("read");
    assert!(output.len() == 3 && output.chars().all(|partition| output.starts_with(partition)), "{output}");
    brokerctl(&broker, "produce t --partition 3", "x\n").expect("written");
    assert!(brokerctl(&broker, "consume t --partition 3", "").expect("read").ends_with("x\n"));
}

#[test]
fn consume_honors_from_and_count() {
    let broker = FakeBroker::start().with_topic("t", 1);
    brokerctl(&broker, "produce t", "a\nb\nc\nd\n").expect("written");
    for (options, lines) in [
        ("--from 2", "c\nd\n"),
        ("--from -1", "d\n"),
        ("--from earliest --count 2", "a\nb\n"),
        ("--from latest", ""),
        ("--follow --count 4", "a\nb\nc\nd\n"),
    ] {
        assert_eq!(
            brokerctl(&broker, &format!("consume t {options}"), "").expect("read"),
            lines,
            "{options}"
        );
    }
}

#[test]
fn json_output_shows_null_keys_and_values() {
    let broker = FakeBroker::start().with_topic("t", 1);
    brokerctl(&broker, "produce t -K : --null-empty --null NULL", "k:\nNULL:no key\n").expect("written");
    let output = brokerctl(&broker, "--json consume t", "").expect("read");
    let rows: Vec<serde_json::Value> =
        output.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
    assert_eq!((&rows[0]["key"], &rows[0]["value"]), (&"k".into(), &serde_json::Value::Null));
    assert_eq!((&rows[1]["key"], &rows[1]["value"]), (&serde_json::Value::Null, &"no key".into()));
    assert_eq!(rows[1]["offset"], 1);
}

#[test]
fn topics_are_created_listed_described_and_deleted() {
    let broker = FakeBroker::start();
    assert_eq!(
        brokerctl(&broker, "topic create orders --partitions 3", "").expect("created"),
        "orders: created\n"
    );
    let listed = brokerctl(&broker, "topic list", "").expect("listed");
    assert!(
        listed.lines().nth(1).is_some_and(|row| row.starts_with("orders") && row.contains('3')),
        "{listed}"
    );
    let described = brokerctl(&broker, "topic describe orders", "").expect("described");
    assert_eq!(described.lines().count(), 5, "{described}");
    let (code, message) = brokerctl(&broker, "topic create orders", "").expect_err("exists");
    assert!(code == 1 && message.contains("TOPIC_ALREADY_EXISTS"), "{message}");
    brokerctl(&broker, "topic create orders --if-not-exists", "").expect("no failure");
    assert_eq!(brokerctl(&broker, "topic delete orders", "").expect("deleted"), "orders: deleted\n");
    let (code, message) = brokerctl(&broker, "topic describe orders", "").expect_err("gone");
    assert!(code == 4 && message.contains("'orders'"), "{message}");
}

#[test]
fn produce_retries_after_a_transient_error_and_a_disconnect() {
    let broker = FakeBroker::start().with_topic("t", 1);
    broker.reject_next(&[NOT_LEADER]);
    broker.disconnect_before_append(1);
    brokerctl(&broker, "produce t", "once\n").expect("written at the third try");
    assert_eq!(brokerctl(&broker, "consume t", "").expect("read"), "once\n");
    assert_eq!((broker.produce_count(), broker.log("t", 0).map(|log| log.end)), (2, Some(1)));
}

#[test]
fn a_topic_is_described_during_a_leader_change() {
    let broker = FakeBroker::start().with_topic("t", 1);
    broker.reject_list_offsets(2);
    assert!(brokerctl(&broker, "topic describe t", "").expect("retried").contains("1 partition"));
}

#[test]
fn a_record_whose_acknowledgement_is_lost_is_not_written_twice() {
    let broker = FakeBroker::start().with_topic("t", 1);
    broker.disconnect_after_append(1);
    brokerctl(&broker, "produce t", "once\n").expect("written at the second try");
    assert_eq!(brokerctl(&broker, "consume t", "").expect("read"), "once\n");
    assert_eq!(broker.produce_count(), 2);
}

#[test]
fn failures_have_their_own_exit_codes() {
    let broker = FakeBroker::start().with_topic("t", 1);
    let code = |line: &str| brokerctl(&broker, line, "x\n").expect_err("fails").0;
    assert_eq!(code("consume missing"), 4);
    assert_eq!(code("consume t --partition 7"), 4);
    assert_eq!(code("consume t --format %q"), 2);
    assert_eq!(code("produce t --acks 2"), 2);
    assert_eq!(code("produce t --file /does/not/exist"), 5);
    assert_eq!(code("log dump /does/not/exist"), 5);
    broker.reject_next(&[10]);
    assert_eq!(code("produce t"), 1, "MESSAGE_TOO_LARGE is not retriable");
    let listener = std::net::TcpListener::bind(("127.0.0.1", 0)).expect("a free port");
    let closed_address = listener.local_addr().expect("bound").to_string();
    drop(listener);
    assert_eq!(code(&format!("topic list --bootstrap {closed_address}")), 3);
}

#[test]
fn an_unknown_topic_error_suggests_a_similar_name() {
    let broker = FakeBroker::start().with_topic("orders", 1).with_topic("payments", 1);
    let (code, message) = brokerctl(&broker, "consume ordres", "").expect_err("misspelt");
    assert_eq!((code, message.as_str()), (4, "topic 'ordres' does not exist; did you mean 'orders'?"));
    let (_, message) = brokerctl(&broker, "topic delete greetings", "").expect_err("unknown topic");
    assert_eq!(message, "topic 'greetings' does not exist");
}

#[test]
fn several_topics_are_read_together() {
    let broker = FakeBroker::start().with_topic("a", 1).with_topic("b", 2);
    brokerctl(&broker, "produce a", "one\n").expect("written");
    brokerctl(&broker, "produce b --partition 1", "two\n").expect("written");
    assert_eq!(
        brokerctl(&broker, r"consume a b --format %t-%p:%s\n", "").expect("read"),
        "a-0:one\nb-1:two\n"
    );
    assert_eq!(brokerctl(&broker, "consume a b --partition 0", "").expect_err("ambiguous").0, 2);
}

#[test]
fn json_output_can_be_produced_again() {
    let broker = FakeBroker::start().with_topic("a", 2).with_topic("b", 2);
    brokerctl(&broker, "produce a -K : -H h=1 --null NULL --partition 1", "k:v\nk:NULL\n").expect("written");
    let saved = brokerctl(&broker, "--json consume a", "").expect("read");
    brokerctl(&broker, "produce b --json-input", &saved).expect("written");
    let copied = brokerctl(&broker, "--json consume b", "").expect("read");
    assert_eq!(copied, saved.replace("\"topic\":\"a\"", "\"topic\":\"b\""));
    let (code, message) =
        brokerctl(&broker, "produce b --json-input", "{\"value\":1}\n{\n").expect_err("invalid JSON");
    assert!(code == 1 && message.starts_with("record 2 of the input: "), "{message}");
}

#[test]
fn records_before_an_invalid_line_are_produced_and_counted() {
    let broker = FakeBroker::start().with_topic("t", 1);
    for (options, input) in [
        ("--value-type int32", "1\n2\nthree\n4\n"),
        ("--json-input", "{\"value\":1}\n\n{\"value\":2}\n{\"Value\":3}\n{\"value\":4}\n"),
        ("--json-input", "{\"value\":1}\n{\"value\":2}\n{\"value\":3,\"partition\":7}\n"),
        ("-K :", "k:1\nk:2\n3\n"),
    ] {
        let before = broker.log("t", 0).map_or(0, |log| log.end);
        let (_, message) =
            brokerctl(&broker, &format!("produce t {options}"), input).expect_err("a bad line");
        assert!(message.ends_with("; 2 records were produced"), "{options}: {message}");
        assert_eq!(broker.log("t", 0).map(|log| log.end), Some(before + 2), "{options}");
    }
}

#[test]
fn bom_and_crlf_are_stripped_unless_the_input_is_binary() {
    let broker = FakeBroker::start().with_topic("t", 1).with_topic("b", 1);
    let saved = "\u{feff}one\r\n\r\ntwo \r\nthree";
    brokerctl(&broker, "produce t", saved).expect("written");
    assert_eq!(brokerctl(&broker, "consume t", "").expect("read"), "one\n\ntwo \nthree\n");
    brokerctl(&broker, "produce b --binary", saved).expect("written");
    assert_eq!(brokerctl(&broker, "consume b", "").expect("read"), format!("{saved}\n"));
    let (code, message) = brokerctl(&broker, "produce t", "one\rtwo\r").expect_err("no line feeds");
    assert!(code == 1 && message.contains("carriage returns alone"), "{message}");
    let utf_16: Vec<u8> = "\u{feff}one\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    let (code, message) = brokerctl(&broker, "produce t", &utf_16).expect_err("UTF-16");
    assert!(code == 1 && message.contains("UTF-16") && message.contains("--binary"), "{message}");
}

#[test]
fn topic_auto_creation_is_reported_and_can_be_disabled() {
    let broker = FakeBroker::start().with_topic("orders", 1);
    broker.enable_auto_create();
    let (code, message) = brokerctl(&broker, "produce ordres --no-create", "x\n").expect_err("misspelt");
    assert_eq!((code, message.as_str()), (4, "topic 'ordres' does not exist; did you mean 'orders'?"));
    let created = |topic: &str| {
        let output = brokerctl(&broker, &format!("--json produce {topic}"), "x\n").expect("written");
        serde_json::from_str::<serde_json::Value>(&output).expect("JSON")["created"].clone()
    };
    assert_eq!(
        (created("orders"), created("greetings"), created("greetings")),
        (false.into(), true.into(), false.into())
    );
}

#[test]
fn an_offline_partition_is_reported_after_the_others_are_consumed() {
    let broker = FakeBroker::start().with_topic("t", 2);
    brokerctl(&broker, "produce t --partition 0", "a\n").expect("written");
    brokerctl(&broker, "produce t --partition 1", "b\n").expect("written");
    broker.set_online("t", 1, false);
    let mut out = Vec::new();
    let words = ["brokerctl", "--bootstrap", &broker.address, "--timeout", "1", "consume", "t"];
    let error = run(&Cli::parse_from(words), &mut &b""[..], &mut out).expect_err("a partition is offline");
    assert_eq!((error.exit_code(), &out[..]), (3, &b"a\n"[..]));
    assert!(error.to_string().starts_with("partition 1 of 't' has no leader"), "{error}");
    let (code, message) = brokerctl(&broker, "records delete t --before latest --execute", "")
        .expect_err("a partition is offline");
    assert!(code == 3 && message.starts_with("partition 1 of 't' has no leader"), "{message}");
    assert_eq!(brokerctl(&broker, "consume t --partition 0", "").expect("read"), "a\n");
    brokerctl(&broker, "produce t", "c\n").expect("a keyless record goes to an online partition");
    assert_eq!(brokerctl(&broker, "consume t --partition 0", "").expect("read"), "a\nc\n");
}

#[test]
fn follow_picks_up_recovered_and_new_partitions() {
    let broker = FakeBroker::start().with_topic("t", 2);
    brokerctl(&broker, "produce t --partition 0", "a\n").expect("written");
    brokerctl(&broker, "produce t --partition 1", "b\n").expect("written");
    broker.set_online("t", 1, false);
    let output = std::thread::scope(|scope| {
        let consumer =
            scope.spawn(|| brokerctl(&broker, r"consume t --follow --count 3 --format %p%s\n", ""));
        let deadline = Instant::now() + Duration::from_secs(30);
        while broker.fetch_count() == 0 {
            assert!(Instant::now() < deadline, "nothing is read");
            std::thread::sleep(Duration::from_millis(5));
        }
        broker.add_partition("t", broker.log("t", 0).expect("the topic"));
        broker.set_online("t", 1, true);
        consumer.join().expect("no panic").expect("read")
    });
    let mut lines: Vec<&str> = output.lines().collect();
    lines.sort_unstable();
    assert_eq!(lines, ["0a", "1b", "2a"]);
}

#[test]
fn common_bootstrap_address_formats_are_accepted() {
    let broker = FakeBroker::start().with_topic("t", 1);
    let port = broker.address.rsplit_once(':').expect("host:port").1;
    for address in [format!("PLAINTEXT://127.0.0.1:{port},"), format!("localhost:{port}")] {
        brokerctl(&broker, &format!("topic list --bootstrap {address}"), "").expect(&address);
    }
    assert_eq!(brokerctl(&broker, "topic list --bootstrap SSL://127.0.0.1:1", "").expect_err("TLS").0, 2);
}

#[test]
fn integers_round_trip_with_a_custom_delimiter() {
    let broker = FakeBroker::start().with_topic("t", 1);
    brokerctl(&broker, r"produce t --delimiter ; --value-type int64", "1;-2").expect("written");
    assert_eq!(brokerctl(&broker, "consume t --value-type int64", "").expect("read"), "1\n-2\n");
    assert_eq!(
        brokerctl(&broker, "consume t --value-type hex --count 1", "").expect("read"),
        "0000000000000001\n"
    );
    let (code, message) = brokerctl(&broker, "consume t --value-type int32", "").expect_err("8-byte values");
    assert!(
        code == 1 && message.contains("t-0 at offset 0") && message.contains("--value-type hex"),
        "{message}"
    );
}

#[test]
fn reading_can_stop_at_an_offset() {
    let broker = FakeBroker::start().with_topic("t", 1);
    brokerctl(&broker, "produce t", "a\nb\nc\n").expect("written");
    assert_eq!(brokerctl(&broker, "consume t --until 2", "").expect("read"), "a\nb\n");
    assert_eq!(brokerctl(&broker, "consume t --until 99", "").expect("read"), "a\nb\nc\n");
}

#[test]
fn manual_pages_describe_every_subcommand() {
    let broker = FakeBroker::start();
    let page = brokerctl(&broker, "man group reset", "").expect("printed");
    assert!(page.contains(".TH brokerctl-group-reset 1") && page.contains("shift"), "{page}");
    let dir = tempfile::tempdir().expect("a temporary directory");
    brokerctl(&broker, &format!("man --dir {}", dir.path().display()), "").expect("written");
    for page in ["brokerctl.1", "brokerctl-topic-alter.1", "brokerctl-config-set.1", "brokerctl-consume.1"] {
        assert!(dir.path().join(page).exists(), "{page}");
    }
}

#[test]
fn completions_name_the_subcommands() {
    let broker = FakeBroker::start();
    let script = brokerctl(&broker, "completions bash", "").expect("printed");
    assert!(script.contains("describe") && script.contains("--follow"));
}

#[test]
fn a_closed_pipe_is_a_failure_if_it_can_interrupt_changes() {
    let closed = || std::io::Error::from(std::io::ErrorKind::BrokenPipe);
    assert!(super::CtlError::stdout(closed()).is_stdout_closed());
    assert!(!super::CtlError::Io { context: "a socket".to_owned(), source: closed() }.is_stdout_closed());
    for (line, is_failure) in [
        ("consume t", false),
        ("topic list", false),
        ("migrate --from old:9092", true),
        ("broker decommission 1 --execute", true),
        ("partition move t --to 1", true),
    ] {
        let cli = Cli::parse_from(["brokerctl"].into_iter().chain(line.split(' ')));
        assert_eq!(cli.command.prints_between_changes(), is_failure, "{line}");
    }
}

#[test]
fn a_client_error_of_migrate_finish_states_that_nothing_was_switched() {
    let (source, target) = (FakeBroker::start(), FakeBroker::start());
    let line = format!("migrate finish --from {}", source.address);
    let (_, message) = brokerctl(&target, &line, "").expect_err("the target does not support migration");
    assert!(message.ends_with("; no topics were switched by this run"), "{message}");
}
