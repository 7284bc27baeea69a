//! Topic configs. A topic has only those that a test has set.

use std::collections::BTreeMap;

use protocol::ErrorCode;
use protocol::messages::describe_configs::{
    DescribeConfigsResource, DescribeConfigsResourceResult, DescribeConfigsResult,
};
use protocol::messages::{DescribeConfigsRequest, DescribeConfigsResponse};

use crate::FakeBroker;

#[derive(Debug, Default)]
pub(crate) struct Configs {
    values: BTreeMap<String, BTreeMap<String, String>>,
    errors: BTreeMap<String, ErrorCode>,
    requests: u32,
}

impl FakeBroker {
    pub fn set_config(&self, topic: &str, name: &str, value: &str) {
        let mut state = self.state();
        state.configs.values.entry(topic.to_owned()).or_default().insert(name.to_owned(), value.to_owned());
    }

    /// Fails DescribeConfigs for a topic with this error code.
    pub fn reject_describe_configs(&self, topic: &str, code: ErrorCode) {
        self.state().configs.errors.insert(topic.to_owned(), code);
    }

    /// The number of DescribeConfigs requests handled.
    pub fn describe_configs_count(&self) -> u32 {
        self.state().configs.requests
    }
}

impl Configs {
    pub(crate) fn describe(
        &mut self,
        request: &DescribeConfigsRequest<'_>,
    ) -> DescribeConfigsResponse<'static> {
        self.requests += 1;
        let result = |resource: &DescribeConfigsResource<'_>| {
            let topic = resource.resource_name.as_ref();
            let configs = self.values.get(topic).into_iter().flatten().map(|(name, value)| {
                DescribeConfigsResourceResult {
                    name: name.clone().into(),
                    value: Some(value.clone().into()),
                    ..Default::default()
                }
            });
            DescribeConfigsResult {
                error_code: self.errors.get(topic).map_or(0, |code| code.0),
                resource_type: resource.resource_type,
                resource_name: topic.to_owned().into(),
                configs: configs.collect(),
                ..Default::default()
            }
        };
        DescribeConfigsResponse {
            results: request.resources.iter().map(result).collect(),
            ..Default::default()
        }
    }
}
