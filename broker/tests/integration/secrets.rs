//! Tests that secrets stay out of errors, logs and described configs, that files are private, and that user
//! input cannot forge a log line or control a terminal.

use std::fs::{self, Permissions};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use protocol::escape::is_unprintable;
use serde_json::Value;

use crate::harness::brokerctl::{brokerctl, json};
use crate::harness::service::Service;
use crate::harness::{RunningBroker, broker_command, wait_until};

/// A substring of every secret in these tests.
const SECRET: &str = "hunter2";
const PEM: &str = "-----BEGIN PRIVATE KEY-----\nMIGHAgEAMBMGByqGSM49hunter2GSM49AwEHBG0wawIBAQQg\nhunter2=\n-----END PRIVATE KEY-----";
/// C0, DEL, C1 and a bidirectional override.
const CONTROL_CHARACTERS: &str = "\u{1b}[2J\r\u{7f}\u{9b}\u{202e}";

fn temp_dir() -> tempfile::TempDir {
    tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a temporary directory on a disk")
}

#[track_caller]
fn assert_printable(text: &str) {
    assert!(!text.contains(|char| is_unprintable(char) && char != '\n'), "{text:?}");
}

#[test]
fn a_misplaced_secret_is_never_printed_and_the_cause_is_named() {
    const TLS: &str = "listeners=SSL://127.0.0.1:0";
    let key = "Zm9vYmFyQkFaUVVYhunter2+QUJDREVG/R0hJSktMTU4=";
    for (source, text, cause) in [
        ("broker.toml", "node_id = 1\nssl_key_password = hunter2".to_owned(), "line 2, column 20: "),
        ("broker.toml", "ssl_key_password = \"hunter2".to_owned(), "line 1, column 28: "),
        (
            "broker.toml",
            format!("ssl_client_auth = '''{PEM}'''"),
            "ssl_client_auth = \"[hidden]\" is invalid",
        ),
        ("broker.toml", format!("ssl_principal_mapping_rules = '''{PEM}'''"), "ssl_principal_mapping_rules"),
        ("broker.toml", format!("ssl_keystore_certificate_chain = '''{PEM}'''"), "chain = \"[hidden]\""),
        ("server.properties", format!("ssl.keystore.key={PEM}"), "PEM text without line continuations"),
        ("server.properties", format!("#ssl.keystore.key={PEM}"), "PEM text without line continuations"),
        ("server.properties", format!("node.id=1\n{key}"), "[hidden] is ignored"),
        (
            "server.properties",
            "sasl.enabled.mechanisms=M required password=\"hunter2\";".to_owned(),
            "is invalid",
        ),
        (
            "server.properties",
            format!("{TLS}\nssl.keystore.location=hunter2"),
            "location [hidden]: No such file",
        ),
        (
            "server.properties",
            format!("{TLS}\nlistener.name.ssl.ssl.keystore.location={key}"),
            "[hidden]: No such",
        ),
        ("BROKER_ADMIN_TOKEN_FILE", SECRET.to_owned(), "admin_token_file [hidden]: No such file"),
        ("BROKER_DELEGATION_TOKEN_SECRET_KEY_FILE", format!("/{key}"), "key_file [hidden]: No such file"),
        ("BROKER_BOOTSTRAP_USERS_FILE", "user_ann=\"hunter2\"".to_owned(), "bootstrap_users_file"),
        ("BROKER_NUM_PARTITIONS", key.to_owned(), "NUM_PARTITIONS = \"[hidden]\" is invalid"),
        ("BROKER_REMOTE_URL", "s3://id:a/hunter2@bucket".to_owned(), "s3://[hidden]@bucket: expected"),
        ("BROKER_REMOTE_URL", "s3://id:a hunter2@bucket".to_owned(), "s3://[hidden]@bucket"),
        ("BROKER_REMOTE_ENDPOINT", "https://[hidden]@host".to_owned(), "needs the actual value"),
        ("BROKER_SUPER_USERS", "User:user_id=[hidden]".to_owned(), "needs the actual value"),
        ("BROKER_REMOTE_ENDPOINT", "https://host/?code=hunter2".to_owned(), "code=[hidden]"),
        ("BROKER_REMOTE_CREDENTIALS", "id:hunter2".to_owned(), "remote_credentials = \"[hidden]\""),
        ("BROKER_ZOOKEEPER_SUPER_DIGEST", "super:hunter2".to_owned(), "digest = \"[hidden]\""),
        ("--set", "ssl_key_password:hunter2".to_owned(), "'ssl_key_password[hidden]'"),
        ("--set", "ssl.key.password hunter2=".to_owned(), "ssl.key.password[hidden]"),
        ("--set", "listener.name.x.ssl.key.password:hunter2==".to_owned(), "password[hidden]"),
        ("--set", "listener.name.plaintext.ssl.key.password:hunter2==".to_owned(), "password[hidden]"),
        ("server.properties", "ssl.keystore.passwordhunter2".to_owned(), "ssl.keystore.password[hidden]"),
        ("--set", "ann:hunter2-password1@host".to_owned(), "'[hidden]@host'"),
        ("--ssl-key-password:hunter2", String::new(), "'--ssl-key-password[hidden]'"),
        ("--set", "ssl.key.pasword hunter2".to_owned(), "'ssl.key.pasword[hidden]'"),
        ("--set", "ssl.key.pasword:hunter2==".to_owned(), "unknown setting ssl.key.pasword[hidden]"),
        ("--set", "listener.name.plaintext.ssl.key.pasword:hunter2=".to_owned(), "pasword[hidden]"),
        ("--set=ssl.key.pasword=", SECRET.to_owned(), "unexpected argument '[hidden]'"),
        ("server.properties", "ssl.key.paswordhunter2".to_owned(), "ssl.key.pasword[hidden]"),
        ("--set", PEM.to_owned(), "[hidden]"),
        ("--set", key.trim_end_matches('=').to_owned(), "expected NAME=VALUE"),
    ] {
        let (dir, mut printed) = (temp_dir(), String::new());
        for flag in ["--check", "--print-config"] {
            let mut command = broker_command(dir.path());
            command.arg(flag).current_dir(dir.path()).stdout(std::process::Stdio::piped());
            if source.starts_with("BROKER_") {
                command.env(source, &text);
            } else if source.starts_with("--") {
                command.args([source, &text]);
            } else {
                fs::write(dir.path().join(source), &text).expect("written");
                command.args(["--config", source]);
            }
            let output = command.output().expect("it runs");
            printed += &String::from_utf8([output.stdout, output.stderr].concat()).expect("text");
        }
        assert!(printed.contains(cause) && !printed.contains(SECRET), "{source}: {text}\n{printed}");
    }
}

