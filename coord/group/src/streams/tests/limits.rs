//! Invalid heartbeats and memory limits.

use super::*;
use crate::memory::{GroupMemory, Pool};

#[test]
fn an_invalid_topology_is_rejected_with_its_reason_and_creates_nothing() {
    let h = &mut harness();
    let mut check = |reason: &str, change: fn(&mut Subtopology<'static>)| {
        let mut topology = word_count();
        change(&mut topology.subtopologies[1]);
        let (response, _) =
            h.send_heartbeat(1, &Request { topology: Some(topology), ..Thread::new("a").request() });
        assert_eq!(ErrorCode(response.error_code), ErrorCode::STREAMS_INVALID_TOPOLOGY, "{reason}");
        assert!(response.error_message.unwrap().contains(reason), "{reason}");
    };
    check("listed twice", |s| s.subtopology_id = "0".into());
    check("source twice", |s| s.source_topics.push("topic".into()));
    check("no source", |s| s.repartition_source_topics.clear());
    check("no writer", |s| s.repartition_source_topics.push(internal_topic("orphan")));
    check("cycle", |s| *s = subtopology("1", &[], &["loop"], &["loop"]));
    check("__znodes", |s| s.state_changelog_topics.push(internal_topic("__znodes")));
    check("a/b", |s| s.source_topics.push("a/b".into()));
    check("got 3", |s| s.state_changelog_topics[0].partitions = 3);
    check("count -1", |s| s.repartition_source_topics[0].partitions = -1);
    check("out of range", |s| {
        s.copartition_groups.push(CopartitionGroup { source_topics: vec![-1], ..Default::default() })
    });
    check("the limit", |s| s.repartition_sink_topics = vec!["sink".into(); 30_000]);
    assert_eq!((h.log.len(), h.coordinator.group_count()), (0, 0));
}

#[test]
fn an_invalid_heartbeat_changes_nothing() {
    let h = &mut harness();
    let [a] = stable_group(h, ["a"]);
    let before = h.streams().clone();
    let tasks =
        |partitions| Some(vec![TaskIds { subtopology_id: "0".into(), partitions, ..Default::default() }]);
    for request in [
        a.at_epoch(0),
        a.at_epoch(-2),
        a.at_epoch(i32::MIN),
        Request { topology: Some(word_count()), ..a.request() },
        Request { standby_tasks: None, ..a.request() },
        Request { active_tasks: tasks(vec![2]), rack_id: Some("new".into()), ..a.request() },
        Request { active_tasks: tasks(vec![0; 20_001]), ..a.request() },
        Request { process_id: Some("p".repeat(1_025).into()), ..a.request() },
        Request { client_tags: Some(vec![KeyValue::default(); 33]), ..a.request() },
    ] {
        assert_eq!(h.heartbeat_error(&request), ErrorCode::INVALID_REQUEST, "{request:?}");
    }
    assert_eq!(*h.streams(), before);
}

#[test]
fn members_and_topologies_are_bounded_and_released() {
    for pool in [Pool::Members, Pool::Offsets] {
        let (h, memory) = (&mut harness(), Rc::new(GroupMemory::new(1 << 20)));
        h.coordinator.set_memory_limits(memory.clone());
        let join = |number: usize| Request {
            group_id: if pool == Pool::Offsets { number.to_string().into() } else { GROUP.into() },
            task_offsets: Some(vec![TaskOffset { subtopology_id: "1".into(), ..Default::default() }]),
            ..Thread::new(&number.to_string()).request()
        };
        h.append_error = Some(ErrorCode::NOT_COORDINATOR);
        assert_eq!(h.heartbeat_error(&join(0)), ErrorCode::NOT_COORDINATOR);
        assert_eq!(Pool::ALL.map(|pool| memory.used_bytes(pool)), [0; 3]);
        h.append_error = None;
        let rejection =
            (0..100).map(|number| h.heartbeat_error(&join(number))).find(|code| *code != ErrorCode::NONE);
        assert_eq!((rejection, memory.rejections(pool)), (Some(ErrorCode::GROUP_MAX_SIZE_REACHED), 1));
        assert_eq!(h.heartbeat_error(&join(0)), ErrorCode::NONE);
        h.advance(600_000);
        assert_eq!(Pool::ALL.map(|pool| memory.used_bytes(pool)), [0; 3]);
    }
}
