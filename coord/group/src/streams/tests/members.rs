//! Joining, rebalancing and leaving.

use coord_base::config::group::GroupOverrides;

use super::*;

#[test]
fn a_task_moves_after_its_revocation_and_changes_roles_in_place() {
    let h = &mut harness();
    let ([mut a], mut b) = (stable_group(h, ["a"]), Thread::new("b"));
    assert_eq!(a.summary(), "0_0 0_1 1_0 1_1");
    b.heartbeat(h);
    a.heartbeat(h);
    b.heartbeat(h);
    assert_eq!([a.summary(), b.summary()], ["0_0 1_0 (1_1)", "(1_0)"]);
    assert!(a.heartbeat(h).active_tasks.is_none());
    b.heartbeat(h);
    assert_eq!(b.summary(), "0_1 1_1 (1_0)");

    assert_eq!(h.heartbeat_error(&a.at_epoch(-1)), ErrorCode::NONE);
    b.heartbeat(h);
    assert_eq!(b.summary(), "0_0 0_1 1_0 1_1");
}

#[test]
fn a_lost_response_is_repeated_and_other_epochs_are_fenced() {
    let h = &mut harness();
    let [a, mut b] = stable_group(h, ["a", "b"]);
    assert_eq!(h.heartbeat_error(&a.at_epoch(-1)), ErrorCode::NONE);
    assert_eq!(b.clone().heartbeat(h), b.heartbeat(h));
    for epoch in [b.epoch - 2, b.epoch + 1] {
        assert_eq!(h.heartbeat_error(&b.at_epoch(epoch)), ErrorCode::FENCED_MEMBER_EPOCH);
    }
    assert_eq!(h.heartbeat_error(&a.request()), ErrorCode::UNKNOWN_MEMBER_ID);
}

#[test]
fn a_member_is_removed_after_its_rebalance_or_session_timeout() {
    for reloads in [false, true] {
        let h = &mut harness();
        let [a] = stable_group(h, ["a"]);
        Thread::new("b").heartbeat(h);
        a.clone().heartbeat(h);
        if reloads {
            h.compact_and_reload(0);
        }
        h.advance(i64::from(REBALANCE_TIMEOUT_MS) - 1);
        assert_eq!(h.heartbeat_error(&a.request()), ErrorCode::NONE);
        h.advance(1);
        assert_eq!(h.heartbeat_error(&a.request()), ErrorCode::UNKNOWN_MEMBER_ID);
        h.append_error = Some(ErrorCode::COORDINATOR_NOT_AVAILABLE);
        h.advance(45_000);
        assert!(!h.streams().is_empty());
        h.append_error = None;
        h.advance(45_000);
        assert!(h.streams().is_empty());
    }
}

#[test]
fn a_static_member_returns_without_a_rebalance() {
    let h = &mut harness_with(|config| config.group_streams_max_size = 1);
    let [mut old, mut new] = ["a1", "a2"].map(|id| Thread { instance: Some("i".into()), ..Thread::new(id) });
    old.heartbeat(h);
    assert_eq!(h.heartbeat_error(&new.request()), ErrorCode::UNRELEASED_INSTANCE_ID);
    assert_eq!(h.heartbeat_error(&old.at_epoch(-2)), ErrorCode::NONE);
    assert_eq!(h.heartbeat_error(&Thread::new("b").request()), ErrorCode::GROUP_MAX_SIZE_REACHED);
    new.heartbeat(h);
    assert_eq!((new.epoch, &new.tasks), (old.epoch, &old.tasks));
    assert_eq!(h.heartbeat_error(&old.request()), ErrorCode::FENCED_INSTANCE_ID);
}

#[test]
fn a_delayed_member_gets_a_heartbeat_interval_that_ends_with_the_delay() {
    let h = &mut harness_with(|config| *config = GroupCoordinatorConfig::default());
    for (id, delay_ms) in [("a", 3_000), ("b", 1_000)] {
        let mut thread = Thread::new(id);
        let response = thread.heartbeat(h);
        assert_eq!(statuses(&response), [StatusCode::AssignmentDelayed as i8]);
        assert_eq!((response.heartbeat_interval_ms, h.streams().state_name()), (delay_ms, "Assigning"));
        h.advance(delay_ms.into());
        let response = thread.heartbeat(h);
        assert_eq!((response.heartbeat_interval_ms, statuses(&response)), (5_000, vec![]));
        assert!(!h.streams().target(id).active.is_empty());
    }
}