#[test]
fn the_credentials_of_a_url_are_neither_logged_nor_described() {
    let provider = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = provider.local_addr().expect("bound");
    std::thread::spawn(move || provider.incoming().for_each(drop));
    let (dir, setting) = (temp_dir(), "sasl.oauthbearer.jwks.endpoint.url");
    let log = dir.path().join("log");
    let mut command = broker_command(dir.path());
    command.args(["--set", &format!("{setting}=https://ann:{SECRET}@{address}/keys?token={SECRET}")]);
    command.env("NO_PROXY", "127.0.0.1").stderr(fs::File::create(&log).expect("a file for the log"));
    let mut broker = RunningBroker::launch(&mut command, dir.path());
    broker.wait_until_ready();
    let redacted = format!("https://[hidden]@{address}/keys?token=[hidden]");
    for text in [
        fs::read_to_string(&log).expect("readable"),
        json(&broker, "config get broker 1").to_string(),
        broker.http_get("/v1/brokers/1/configs").1,
    ] {
        assert!(text.contains(&redacted) && !text.contains(SECRET), "{text}");
    }
}

fn entries_below(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    entries.flat_map(|path| entries_below(&path).into_iter().chain([path])).collect()
}

#[test]
fn new_and_existing_objects_of_a_directory_bucket_are_private() {
    let (dir, bucket) = (temp_dir(), temp_dir());
    let existing = bucket.path().join("packs");
    fs::create_dir(&existing).expect("created");
    fs::set_permissions(&existing, Permissions::from_mode(0o775)).expect("changed");
    let url = format!("remote_url=file://{}", bucket.path().display());
    let broker = RunningBroker::start_in(dir, &["--set", &url, "--set", "restore_point_interval_ms=200"]);
    brokerctl(&broker, "topic create t --config remote.storage.enable=true", "");
    brokerctl(&broker, "produce t", "a record\n");
    wait_until(|| entries_below(&bucket.path().join("points")).iter().any(|path| path.is_file()));
    let mode = |path: &Path| path.metadata().map_or(0, |metadata| metadata.permissions().mode() & 0o777);
    for path in entries_below(bucket.path()) {
        assert_eq!(mode(&path) & 0o007, 0, "{}", path.display());
    }
    assert_eq!(mode(&existing), 0o770, "other nodes may share it through the group");
    assert_eq!(mode(&broker.ready_file), 0o644);
}

