//! The nodes under test, and their certificates.

use std::io::Write;
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use coord::security::{ScramCredential, UserLine};
use protocol::messages::CreateTopicsRequest;
use protocol::messages::create_topics::{CreatableReplicaAssignment, CreatableTopic};
use protocol::sasl::scram::{ITERATIONS_MIN, Mechanism};
use rcgen::{CertificateParams, DnType, KeyPair};

use super::audit::ENABLE_TOPIC;
use super::clients::{self, Identity};
use crate::harness::RunningBroker;
use crate::harness::cluster::RunningCluster;
use crate::harness::http::{TOKEN, get};
use crate::tls::{Authority, authority};

/// The password of every user.
pub(crate) const PASSWORD: &str = "a password";
pub(crate) const SECURED_BROKER_ID: i32 = 2;
const ZOOKEEPER_LISTEN: &str = "zookeeper_listen=127.0.0.1:0";
/// For the credentials `super:admin`. Every broker needs it, because the one that leads the tree checks it.
const ZOOKEEPER_SUPER_DIGEST: &str = "zookeeper_super_digest=super:xQJmxLMiHGwaqBvst5y6rkB6HQs=";
pub(crate) const SMALL_DISK_SETTINGS: [&str; 2] = ["journal_file_bytes=4MiB", "low_space_bytes=1MiB"];
/// For tests in which many logins fail. By default, each failure takes 100 ms.
pub(crate) const SHORT_FAILED_LOGIN_DELAY: &str = "connection_failed_authentication_delay_ms=1";

/// A node of the deployment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Node {
    /// A secured broker that is its own controller.
    Standalone,
    /// A broker of the cluster with the same settings.
    SecuredBroker,
    /// The cluster's only voter, set up as in docs/cluster.md: without any security setting.
    ControllerOnly,
    /// A broker of the cluster without authentication or an authorizer.
    UnconfiguredBroker,
}

pub(crate) struct Deployment {
    /// Trusted by the SSL listener, and by clients.
    pub ca: Authority,
    /// Trusted by the PARTNER listener only.
    pub partner_ca: Authority,
    standalone: Option<RunningBroker>,
    secured: Option<RunningBroker>,
    unconfigured: Option<RunningBroker>,
    cluster: RunningCluster,
    dir: tempfile::TempDir,
}

impl Deployment {
    /// Starts all nodes.
    pub(crate) fn start() -> Deployment {
        let mut deployment = Deployment::start_nodes(&[ENABLE_TOPIC], &[SHORT_FAILED_LOGIN_DELAY]);
        let mut settings = deployment.security_settings();
        settings.extend(SMALL_DISK_SETTINGS.map(str::to_owned));
        settings.extend([SHORT_FAILED_LOGIN_DELAY, ENABLE_TOPIC].map(str::to_owned));
        settings.push(format!("node_id={SECURED_BROKER_ID}"));
        let flags: Vec<&str> = settings.iter().flat_map(|setting| ["--set", setting]).collect();
        deployment.standalone = Some(RunningBroker::start(&flags));
        deployment.unconfigured =
            Some(deployment.cluster.join(3, &[ZOOKEEPER_LISTEN, ZOOKEEPER_SUPER_DIGEST]));
        deployment
    }

    /// Starts the controller-only node and the secured broker.
    pub(crate) fn start_cluster() -> Deployment {
        Deployment::start_cluster_with(&[])
    }

    /// Like `start_cluster`, with overrides for the broker's settings. Overriding `listeners` also drops the
    /// per-listener settings.
    pub(crate) fn start_cluster_with(overrides: &[&str]) -> Deployment {
        Deployment::start_nodes(&[], overrides)
    }

    /// `common` are settings of all nodes of the cluster.
    fn start_nodes(common: &[&str], overrides: &[&str]) -> Deployment {
        let mut deployment = Deployment {
            ca: authority("cluster"),
            partner_ca: authority("partner"),
            standalone: None,
            secured: None,
            unconfigured: None,
            cluster: RunningCluster::start_controllers(1, &[&SMALL_DISK_SETTINGS, common].concat()),
            dir: tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a temporary directory"),
        };
        let settings = deployment.security_settings();
        let has_other_listeners = overrides.iter().any(|change| change.starts_with("listeners="));
        let retained =
            settings.iter().filter(|setting| !(has_other_listeners && setting.starts_with("listener")));
        let settings: Vec<&str> = retained.map(String::as_str).chain(overrides.iter().copied()).collect();
        deployment.secured = Some(deployment.cluster.join(SECURED_BROKER_ID, &settings));
        deployment
    }

    /// Starts an additional controller-only node, which forwards requests to the first.
    pub(crate) fn add_controller(&self, id: i32, settings: &[&str]) -> RunningBroker {
        self.cluster.join_as_controller_with(id, settings)
    }

