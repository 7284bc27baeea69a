//! Tests that no setting silently weakens a listener's security.

use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use protocol::frame::encode_request;
use protocol::messages::metadata::MetadataRequest;

use crate::client::Client;
use crate::harness::cluster::free_ports;
use crate::harness::{RunningBroker, broker_command};

const PROPERTIES: &str = "server.properties";
const TOML: &str = "broker.toml";
const SCRAM: &str = "SASL (SCRAM-SHA-256, SCRAM-SHA-512)";
const SASL_OVER_TLS: &str = "SASL (SCRAM-SHA-256, SCRAM-SHA-512, PLAIN)";

/// The sources of a configuration.
#[derive(Debug, Default, Clone, Copy)]
struct Sources<'a> {
    /// The name and content of the configuration file.
    file: Option<(&'a str, &'a str)>,
    /// `NAME=VALUE`, separated by spaces.
    variables: &'a str,
    flags: &'a str,
}

fn file<'a>(name: &'a str, text: &'a str) -> Sources<'a> {
    Sources { file: Some((name, text)), ..Sources::default() }
}

fn variables(variables: &str) -> Sources<'_> {
    Sources { variables, ..Sources::default() }
}

fn temp_dir() -> tempfile::TempDir {
    tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a temporary directory on disk")
}