#[test]
fn a_user_name_cannot_forge_an_audit_line() {
    let user = format!("ann{CONTROL_CHARACTERS}\nFORGED");
    let users = format!("sasl_jaas_config=\"user_{user}\"=\"{SECRET}\"");
    for format in ["text", "json"] {
        let dir = temp_dir();
        let path = dir.path().join("log");
        let settings = ["listeners=SASL_PLAINTEXT://127.0.0.1:0", "sasl_plain_without_tls=true", &users];
        let mut flags: Vec<&str> = settings.into_iter().flat_map(|setting| ["--set", setting]).collect();
        flags.extend(["--log-format", format]);
        let mut broker = RunningBroker::launch_logging(dir.path(), &flags, &path);
        broker.wait_until_ready();
        let console = Service::new(&broker, "admin").as_user(&user, SECRET);
        assert_eq!(console.send(r#"POST /v1/topics {"name":"t"}"#).0, 403);
        let read = || fs::read_to_string(&path).expect("readable");
        wait_until(|| read().contains("change request"));
        let log = read();
        assert_printable(&log);
        assert!(!log.contains("\nFORGED"), "{log}");
        let line = log.lines().find(|line| line.contains("change request")).expect("logged");
        match format {
            "json" => assert_eq!(line.parse::<Value>().expect("JSON")["principal"], format!("User:{user}")),
            _ => assert!(line.contains(&format!(" principal={:?} ", format!("User:{user}"))), "{line}"),
        }
    }
}

#[test]
fn metrics_and_json_output_have_no_control_characters() {
    let broker = RunningBroker::start(&["--set", "offsets_topic_num_partitions=1"]);
    let text = format!("a{CONTROL_CHARACTERS}b");
    brokerctl(&broker, "topic create t", "");
    brokerctl(&broker, "produce t", &format!("{text}\n"));
    assert_eq!(brokerctl(&broker, &format!("consume t --count 1 --group {text}"), ""), format!("{text}\n"));

    let record = brokerctl(&broker, "consume t --json", "");
    assert_printable(&record);
    assert_eq!(record.parse::<Value>().expect("JSON")["value"], text);
    for line in ["group list", "group list --json", &format!("group describe {text} --json")] {
        let printed = brokerctl(&broker, line, "");
        assert!(printed.contains("202e"), "{printed:?}");
        assert_printable(&printed);
    }

    wait_until(|| broker.http_get("/metrics").1.contains("[2J"));
    let metrics = broker.http_get("/metrics").1;
    assert!(metrics.contains(r#"="a\\u{1b}[2J\\r\\u{7f}\\u{9b}\\u{202e}b""#), "{metrics}");
    assert_printable(&metrics);
}
