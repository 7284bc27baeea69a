//! Describing a config of several topics.

use protocol::messages::describe_configs::{DescribeConfigsResourceResult, DescribeConfigsResult};
use protocol::messages::*;
use protocol::{ApiKey, ErrorCode};

use super::mock::{Cluster, run};

#[test]
fn one_request_gives_each_topic_a_value_or_an_error() {
    let cluster = Cluster::new(&[1]);
    cluster.routes_by_id.set(true);
    cluster.on(ApiKey::DescribeConfigs, |_, call| {
        let result = |topic: &'static str, code: ErrorCode, config: &'static str| DescribeConfigsResult {
            resource_name: topic.into(),
            error_code: code.0,
            configs: vec![DescribeConfigsResourceResult {
                name: config.into(),
                value: Some("value".into()),
                ..Default::default()
            }],
            ..Default::default()
        };
        let results = vec![
            result("unset", ErrorCode::NONE, "other"),
            result("denied", ErrorCode::TOPIC_AUTHORIZATION_FAILED, "key"),
            result("set", ErrorCode::NONE, "key"),
        ];
        call.reply(&DescribeConfigsResponse { results, ..Default::default() })
    });
    let (client, topics) = (cluster.client(), ["set", "unset", "denied", "omitted"]);
    assert!(run(client.config_in_topics(&[], "key")).expect("no request").is_empty());
    let mut values = run(client.config_in_topics(&topics, "key")).expect("reachable");
    assert_eq!(
        topics.map(|topic| values.remove(topic).expect(topic).map_err(|error| error.code())),
        [
            Ok(Some("value".to_owned())),
            Ok(None),
            Err(Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED)),
            Err(Some(ErrorCode::UNKNOWN_SERVER_ERROR)),
        ]
    );
    assert_eq!(cluster.calls(ApiKey::DescribeConfigs).len(), 1);
}
