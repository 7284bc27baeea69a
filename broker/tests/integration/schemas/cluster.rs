//! Tests of the schema registry and the HTTP proxy on a cluster.

use std::io::BufRead;

use super::*;
use crate::harness::brokerctl::brokerctl;
use crate::harness::cluster::RunningCluster;
use crate::harness::wait_until;

#[test]
fn concurrent_registrations_get_distinct_ids_that_outlive_any_node() {
    let mut cluster = RunningCluster::start(3, &HTTP_PORTS);
    let writers = [1, 2, 3].map(|node| {
        let registry = registry(cluster.node(node));
        std::thread::spawn(move || {
            let register = |number| {
                let request = registration("a", "JSON", &format!(r#"{{"title":"{node}-{number}"}}"#));
                wait_until(|| registry.send(&request).0 < 500);
                registry.ok(&request)
            };
            (0..10).map(register).collect::<Vec<_>>()
        })
    });
    let mut versions = writers.map(|writer| writer.join().unwrap()).concat();
    versions.sort_by_key(|version| version["id"].as_i64());
    assert!(
        versions
            .iter()
            .zip(1..)
            .all(|(version, number)| version["id"] == number && version["version"] == number)
    );
    for node in 1..=3 {
        cluster.kill(node);
        let survivor = registry(cluster.node(node % 3 + 1));
        wait_until(|| survivor.send("GET /schemas").0 < 500);
        assert_eq!(survivor.ok("GET /schemas"), json!(versions));
        cluster.restart(node);
    }
    wait_until(|| registry(cluster.node(3)).send("GET /schemas").0 < 500);
    cluster.kill(1);
    cluster.kill(2);
    assert_eq!(registry(cluster.node(3)).ok("GET /schemas/ids/30"), versions[29]);
    registry(cluster.node(3)).expect("GET /schemas/ids/31 => !500");
}

/// Starts a controller and three brokers. Returns the controller's cluster, the registry's leader with its
/// node id, and the two followers. Subject `a` has schema id 1.
fn leader_and_followers() -> (RunningCluster, (i32, RunningBroker), Vec<RunningBroker>) {
    let cluster = RunningCluster::start_controllers(1, &[]);
    let mut brokers: Vec<_> = (2..=4).map(|id| cluster.join(id, &HTTP_PORTS)).collect();
    let admin = Service::new(&brokers[0], "admin");
    wait_until(|| proxy(&brokers[0]).ok("GET /brokers")["brokers"] == json!([2, 3, 4]));
    wait_until(|| registry(&brokers[0]).send(&registration("a", "AVRO", ORDER)).0 == 200);
    let id =
        admin.ok("GET /v1/topics/__broker_schemas")["partitions"]["items"][0]["leader"].as_i64().unwrap();
    let leader = brokers.remove(id as usize - 2);
    (cluster, (id as i32, leader), brokers)
}

#[test]
fn subjects_stay_readable_behind_a_write_that_cannot_be_committed() {
    let (_cluster, (_, leader), followers) = leader_and_followers();
    followers.iter().for_each(RunningBroker::suspend);
    registry(&leader).expect("GET /schemas/ids/999 => !500");
    wait_until(|| registry(&leader).send("GET /subjects/a/versions/latest").0 == 200);
    let _stuck = [(); 4].map(|()| registry(&leader).write(&registration("b", "JSON", "{}")));
    registry(&leader).expect("DELETE /subjects/unknown => !40401");
}

#[test]
fn a_replaced_leader_does_not_report_a_new_subject_as_unknown() {
    let (_cluster, (_, replaced), followers) = leader_and_followers();
    wait_until(|| registry(&replaced).send("GET /subjects/a/versions").0 == 200);
    replaced.suspend();
    wait_until(|| registry(&followers[0]).send(&registration("b", "JSON", "{}")).0 == 200);
    let response = registry(&replaced).write("GET /subjects/b/versions");
    replaced.resume();
    let status = response.lines().next().unwrap().unwrap();
    assert!(status.contains(" 200 ") || status.contains(" 500 "), "{status}");
    wait_until(|| registry(&replaced).send("GET /subjects/b/versions") == (200, json!([1])));
}

#[test]
fn an_isolated_leader_serves_ids_but_no_subjects() {
    let (cluster, (_, leader), followers) = leader_and_followers();
    wait_until(|| registry(&followers[0]).send(&registration("b", "JSON", "{}")).0 == 200);
    followers.iter().chain([cluster.node(1)]).for_each(RunningBroker::suspend);
    registry(&leader).expect(
        r#"
        GET /subjects/b/versions/1 => {"id":2}
        GET /schemas/ids/2 => {"subject":"b"}
        GET /schemas/ids/2?subject=b => {"subject":"b"}
        GET /subjects/b/versions/2 => !500 metadata quorum
        GET /subjects/b/versions/latest => !500
    "#,
    );
}

#[test]
fn a_lagging_node_does_not_resolve_an_id_in_the_wrong_context() {
    let (cluster, (_, leader), mut followers) = leader_and_followers();
    let survivor = followers.remove(0);
    wait_until(|| registry(&survivor).send("GET /subjects").0 == 200);
    wait_until(|| registry(&leader).send(&registration(":.other:z", "JSON", "true")).0 == 200);
    [&leader, &followers[0], cluster.node(1)].into_iter().for_each(RunningBroker::suspend);
    let (status, body) = registry(&survivor).send("GET /schemas/ids/1?subject=z");
    assert!(status == 500 || body["schema"] == "true", "{status} {body}");
}

#[test]
fn a_controller_without_a_quorum_does_not_report_the_registry_as_empty() {
    let cluster = RunningCluster::start(3, &HTTP_PORTS);
    let status: serde_json::Value = brokerctl(cluster.node(1), "--json cluster", "").parse().unwrap();
    let active = status["quorum"]["leader"].as_u64().unwrap() as usize;
    wait_until(|| registry(cluster.node(active)).send("GET /subjects") == (200, json!([])));
    (1..=3).filter(|node| *node != active).for_each(|node| cluster.node(node).suspend());
    registry(cluster.node(active)).expect("GET /schemas/ids/1 => !500");
}

#[test]
fn a_leader_that_restarts_without_its_followers_serves_the_committed_ids() {
    let (cluster, (id, leader), followers) = leader_and_followers();
    // The restarted leader knows that id 1 is committed only if a later batch exists. `b` guarantees one,
    // whereas `c` is not appended if the followers are fenced first.
    wait_until(|| registry(&leader).send(&registration("b", "JSON", "{}")).0 == 200);
    followers.iter().for_each(RunningBroker::suspend);
    assert_eq!(registry(&leader).send(&registration("c", "JSON", "true")).0, 500);
    let leader = cluster.join_in(leader.kill(), id, &HTTP_PORTS);
    wait_until(|| registry(&leader).send("GET /schemas/ids/1").0 == 200);
    registry(&leader).expect("GET /schemas/ids/3 => !500");
    followers.iter().for_each(RunningBroker::resume);
    wait_until(|| registry(&leader).send("GET /subjects/a/versions").0 == 200);
}

/// Each node has the only replica of one partition of `t`, with one record.
fn one_partition_per_node() -> (RunningCluster, Service) {
    let cluster = RunningCluster::start(3, &HTTP_PORTS);
    brokerctl(cluster.node(1), "topic create t --partitions 3 --replication-factor 1", "");
    let proxy = proxy(cluster.node(1));
    for partition in 0..3 {
        proxy.ok(&format!("POST /v1/topics/t/records?partition={partition} v"));
    }
    (cluster, proxy)
}

#[test]
fn a_first_read_succeeds_despite_an_unresponsive_leader() {
    let (cluster, proxy) = one_partition_per_node();
    cluster.node(3).suspend();
    let page = proxy.ok("GET /v1/topics/t/records");
    assert_ne!(page["records"], json!([]));
}

#[test]
fn lag_is_marked_as_incomplete_while_a_partition_is_offline() {
    let (mut cluster, _) = one_partition_per_node();
    brokerctl(cluster.node(1), "group reset g --topic t --to-earliest --execute", "");
    let admin = Service::new(cluster.node(1), "admin");
    let lag_becomes = |expected: serde_json::Value| {
        let lag = |group: &serde_json::Value| json!([group["lag"], group["is_lag_complete"]]);
        wait_until(|| lag(&admin.send("GET /v1/group?id=g").1) == expected);
        wait_until(|| lag(&admin.send("GET /v1/groups").1["items"][0]) == expected);
    };
    lag_becomes(json!([3, true]));
    cluster.kill(3);
    lag_becomes(json!([2, false]));
}

#[test]
fn an_offline_partition_does_not_block_reading_the_others() {
    let (mut cluster, proxy) = one_partition_per_node();
    let mut cursor = "earliest".to_owned();
    let mut read = |expected: usize| {
        let mut count = 0;
        wait_until(|| {
            if let (200, page) = proxy.send(&format!("GET /v1/topics/t/records?from={cursor}")) {
                page["cursor"].as_str().unwrap().clone_into(&mut cursor);
                count += page["records"].as_array().unwrap().len();
            }
            count >= expected
        });
        assert_eq!(count, expected);
    };
    cluster.kill(3);
    read(2);
    cluster.restart(3);
    read(1);
}