/// Creates the credential files that the settings refer to, because `--check` reads them.
fn add_credentials(command: &mut Command, dir: &Path) {
    let identity = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("a certificate");
    let secret = "A".repeat(43);
    for (name, content) in [
        ("store.pem", identity.cert.pem() + &identity.signing_key.serialize_pem()),
        ("keys.json", format!(r#"{{"keys": [{{"kty": "oct", "k": "{secret}"}}]}}"#)),
        ("token", secret.clone()),
        ("secret", secret),
    ] {
        std::fs::write(dir.join(name), content).expect("written");
        std::fs::set_permissions(dir.join(name), PermissionsExt::from_mode(0o600)).expect("changed");
    }
    command.args(["--set=ssl_keystore_location=store.pem", "--set=ssl_truststore_location=store.pem"]);
}

impl Sources<'_> {
    fn add_to(self, command: &mut Command, dir: &Path) {
        if let Some((name, text)) = self.file {
            std::fs::write(dir.join(name), text).expect("written");
            command.args(["--config", name]);
        }
        command.envs(self.variables.split_whitespace().map(|pair| pair.split_once('=').expect("NAME=VALUE")));
        command.args(self.flags.split_whitespace()).current_dir(dir);
    }

    /// Runs the broker with `flag`. Returns its standard output, or its standard error if it exits with 1.
    fn run(self, dir: &Path, flag: &str) -> Result<String, String> {
        let mut command = Command::new(env!("CARGO_BIN_EXE_broker"));
        self.add_to(command.env_clear().arg(flag), dir);
        if flag == "--check" {
            add_credentials(&mut command, dir);
        }
        let output = command.output().expect("it runs");
        match output.status.code() {
            Some(0) => Ok(String::from_utf8(output.stdout).expect("text")),
            Some(1) => Err(String::from_utf8(output.stderr).expect("text")),
            _ => panic!("{self:?}: {output:?}"),
        }
    }

    fn check(self) -> String {
        let stdout =
            self.run(temp_dir().path(), "--check").unwrap_or_else(|error| panic!("{self:?}: {error}"));
        assert!(stdout.ends_with("\nThe configuration is valid.\n"), "{stdout}");
        stdout
    }

    fn assert_rejected(self, cause: &str) {
        let error = self.run(temp_dir().path(), "--check").expect_err(cause);
        assert!(error.contains(cause), "{self:?}: {error}");
    }

    /// Starts the broker, and returns it with its standard output and its log.
    fn start(self, dir: &Path) -> (RunningBroker, String, String) {
        let create = |name| std::fs::File::create(dir.join(name)).expect("created");
        let mut command = broker_command(dir);
        self.add_to(command.env("TMPDIR", dir).stdout(create("out")).stderr(create("log")), dir);
        let mut broker = RunningBroker::launch(&mut command, dir);
        broker.wait_until_ready();
        let read = |name| std::fs::read_to_string(dir.join(name)).expect("readable");
        (broker, read("out"), read("log"))
    }
}

/// Returns the address, encryption, authentication and ACL columns of `port` in the printed port table. Empty
/// if the port is not listed.
fn row(stdout: &str, port: &str) -> Vec<String> {
    let line = stdout.lines().find_map(|line| line.strip_prefix(&format!("  {port}  ")));
    line.unwrap_or_default()
        .split("  ")
        .map(str::trim)
        .filter(|cell| !cell.is_empty())
        .map(Into::into)
        .collect()
}

#[test]
fn the_listen_flag_moves_a_sasl_listener_and_clients_still_have_to_authenticate() {
    for sources in [
        file(TOML, "listeners = \"SASL_PLAINTEXT://127.0.0.1:1\""),
        file(PROPERTIES, "listeners=EXT://:1\nlistener.security.protocol.map=EXT:SASL_PLAINTEXT"),
        file(PROPERTIES, "listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT"),
        variables("KAFKA_LISTENERS=SASL_PLAINTEXT://:1"),
    ] {
        let dir = temp_dir();
        // The harness adds --listen 127.0.0.1:0.
        let (broker, stdout, _) = sources.start(dir.path());
        let request = encode_request(1, None, &MetadataRequest::default(), 9).expect("encodable").concat();
        assert_eq!(Client::new(&broker).call_raw(&request), None, "{sources:?}");
        let words = stdout.split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(words.contains(&format!("{} none {SCRAM} yes", broker.kafka)), "{stdout}");
        assert_eq!(row(&stdout, "admin HTTP")[0], broker.admin.to_string());
    }
}

#[test]
fn no_other_source_replaces_a_secured_listener_by_accident() {
    let sasl = file(PROPERTIES, "listeners=SASL_PLAINTEXT://127.0.0.1:1");
    for (variables, address) in [
        ("BROKER_LISTEN=127.0.0.1:2", "127.0.0.1:2"),
        ("KAFKA_LISTENERS=", "127.0.0.1:1"),
        ("BROKER_LISTENERS=", "127.0.0.1:1"),
        ("KAFKA_LISTENERS=,", "127.0.0.1:1"),
        ("BROKER_LISTENERS=,", "127.0.0.1:1"),
        ("KAFKA_ADVERTISED_LISTENERS=SASL_PLAINTEXT://a:3", "127.0.0.1:1"),
    ] {
        let stdout = Sources { variables, ..sasl }.check();
        assert_eq!(row(&stdout, "Kafka SASL_PLAINTEXT"), [address, "none", SCRAM, "yes"], "{variables}");
    }
    Sources { variables: "KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://a:3", ..sasl }
        .assert_rejected("listener PLAINTEXT is in advertised_listeners");
    let flags = "--listen 0.0.0.0:3";
    Sources { flags, ..file(PROPERTIES, "listeners=PLAINTEXT://127.0.0.1:1,SASL_SSL://:2") }
        .assert_rejected("listen is rejected: one address cannot replace several listeners");
    let plain =
        file(PROPERTIES, "listeners=A://:1,B://:2\nlistener.security.protocol.map=A:PLAINTEXT,B:PLAINTEXT");
    assert_eq!(row(&Sources { flags, ..plain }.check(), "Kafka PLAINTEXT")[0], "0.0.0.0:3");
}

#[test]
fn only_variables_that_describe_a_node_bind_all_interfaces() {
    for (env, address) in [
        ("KAFKA_HEAP_OPTS=-Xmx1G", "127.0.0.1:9092"),
        ("KAFKA_JMX_PORT=1 KAFKA_PORT=2 KAFKA_SASL_USERNAME=a", "127.0.0.1:9092"),
        ("KAFKA_CLUSTER_ID=abc", "127.0.0.1:9092"),
        ("KAFKA_METADATA_MAX_AGE_MS=1", "127.0.0.1:9092"),
        ("KAFKA_ZOOKEEPER_CONNECT=zk:2181", "127.0.0.1:9092"),
        ("KAFKA_LOG_DIR=logs KAFKA_PORT=2", "127.0.0.1:2"),
        ("KAFKA_CFG_NODE_ID=1", "0.0.0.0:9092"),
        ("KAFKA_BROKER_ID=1", "0.0.0.0:9092"),
    ] {
        assert_eq!(row(&variables(env).check(), "Kafka PLAINTEXT")[0], address, "{env}");
    }
}

#[test]
fn a_kafka_tool_variable_changes_no_setting_but_keeps_a_previously_generated_node_id() {
    let (dir, tool) = (temp_dir(), variables("KAFKA_HEAP_OPTS=-Xmx1G"));
    assert_eq!(tool.run(dir.path(), "--print-config"), Sources::default().run(dir.path(), "--print-config"));
    drop(Sources { flags: "--node-id 1001", ..Sources::default() }.start(dir.path()));
    let (_broker, stdout, _) = tool.start(dir.path());
    assert!(stdout.contains("(node 1001)"), "{stdout}");
}

#[test]
fn security_settings_in_kafkas_files_and_variables_are_applied() {
    let tls = file(PROPERTIES, "listeners=SSL://:1");
    for env in [
        "KAFKA_CFG_TLS_CLIENT_AUTH=required",
        "KAFKA_TLS_CLIENT_AUTH=required",
        "KAFKA_TLS_SSL_CLIENT_AUTH=required",
        "KAFKA_SSL_CLIENT_AUTH=required",
    ] {
        let stdout = Sources { variables: env, ..tls }.check();
        assert_eq!(row(&stdout, "Kafka SSL"), ["0.0.0.0:1", "TLS", "client certificate", "yes"], "{env}");
    }
    assert_eq!(row(&file(PROPERTIES, "node.id=1").check(), "ZooKeeper")[0], "0.0.0.0:2181 (when free)");
    for sources in [
        file(PROPERTIES, "zookeeper.listen=off"),
        file(PROPERTIES, "zookeeper.listen=off\nzookeeper.connect=localhost:2181"),
        variables("KAFKA_ZOOKEEPER_LISTEN=off"),
    ] {
        assert!(row(&sources.check(), "ZooKeeper").is_empty(), "{sources:?}");
    }
    let node = "node.id=1\ncontroller.quorum.voters=1@localhost:1,2@b:1\ncluster.secret.file=secret\n";
    for (extra, encryption) in [
        ("", "TLS between hosts, if the peer supports it"),
        ("security.inter.broker.protocol=SASL_SSL", "TLS"),
        ("inter.broker.listener.name=IN\nlistener.security.protocol.map=IN:SSL", "TLS"),
        ("controller.listener.names=C\nlistener.security.protocol.map=C:SSL", "TLS"),
        ("security.inter.broker.protocol=SSL\ncluster.tls=off", "none"),
    ] {
        let stdout = file(PROPERTIES, &format!("{node}{extra}")).check();
        assert_eq!(row(&stdout, "cluster"), ["localhost:1", encryption, "cluster secret", "no"], "{extra}");
    }
    let stdout = variables("KAFKA_ADMIN_TOKEN_FILE=token").check();
    assert_eq!(row(&stdout, "admin HTTP"), ["127.0.0.1:9644", "none", "bearer token", "no"]);
}

#[test]
fn security_settings_that_cannot_be_applied_are_rejected() {
    for (line, cause) in [
        ("ssl.client.auht=required", "did you mean ssl.client.auth?"),
        ("ssl.client.authentication=REQUIRED", "it looks like a security setting"),
        ("listeners.name.sasl_ssl.ssl.client.auth=required", "it looks like a security setting"),
        ("autorizer.class.name=x", "did you mean authorizer.class.name?"),
        ("authorizer.class=x", "did you mean authorizer.class.name?"),
        ("admin.token=x", "it looks like a security setting"),
        ("zookeeper.listne=off", "did you mean zookeeper_listen?"),
        ("listener=SSL://:2", "did you mean listeners?"),
        ("sasl.oauthbearer.audience=kafka", "it looks like a security setting"),
        ("ssl.cipher.suites=TLS_RSA_WITH_AES_128_CBC_SHA", "supported: TLS_AES_256_GCM_SHA384"),
    ] {
        file(PROPERTIES, &format!("listeners=SASL_SSL://:1\n{line}")).assert_rejected(cause);
    }
    variables("KAFKA_TLS_CLIENT_AUTH=required KAFKA_CFG_SSL_CLIENT_AUTH=none")
        .assert_rejected("it conflicts with");
    let toml = file(TOML, "listeners = \"SSL://:1\"");
    Sources { variables: "KAFKA_CFG_TLS_CLIENT_AUTH=required", ..toml }
        .assert_rejected("do not apply when a broker.toml is used");
    // Harmless: the same value, a client's settings, and a protocol that no listener has.
    Sources { variables: "KAFKA_SSL_CLIENT_AUTH=none", ..toml }.check();
    variables("KAFKA_LISTENERS=SASL_SSL://:1 KAFKA_SASL_USERNAME=a KAFKA_SSL_CA_LOCATION=b").check();
    file(PROPERTIES, "listeners=SASL_SSL://:1\nsecurity.protocol=SASL_SSL\nsasl.mechanism=PLAIN").check();
    file(PROPERTIES, "ssl.client.auht=required").check();
}

#[test]
fn variables_that_require_more_security_than_a_broker_toml_are_rejected() {
    let plain = file(TOML, "listen = \"0.0.0.0:1\"");
    for variables in [
        "KAFKA_LISTENERS=SASL_SSL://:1",
        "KAFKA_ADVERTISED_LISTENERS=SSL://a:1",
        "KAFKA_LISTENERS=EXT://:1 KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=EXT:SSL",
        "KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP=PLAINTEXT:SASL_SSL",
        "KAFKA_CFG_SSL_CRL_LOCATION=crl.pem",
        "KAFKA_CFG_CONSOLE=off",
    ] {
        Sources { variables, ..plain }.assert_rejected("do not apply when a broker.toml is used");
    }
    for variables in [
        "KAFKA_CFG_LISTENERS=PLAINTEXT://:2 KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=PLAINTEXT:PLAINTEXT,SSL:SSL",
        "KAFKA_LISTENERS=PLAINTEXT://:2,SSL://:3 KAFKA_CONTROLLER_LISTENER_NAMES=SSL",
        "KAFKA_SSL_TRUSTSTORE_LOCATION=ca.pem",
    ] {
        assert_eq!(row(&Sources { variables, ..plain }.check(), "Kafka PLAINTEXT")[0], "0.0.0.0:1");
    }
    Sources { variables: "KAFKA_LISTENERS=SSL://:2", ..file(TOML, "listeners = \"SSL://:1\"") }.check();
}

#[test]
fn an_empty_variable_leaves_a_listeners_security_as_it_is() {
    let tls = file(PROPERTIES, "listener.security.protocol.map=PLAINTEXT:SSL\nssl.client.auth=required");
    for variables in [
        "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=",
        "BROKER_LISTENER_SECURITY_PROTOCOL_MAP=",
        "KAFKA_SSL_CLIENT_AUTH=",
        "KAFKA_TLS_CLIENT_AUTH= KAFKA_CFG_SSL_CLIENT_AUTH=required",
    ] {
        let stdout = Sources { variables, ..tls }.check();
        assert_eq!(row(&stdout, "Kafka PLAINTEXT")[1..3], ["TLS", "client certificate"], "{variables}");
    }
}

#[test]
fn an_empty_variable_does_not_turn_off_the_authorizer_of_a_file() {
    let text = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let secured = file(PROPERTIES, text);
    let kafka_row = |sources: Sources<'_>| row(&sources.check(), "Kafka PLAINTEXT").join("|");
    let enforced = kafka_row(secured);
    assert_ne!(kafka_row(Sources { flags: "--set authorizer_class_name=", ..secured }), enforced);
    for prefix in ["KAFKA", "KAFKA_CFG", "BROKER"] {
        let variables = &format!("{prefix}_AUTHORIZER_CLASS_NAME=");
        assert_eq!(kafka_row(Sources { variables, ..secured }), enforced, "{variables}");
    }
}

#[test]
fn an_empty_variable_disables_the_default_authorizer_only_without_a_file() {
    let listeners = "SASL_PLAINTEXT://:1";
    for prefix in ["KAFKA", "BROKER"] {
        let empty = &format!("{prefix}_AUTHORIZER_CLASS_NAME=");
        let text = format!("listeners={listeners}");
        let with_file = Sources { variables: empty, ..file(PROPERTIES, &text) };
        with_file.assert_rejected("Unset the variable to enforce ACLs");
        let stdout = Sources { flags: "--set authorizer_class_name=", ..with_file }.check();
        assert!(!stdout.contains("disables the authorizer"), "{stdout}");
        Sources { variables: empty, ..file(PROPERTIES, &format!("{text}\nauthorizer.class.name=")) }.check();

        let variables = &format!("{empty} {prefix}_LISTENERS={listeners}");
        let stdout = Sources { variables, ..Sources::default() }.check();
        assert!(stdout.contains("_AUTHORIZER_CLASS_NAME disables the authorizer"), "{stdout}");
    }
}

#[test]
fn an_empty_variable_does_not_silently_open_a_controller_only_node() {
    let variables = "BROKER_AUTHORIZER_CLASS_NAME=";
    let flags = "--set process_roles=controller --set node_id=1 --set controller_quorum_voters=1@127.0.0.1:2 \
                 --set cluster_secret_file=secret";
    Sources { variables, flags, ..file(TOML, "") }.assert_rejected("Unset the variable to enforce ACLs");
    let stdout = Sources { variables, flags, file: None }.check();
    assert!(stdout.contains("BROKER_AUTHORIZER_CLASS_NAME disables the authorizer"), "{stdout}");
}

#[test]
fn an_invalid_protocol_map_beside_a_broker_toml_is_rejected() {
    let variables = "KAFKA_LISTENERS=A://:2 KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=A:SASL_SSL,B:TYPO";
    Sources { variables, ..file(TOML, "") }.assert_rejected("security setting");
}

#[test]
fn an_unprefixed_client_auth_of_kafka_does_not_apply_to_sasl_ssl() {
    let text = "listeners=SSL://:1,SASL_SSL://:2\nssl.client.auth=required\n";
    let with_certificate = format!("client certificate and {SASL_OVER_TLS}");
    let stdout = file(PROPERTIES, text).check();
    assert_eq!(row(&stdout, "Kafka SSL")[2], "client certificate");
    assert_eq!(row(&stdout, "Kafka SASL_SSL")[2], SASL_OVER_TLS);
    assert!(stdout.contains("set listener.name.sasl_ssl.ssl.client.auth=required"), "{stdout}");
    let converted = file(PROPERTIES, text).run(temp_dir().path(), "--print-config").expect("valid");
    assert_eq!(row(&file(TOML, &converted).check(), "Kafka SASL_SSL")[2], SASL_OVER_TLS);
    for sources in [
        file(PROPERTIES, &format!("{text}listener.name.sasl_ssl.ssl.client.auth=required")),
        Sources { flags: "--set ssl_client_auth=required", ..file(PROPERTIES, text) },
        file(TOML, "listeners = \"SASL_SSL://:2\"\nssl_client_auth = \"required\""),
    ] {
        assert_eq!(row(&sources.check(), "Kafka SASL_SSL")[2], with_certificate, "{sources:?}");
    }
}

#[test]
fn per_listener_settings_apply_to_the_right_listener_when_names_share_a_prefix() {
    for (first, second) in [("EXT", "EXT_B"), ("EXT", "EXT_SSL"), ("A", "A_METRICS"), ("A", "CONTROLLER_B")] {
        let listeners = format!(
            "listeners={first}://:1,{second}://:2\nlistener.security.protocol.map={first}:SSL,{second}:SSL\ncontroller.listener.names=CONTROLLER\n"
        );
        let text = format!("{listeners}listener.name.{}.ssl.client.auth=required", second.to_lowercase());
        let variable = format!("KAFKA_LISTENER_NAME_{}_SSL_CLIENT_AUTH=required", second.replace('_', "__"));
        for sources in
            [file(PROPERTIES, &text), Sources { variables: &variable, ..file(PROPERTIES, &listeners) }]
        {
            let stdout = sources.check();
            let authentication = [first, second].map(|name| row(&stdout, &format!("Kafka {name}")).remove(2));
            assert_eq!(authentication, ["none", "client certificate"], "{sources:?}");
        }
    }
    let ambiguous = "listeners=A-B://:1,A_B://:2\nlistener.security.protocol.map=A-B:SSL,A_B:SSL\nlistener.name.a-b.ssl.client.auth=none";
    file(PROPERTIES, ambiguous).assert_rejected("is ambiguous between listeners A-B and A_B");
}

#[test]
fn zookeeper_connect_opens_no_port_on_a_secured_broker() {
    let port = free_ports(1)[0];
    for (extra, is_open) in [
        ("", true),
        ("listeners=SASL_PLAINTEXT://:1", false),
        ("listeners=SASL_PLAINTEXT://:1\nauthorizer.class.name=", false),
        ("authorizer.class.name=kafka.security.authorizer.AclAuthorizer", false),
    ] {
        let (dir, text) = (temp_dir(), format!("zookeeper.connect=localhost:{port}\n{extra}"));
        let sources = file(PROPERTIES, &text);
        let (broker, stdout, _) = sources.start(dir.path());
        assert_eq!(TcpStream::connect(("127.0.0.1", port)).is_ok(), is_open, "{extra}");
        for table in [stdout, sources.check()] {
            assert_eq!(!row(&table, "ZooKeeper").is_empty(), is_open, "{table}");
        }
        assert_eq!(broker.terminate(), Some(0));
    }
}

#[test]
fn oauth_without_an_expected_audience_or_issuer_causes_a_warning() {
    let [audience, issuer] =
        ["audience", "issuer"].map(|claim| format!("sasl.oauthbearer.expected.{claim} is not set"));
    let oauth = "listeners=SASL_PLAINTEXT://:1\nsasl.plain.without.tls=true\nsasl.oauthbearer.jwks.endpoint.url=keys.json\n";
    for (extra, warned) in [
        ("", [true, true]),
        ("sasl.oauthbearer.expected.audience=kafka", [false, true]),
        ("sasl.oauthbearer.expected.issuer=a\nsasl.oauthbearer.expected.audience=,", [true, false]),
        (
            "sasl.oauthbearer.allow.unverified.audience=true\nsasl.oauthbearer.allow.unverified.issuer=true",
            [false; 2],
        ),
    ] {
        let stdout = file(PROPERTIES, &format!("{oauth}{extra}")).check();
        assert_eq!([stdout.contains(&audience), stdout.contains(&issuer)], warned, "{extra}");
    }
    let dir = temp_dir();
    // The generator of P-256, as a public key.
    let keys = r#"{"keys":[{"kty":"EC","crv":"P-256","kid":"a","alg":"ES256",
        "x":"axfR8uEsQkf4vOblY6RA8ncDfYEt6zOg9KE5RdiYwpY","y":"T-NC4v4af5uO5-tKfA-eFivOM1drMV7Oy7ZAaDe_UfU"}]}"#;
    std::fs::write(dir.path().join("keys.json"), keys).expect("written");
    let (_broker, _, log) = file(PROPERTIES, oauth).start(dir.path());
    assert!(log.lines().any(|line| line.contains("WARN") && line.contains(&audience)), "{log}");
}

