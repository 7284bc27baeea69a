//! Tests of subscriptions with regular expressions.

use coord_base::security::{
    AccessRights, AclBinding, Acls, Operation, PatternType, Permission, Principal, Requester, ResourceType,
    Rules,
};

use super::*;

fn regex_join_request(member_id: &str, regex: &str) -> ConsumerGroupHeartbeatRequest<'static> {
    ConsumerGroupHeartbeatRequest {
        subscribed_topic_names: None,
        subscribed_topic_regex: Some(regex.to_owned().into()),
        ..join_request(member_id, &[])
    }
}

fn shell() -> Shell {
    Shell::new(GroupConfig::default(), &[("foo-1", 1), ("foo-2", 1), ("bar", 1)])
}

fn resolved_regexes(shell: &Shell) -> Vec<String> {
    shell.group().resolved_regexes.keys().map(|regex| regex.to_string()).collect()
}

#[test]
fn a_member_gets_the_partitions_of_the_topics_that_match_with_its_first_heartbeat() {
    let mut shell = shell();
    let response = shell.send(1, &regex_join_request("a", "foo-.*"));
    assert_eq!(
        assigned(&response),
        Some(shell.partitions("foo-1", [0]).union(&shell.partitions("foo-2", [0])))
    );
    assert!(shell.group().is_subscribed_to("foo-1") && !shell.group().is_subscribed_to("bar"));
}

#[test]
fn topic_names_and_a_regular_expression_are_combined() {
    let mut shell = shell();
    let request = ConsumerGroupHeartbeatRequest {
        subscribed_topic_regex: Some("foo-.*".into()),
        ..join_request("a", &["bar", "foo-1"])
    };
    assert_eq!(assigned(&shell.send(1, &request)).map(|assigned| assigned.len()), Some(3));
}

#[test]
fn an_invalid_regular_expression_is_rejected_and_changes_nothing() {
    let mut shell = shell();
    let response = shell.send(1, &regex_join_request("a", "foo-("));
    assert_eq!(ErrorCode(response.error_code), ErrorCode::INVALID_REGULAR_EXPRESSION);
    let message = response.error_message.unwrap_or_default();
    assert!(
        message.starts_with("SubscribedTopicRegex `foo-(` is not a valid regular expression: "),
        "{message}"
    );
    assert!(shell.log.is_empty() && shell.coordinator.group(GROUP).is_none());
}

#[test]
fn a_new_matching_topic_is_detected_only_after_the_minimum_refresh_interval() {
    let mut shell = shell();
    shell.send(1, &regex_join_request("a", "foo-.*"));
    shell.set_topic("foo-3", 1);
    shell.advance(10_000);
    assert_eq!(assigned(&shell.heartbeat("a", 1, None)), None);
    shell.advance(1);
    assert_eq!(assigned(&shell.heartbeat("a", 1, None)).map(|assigned| assigned.len()), Some(3));
}

#[test]
fn new_topics_are_detected_after_the_clock_jumps_back() {
    let mut shell = shell();
    shell.send(1, &regex_join_request("a", "foo-.*"));
    shell.wall_ahead_ms = -3_600_000;
    shell.set_topic("foo-3", 1);
    shell.advance(1);
    assert_eq!(assigned(&shell.heartbeat("a", 1, None)).map(|assigned| assigned.len()), Some(3));
    let before = shell.log.len();
    shell.advance(10_000);
    shell.heartbeat("a", 2, None);
    assert_eq!(shell.log.len(), before, "one refresh is enough");
}

#[test]
fn a_new_regular_expression_does_not_delay_the_refresh_of_others() {
    let mut shell = shell();
    shell.send(1, &regex_join_request("a", "foo-.*"));
    shell.set_topic("foo-3", 1);
    shell.advance(6_000);
    shell.send(1, &regex_join_request("b", "b.*"));
    shell.advance(6_000);
    shell.heartbeat("b", 2, None);
    assert_eq!(shell.group().target("a").len(), 3);
}