    /// Kills all nodes of the cluster, and starts only the controller again.
    pub(crate) fn restart_controller_alone(&mut self) {
        (self.secured, self.unconfigured) = (None, None);
        self.cluster.kill(1);
        self.cluster.restart(1);
    }

    fn security_settings(&self) -> Vec<String> {
        let file = |name: &str, text: &str| write_private(&self.dir.path().join(name), text);
        vec![
            "listeners=PLAINTEXT://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0,SASL_SSL://127.0.0.1:0,\
             SSL://127.0.0.1:0,PARTNER://127.0.0.1:0"
                .to_owned(),
            "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,\
             SASL_SSL:SASL_SSL,SSL:SSL,PARTNER:SSL"
                .to_owned(),
            "super.users=User:admin;User:CN=admin".to_owned(),
            "sasl_plain_without_tls=true".to_owned(),
            "listener.name.ssl.ssl.client.auth=required".to_owned(),
            "listener.name.partner.ssl.client.auth=required".to_owned(),
            format!("ssl.keystore.location={}", file("broker.pem", &issue(&self.ca, "broker"))),
            format!("ssl.truststore.location={}", file("ca.pem", &self.ca.pem())),
            format!(
                "listener.name.partner.ssl.truststore.location={}",
                file("partner.pem", &self.partner_ca.pem())
            ),
            format!(
                "bootstrap_users_file={}",
                file("users", &format!("{}\n{}\n", user("admin"), user("alice")))
            ),
            format!("admin_token_file={}", file("token", TOKEN)),
            ZOOKEEPER_LISTEN.to_owned(),
            ZOOKEEPER_SUPER_DIGEST.to_owned(),
        ]
    }

    pub(crate) fn node(&self, node: Node) -> &RunningBroker {
        let running = match node {
            Node::Standalone => self.standalone.as_ref(),
            Node::SecuredBroker => self.secured.as_ref(),
            Node::UnconfiguredBroker => self.unconfigured.as_ref(),
            Node::ControllerOnly => Some(self.cluster.node(1)),
        };
        running.expect("the node runs")
    }

    /// The secured broker of the node's cluster, once it has all metadata committed so far. Its console shows
    /// what an action has changed.
    pub(crate) fn observer(&self, node: Node) -> &RunningBroker {
        let broker = self.node(secured_broker_of(node));
        // The broker returns the active controller's response only after it has caught up with the
        // controller.
        get(broker, "/v1/quorum");
        broker
    }

    /// The address of a Kafka listener.
    pub(crate) fn listener(&self, node: Node, name: &str) -> SocketAddr {
        let ready = self.ready_file(node);
        let listeners = ready["listeners"].as_array().expect("a list");
        let listener =
            listeners.iter().find(|listener| listener["name"] == name).expect("the listener exists");
        listener["address"].as_str().expect("text").parse().expect("an address")
    }

    fn ready_file(&self, node: Node) -> serde_json::Value {
        let text = std::fs::read_to_string(&self.node(node).ready_file).expect("readable");
        serde_json::from_str(&text).expect("JSON")
    }

    /// Creates a topic on the secured broker of the node's cluster.
    pub(crate) fn create_topic(&self, node: Node, name: &str) {
        let assignment =
            CreatableReplicaAssignment { broker_ids: vec![SECURED_BROKER_ID], ..Default::default() };
        let topic = CreatableTopic {
            name: name.into(),
            num_partitions: -1,
            replication_factor: -1,
            assignments: vec![assignment],
            ..Default::default()
        };
        let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
        let mut admin = super::kafka(clients::ssl(self, secured_broker_of(node), Identity::SuperUser));
        assert_eq!(admin.call(&request, 7, |response| response.topics[0].error_code), Some(0));
    }
}

fn secured_broker_of(node: Node) -> Node {
    if node == Node::Standalone { node } else { Node::SecuredBroker }
}

/// A certificate for `CN=name` at localhost, and its key, in PEM.
pub(crate) fn issue(ca: &Authority, name: &str) -> String {
    let mut params = CertificateParams::new(["localhost".to_owned()]).expect("a valid name");
    params.distinguished_name.push(DnType::CommonName, name);
    let key = KeyPair::generate().expect("a key");
    params.signed_by(&key, ca).expect("signed").pem() + &key.serialize_pem()
}

fn user(name: &str) -> UserLine {
    let mechanism = Mechanism::Sha256;
    let keys = mechanism.keys(&mechanism.salt_password(PASSWORD, name.as_bytes(), ITERATIONS_MIN));
    let credential = ScramCredential { salt: name.into(), iterations: ITERATIONS_MIN, keys };
    UserLine { user: name.to_owned(), mechanism, credential }
}

/// Writes a file with mode 0600 and returns its path as a string.
fn write_private(path: &Path, text: &str) -> String {
    let file = std::fs::File::options().write(true).create(true).truncate(true).mode(0o600).open(path);
    file.and_then(|mut file| file.write_all(text.as_bytes())).expect("written");
    path.display().to_string()
}