#[test]
fn security_settings_without_effect_cause_a_warning() {
    for (text, warning) in [
        ("ssl.client.auth=required", "ssl.client.auth has no effect"),
        ("listener.name.plaintext.ssl.client.auth=required", "ssl.client.auth has no effect with PLAINTEXT"),
        ("listeners=SSL://:1\nssl.crl.location=crl.pem", "ssl.crl.location has no effect"),
        ("listeners=SASL_PLAINTEXT://:1\nsasl.enabled.mechanisms=PLAIN", "no SASL mechanism is available"),
    ] {
        let stdout = file(PROPERTIES, text).check();
        assert!(stdout.contains(warning), "{stdout}");
    }
    let tls = file(PROPERTIES, "listeners=SSL://:1");
    let stdout = Sources { variables: "KAFKA_SSL_CRL_LOCATION=crl.pem", ..tls }.check();
    assert!(stdout.contains("to apply it to the broker, set KAFKA_CFG_SSL_CRL_LOCATION"), "{stdout}");
}

#[test]
fn cipher_suites_must_match_an_enabled_protocol() {
    let (tls12_suite, tls13_suite) = ("TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256", "TLS_AES_128_GCM_SHA256");
    for (protocol, matching, other) in
        [("TLSv1.2", tls12_suite, tls13_suite), ("TLSv1.3", tls13_suite, tls12_suite)]
    {
        let text = format!("listeners=SSL://:1\nssl.enabled.protocols={protocol}\nssl.cipher.suites={other}");
        file(PROPERTIES, &text).assert_rejected(&format!("no suite for ssl_enabled_protocols ({protocol})"));
        file(PROPERTIES, &format!("{text},{matching}")).check();
    }
}