#[test]
fn without_new_topics_regular_expressions_are_resolved_once_per_refresh_interval() {
    let mut shell = shell();
    shell.send(1, &regex_join_request("a", "foo-.*"));
    let before = shell.log.len();
    for _ in 0..40 {
        shell.advance(15_000);
        shell.heartbeat("a", 1, None);
    }
    assert_eq!(shell.log.len(), before);
    shell.advance(1_000);
    shell.heartbeat("a", 1, None);
    assert_eq!(shell.log.len(), before + 1, "the refresh time is recorded");
    assert_eq!(shell.group().group_epoch(), 1);
}

#[test]
fn a_regular_expression_without_subscribers_is_removed() {
    let mut shell = shell();
    shell.send(1, &regex_join_request("a", "foo-.*"));
    shell.send(1, &regex_join_request("b", "foo-.*"));
    shell.send(1, &regex_join_request("c", "b.*"));
    assert_eq!(resolved_regexes(&shell), ["b.*", "foo-.*"]);
    shell.heartbeat("c", -1, None);
    assert_eq!(resolved_regexes(&shell), ["foo-.*"]);
    shell.heartbeat("a", -1, None);
    assert_eq!(resolved_regexes(&shell), ["foo-.*"]);
    let request = ConsumerGroupHeartbeatRequest {
        subscribed_topic_regex: Some("".into()),
        subscribed_topic_names: Some(vec!["bar".into()]),
        ..heartbeat_request("b", shell.group().members()["b"].current.member_epoch)
    };
    assert_eq!(shell.send(1, &request).error_code, 0);
    assert!(resolved_regexes(&shell).is_empty());
    assert_eq!(shell.group().target("b"), shell.partitions("bar", [0]));
}

#[test]
fn changing_a_regular_expression_revokes_old_topics_and_assigns_new_ones() {
    let mut shell = shell();
    shell.send(1, &regex_join_request("a", "foo-.*"));
    let request = ConsumerGroupHeartbeatRequest {
        subscribed_topic_regex: Some("foo-2|bar".into()),
        ..heartbeat_request("a", 1)
    };
    let response = shell.send(1, &request);
    let kept = shell.partitions("foo-2", [0]);
    assert_eq!((response.member_epoch, assigned(&response)), (1, Some(kept.clone())));
    let response = shell.heartbeat("a", 1, Some(&kept));
    assert_eq!(assigned(&response), Some(kept.union(&shell.partitions("bar", [0]))));
}

#[test]
fn resolved_regular_expressions_survive_a_crash() {
    let mut shell = shell();
    shell.send(1, &regex_join_request("a", "foo-.*"));
    let before = shell.group().clone();
    shell.crash();
    assert_eq!(*shell.group(), before);
    assert_eq!(assigned(&shell.heartbeat("a", 1, None)), None);
}

#[test]
fn unauthorized_topics_are_excluded_even_after_a_crash() {
    let mut shell = shell();
    let (rules, member, mut acls) = (Rules::default(), Principal::user("p"), Acls::default());
    for (permission, operation, pattern_type, name) in [
        (Permission::Allow, Operation::Read, PatternType::Literal, "foo-1"),
        (Permission::Allow, Operation::All, PatternType::Prefixed, "foo-"),
        (Permission::Deny, Operation::Describe, PatternType::Literal, "foo-2"),
    ] {
        let (resource_name, principal, host) = (name.to_owned(), "User:p".to_owned(), "*".to_owned());
        acls.add(AclBinding {
            resource_type: ResourceType::Topic,
            resource_name,
            pattern_type,
            principal,
            host,
            operation,
            permission,
        });
    }
    let requester = Requester { principal: &member, host: [127, 0, 0, 1].into() };
    let context = RequestContext {
        rights: Some(AccessRights { acls: &acls, rules: &rules, requester }),
        ..shell.context(1)
    };
    let output = shell.coordinator.consumer_group_heartbeat(&context, &regex_join_request("a", ".*"));
    shell.apply_output(output);
    let response = shell.heartbeat_reply(context.token);
    assert_eq!(assigned(&response), Some(shell.partitions("foo-1", [0])));
    shell.crash();
    assert_eq!(shell.group().target("a"), shell.partitions("foo-1", [0]));
}
