//! Tests of mirrors in the metrics, the HTTP API and `brokerctl cluster`.

use ::brokerctl::ctl::generate::{alerts, dashboard};

use super::commands::{assert_has, mirrored_pair};
use super::*;
use crate::harness::brokerctl::json;
use crate::harness::has_metric;
use crate::harness::http::{get, http};
use crate::monitoring::metric_names;

#[test]
fn progress_and_an_unreachable_source_are_visible_everywhere() {
    let (mut source, target) = mirrored_pair();
    assert!(!source.http_get("/metrics").1.contains("broker_mirror_"));
    await_mirror(&target, |mirror| mirror["lag"] == 0);
    let metrics = target.http_get("/metrics").1;
    assert_has(
        &metrics,
        &[
            "broker_mirror_copied_records_total{mirror=\"dr\",topic=\"t\"} 3\n",
            "broker_mirror_lag_records{mirror=\"dr\",topic=\"t\"} 0\n",
            "broker_mirror_state{mirror=\"dr\",state=\"mirroring\"} 1\n",
            "broker_mirror_problems{mirror=\"dr\",kind=\"source\"} 0\n",
        ],
    );
    let manual = [include_str!("../../../../docs/monitor.md"), include_str!("../../../../docs/health.md")];
    let texts = [alerts::rules("broker"), dashboard::json(), manual.concat()].concat();
    for name in metric_names(&texts).filter(|name| name.starts_with("broker_mirror_")) {
        assert!(has_metric(&metrics, name), "{name}");
    }
    let mirror = &get(&target, "/v1/mirrors")["items"][0];
    assert_eq!(
        (&mirror["state"], &mirror["topics"], &mirror["lag"]),
        (&"mirroring".into(), &1.into(), &0.into())
    );
    assert_eq!(get(&target, "/v1/mirrors/dr/topics")["items"], describe(&target)["topics"]);
    assert_eq!(get(&target, "/v1/mirrors/dr/topics?search=x")["total"], 0);
    assert_eq!(http(&target, "GET", "/v1/mirrors/nosuch/topics", &[], "").status, 404);
    assert_has(&run(&target, "cluster --check"), &["MIRROR", "mirroring"]);
    assert_eq!(json(&target, "cluster")["mirrors"][0]["lag"], 0);

    source.kill();
    await_problem(&target, "source");
    assert_has(&error_of(&target, "cluster --check"), &["mirror", &source.address]);
    assert_has(&run(&target, "mirror list"), &["problem of dr: "]);
    assert_eq!(get(&target, "/v1/cluster")["problems"][0]["kind"], "mirror");
    assert_eq!(get(&target, "/v1/mirrors")["items"][0]["problems"][0]["kind"], "source");
    assert!(target.metric("broker_mirror_problems") > 0.0 && target.metric("broker_cluster_problems") > 0.0);
    source.restart();
    await_mirror(&target, |_| try_brokerctl(&target, "cluster --check", "").is_ok());
}

#[test]
fn the_lag_stays_current_while_the_rate_allows_no_fetch() {
    let (source, target) = Site::pair();
    run(&source, "topic create t");
    brokerctl(&source, "produce t", &format!("{}\n", "v".repeat(500_000)));
    create(&target, &source, "--max-rate 1000");
    await_copied(&target, &source, "t");
    brokerctl(&source, "produce t", "1\n2\n3\n");
    await_mirror(&target, |mirror| mirror["lag"] == 3);
}