#[test]
fn internal_topics_are_created_one_attempt_at_a_time_before_tasks_are_assigned() {
    let (h, mut a) = (&mut harness(), Thread::new("a"));
    h.set_topics(&[]);
    assert_eq!(statuses(&a.heartbeat(h)), [StatusCode::MissingSourceTopics as i8]);
    h.set_topics(&[("topic", 1)]);
    let (_, topics) = h.send_heartbeat(1, &a.request());
    let topics: Vec<_> =
        topics.iter().map(|topic| (&*topic.name, topic.num_partitions, topic.replication_factor)).collect();
    assert_eq!(topics, [("changelog", 1, -1), ("words", 1, -1)]);
    h.advance(5_000);
    assert!(h.send_heartbeat(1, &a.request()).1.is_empty());
    let now = h.now();
    h.coordinator.end_topic_creation(GROUP, Some("no brokers"), now);
    assert!(a.heartbeat(h).status.unwrap()[0].status_detail.ends_with("Creation failed: no brokers"));
    h.advance(1_000);
    assert_eq!(h.send_heartbeat(1, &a.request()).1.len(), 2);
    assert_eq!((h.streams().state_name(), &*a.summary()), ("NotReady", ""));
    h.set_topics(&[("topic", 1), ("words", 1), ("changelog", 1)]);
    assert!(statuses(&a.heartbeat(h)).is_empty());
    assert_eq!(a.summary(), "0_0 1_0");
}

#[test]
fn a_failed_append_cancels_only_the_topic_creation_that_its_heartbeat_began() {
    let (h, mut a) = (&mut harness(), Thread::new("a"));
    h.set_topics(&[]);
    a.heartbeat(h);
    h.set_topics(&[("topic", 1)]);
    // In the second round, the attempt from the first is still in flight.
    for topic_count in [2, 0] {
        h.append_error = Some(ErrorCode::NOT_COORDINATOR);
        assert_eq!(h.heartbeat_error(&Thread::new("b").request()), ErrorCode::NOT_COORDINATOR);
        h.append_error = None;
        let (response, topics) = h.send_heartbeat(1, &a.request());
        assert_eq!((response.error_code, topics.len()), (0, topic_count));
    }
}

#[test]
fn a_shutdown_request_lasts_until_the_group_is_empty() {
    let h = &mut harness();
    let [a, mut b] = stable_group(h, ["a", "b"]);
    h.heartbeat_error(&Request { shutdown_application: true, ..a.at_epoch(-1) });
    assert_eq!(statuses(&b.heartbeat(h)), [StatusCode::ShutdownApplication as i8]);
    h.heartbeat_error(&b.at_epoch(-1));
    assert!(statuses(&Thread::new("c").heartbeat(h)).is_empty());
}

#[test]
fn group_configs_apply_at_the_next_heartbeat() {
    let h = &mut harness();
    let [mut a, _] = stable_group(h, ["a", "b"]);
    let configs = [("streams.num.standby.replicas", "0"), ("streams.rack.aware.assignment.tags", "zone")];
    let overrides =
        GroupOverrides::from_configs(&configs.map(|(name, value)| (name.into(), value.into())).into());
    h.coordinator.set_group_overrides(Rc::new([(GROUP.into(), overrides)].into()));
    assert_eq!(statuses(&a.heartbeat(h)), [StatusCode::MissingClientTags as i8]);
    assert_eq!(a.summary(), "0_0 1_0");
    assert!(statuses(&h.send_heartbeat(0, &a.request()).0).is_empty());
}

#[test]
fn partitions_by_endpoint_are_sent_when_they_change_even_across_a_reload() {
    let h = &mut harness();
    let [mut a, _, b] = stable_group(h, ["a1", "a2", "b"]);
    assert!(a.heartbeat(h).partitions_by_user_endpoint.is_none());
    h.heartbeat_error(&b.at_epoch(-1));
    h.compact_and_reload(0);
    assert_eq!(a.heartbeat(h).partitions_by_user_endpoint.map(|endpoints| endpoints.len()), Some(1));
    let [mut a, _] = stable_group(h, ["a1", "a2"]);
    a.endpoint_epoch = 0;
    let endpoints = a.heartbeat(h).partitions_by_user_endpoint.unwrap();
    let active: Vec<_> = endpoints[0]
        .active_partitions
        .iter()
        .map(|entry| (&*entry.topic, entry.partitions.clone()))
        .collect();
    assert_eq!(active, [("topic", vec![0, 1]), ("words", vec![0, 1])]);
}

#[test]
fn a_restarted_application_gets_tasks_that_match_its_local_state() {
    let h = &mut harness_with(|config| *config = GroupCoordinatorConfig::default());
    for (id, partition) in [("a", 1), ("b", 0)] {
        let offset = TaskOffset { subtopology_id: "1".into(), partition, offset: 9, ..Default::default() };
        h.heartbeat_error(&Request { task_offsets: Some(vec![offset]), ..Thread::new(id).request() });
    }
    h.advance(3_000);
    assert_eq!(stable_group(h, ["a", "b"]).map(|thread| thread.summary()), ["0_0 1_1", "0_1 1_0"]);
}
