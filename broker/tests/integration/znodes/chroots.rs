//! Tests of local clusters that share one ZooKeeper port, each under its own chroot.

use std::path::Path;

use brokerctl::zookeeper::Zookeeper;
use protocol::zookeeper::{Acl, ErrorCode, Op, OpCode, OpResult, Reply, Request};

use super::{TIMEOUT, children, create, get};
use crate::harness::brokerctl::brokerctl;
use crate::harness::cluster::free_ports;
use crate::harness::{RunningBroker, broker_command};

fn start(shared: &Path, port: u16, chroot: &str) -> RunningBroker {
    let cluster_dir = shared.join(format!("cluster{}", chroot.replace('/', "-")));
    std::fs::create_dir(&cluster_dir).expect("created");
    let file = cluster_dir.join("server.properties");
    std::fs::write(&file, format!("broker.id=0\nzookeeper.connect=localhost:{port}{chroot}\n"))
        .expect("written");
    let mut broker = RunningBroker::launch(
        broker_command(&cluster_dir).arg("--config").arg(file).env("TMPDIR", shared),
        &cluster_dir,
    );
    broker.wait_until_ready();
    broker
}

/// Sends a multi request and returns the error codes among its results.
fn errors(client: &mut Zookeeper, request: &Request<'_>) -> Vec<ErrorCode> {
    let error = |result: OpResult<'_>| if let OpResult::Error(code) = result { Some(code) } else { None };
    let errors = client.call(request, |reply| match reply {
        Reply::Multi(results) => results.into_iter().filter_map(error).collect(),
        other => panic!("{other:?}"),
    });
    errors.expect("a response")
}

fn multi_create<'p>(paths: &[&'p str]) -> Request<'p> {
    let op = |path| Op::Create {
        kind: OpCode::CREATE,
        path,
        data: None,
        acl: vec![Acl::OPEN],
        flags: 0,
        ttl_ms: None,
    };
    Request::Multi(paths.iter().copied().map(op).collect())
}

#[test]
fn every_chroot_is_listed_and_no_multi_spans_two() {
    let shared = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a temporary directory on disk");
    let port = free_ports(1)[0];
    let brokers = ["/a", "/b", "/b/x/c"].map(|chroot| start(shared.path(), port, chroot));
    let address = format!("127.0.0.1:{port}");
    let mut client = Zookeeper::connect(&address, TIMEOUT).expect("a session");
    let paths = ["/outside", "/a/app", "/b/app", "/b/x/c/app"];
    for path in paths {
        create(&mut client, path, "data", 0).expect("created");
    }
    let mut root = children(&mut client, "/", false);
    root.sort();
    assert_eq!(root, ["a", "b", "outside", "zookeeper"]);
    assert_eq!(children(&mut client, "/b/x", false), ["c"]);
    let dump = brokerctl(&brokers[0], &format!("znodes --zookeeper {address} dump /"), "");
    assert!(paths.iter().all(|path| dump.contains(&format!("\"{path}\""))), "{dump}");

    for paths in [["/b/m", "/m"], ["/m", "/b/m"], ["/a/m", "/b/m"], ["/b/m", "/b/x/c/m"]] {
        assert_eq!(errors(&mut client, &multi_create(&paths)), [ErrorCode::OK, ErrorCode::BAD_ARGUMENTS]);
        assert_eq!(paths.map(|path| get(&mut client, path, false).err()), [Some(ErrorCode::NO_NODE); 2]);
    }
    let reads = Request::MultiRead(vec![Op::GetData { path: "/a/app" }, Op::GetData { path: "/b/app" }]);
    assert_eq!(errors(&mut client, &reads), [ErrorCode::BAD_ARGUMENTS; 2]);
    for paths in [["/b/m", "/b/n"], ["/a/m", "/m"]] {
        assert_eq!(errors(&mut client, &multi_create(&paths)), []);
    }
}