#[test]
fn a_client_auth_variable_does_not_activate_a_clients_host_and_port() {
    for (extra, address) in [
        ("KAFKA_CLIENT_AUTH_MODE=none", "127.0.0.1:9092"),
        ("KAFKA_SSL_CLIENT_AUTH=none", "127.0.0.1:9092"),
        ("KAFKA_TLS_CLIENT_AUTH=none KAFKA_HEAP_OPTS=-Xmx1g", "127.0.0.1:9092"),
        ("KAFKA_SSL_CLIENT_AUTH=none KAFKA_BROKER_ID=1", "127.0.0.2:2"),
    ] {
        let stdout = variables(&format!("KAFKA_HOST_NAME=127.0.0.2 KAFKA_PORT=2 {extra}")).check();
        assert_eq!(row(&stdout, "Kafka PLAINTEXT")[0], address, "{extra}");
    }
}

#[test]
fn two_spellings_of_one_value_do_not_conflict() {
    for spellings in [
        "KAFKA_TLS_CLIENT_AUTH=none KAFKA_CFG_SSL_CLIENT_AUTH=NONE",
        "KAFKA_TLS_SSL_CLIENT_AUTH=none KAFKA_LISTENER_NAME_SSL_SSL_CLIENT_AUTH=NONE",
        "KAFKA_CLUSTER_TLS=off KAFKA_CFG_CLUSTER_TLS=OFF",
    ] {
        Sources { variables: spellings, ..file(PROPERTIES, "listeners=SSL://:1") }.check();
    }
    variables("KAFKA_SUPER_USERS=User:a KAFKA_CFG_SUPER_USERS=User:A").assert_rejected("it conflicts with");
}

#[test]
fn printing_to_a_closed_pipe_is_no_error() {
    let (reader, writer) = std::io::pipe().expect("a pipe");
    drop(reader);
    let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_broker"));
    let output = command.arg("--print-config").stdout(writer).output().expect("the broker runs");
    assert!(output.status.success(), "{output:?}");
}
