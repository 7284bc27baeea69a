//! This broker's extensions for cluster mirroring: AlterMirror, DescribeMirrors and TakeCut.

use std::borrow::Cow;

use protocol::messages::alter_mirror::AlterMirrorRequest;
use protocol::messages::describe_mirrors::{
    DescribeMirrorsRequest, DescribedMirror, DescribedMirrorPartition, DescribedMirrorProblem,
    DescribedMirrorSetting, DescribedMirrorTopic,
};
use protocol::uuid_text;
use serde_json::{Map, Value, json};

use crate::{Client, ClientError, Transport, check};

/// The outcome of a change to a mirror, or of its validation.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AlteredMirror {
    /// What the change does, or would do.
    pub effects: Vec<String>,
    pub warnings: Vec<String>,
}

impl<T: Transport> Client<T> {
    /// Changes a mirror. A switch or resync continues after this returns.
    pub async fn alter_mirror(&self, request: &AlterMirrorRequest<'_>) -> Result<AlteredMirror, ClientError> {
        let mut connection = self.controller().await?;
        let response = connection.call(request).await?;
        check(
            || format!("{} of mirror '{}'", request.action, request.name),
            response.error_code,
            response.error_message.as_deref(),
        )?;
        let lines = |lines: &[Cow<'_, str>]| lines.iter().map(ToString::to_string).collect();
        Ok(AlteredMirror { effects: lines(&response.effects), warnings: lines(&response.warnings) })
    }

    /// The mirror `name`, or all mirrors. Fails with [`ClientError::Unsupported`] for other implementations
    /// and older releases.
    pub async fn describe_mirrors(
        &self,
        name: Option<&str>,
    ) -> Result<Vec<DescribedMirror<'static>>, ClientError> {
        let mut connection = self.controller().await?;
        let request = DescribeMirrorsRequest { name: name.map(Into::into), ..Default::default() };
        let response = connection.call(&request).await?;
        check(|| "describing mirrors".to_owned(), response.error_code, response.error_message.as_deref())?;
        Ok(response.mirrors.into_iter().map(into_owned).collect())
    }
}

fn into_owned(mirror: DescribedMirror<'_>) -> DescribedMirror<'static> {
    let own = |text: Cow<'_, str>| Cow::Owned(text.into_owned());
    let setting = |setting: DescribedMirrorSetting<'_>| DescribedMirrorSetting {
        name: own(setting.name),
        value: own(setting.value),
        ..Default::default()
    };
    let problem = |problem: DescribedMirrorProblem<'_>| DescribedMirrorProblem {
        kind: own(problem.kind),
        is_failure: problem.is_failure,
        topic: own(problem.topic),
        message: own(problem.message),
        ..Default::default()
    };
    let partition = |partition: DescribedMirrorPartition<'_>| DescribedMirrorPartition {
        state: own(partition.state),
        end_offset: partition.end_offset,
        source_end_offset: partition.source_end_offset,
        fork_offset: partition.fork_offset,
        aborted_transactions: partition.aborted_transactions,
        ..Default::default()
    };
    let topic = |topic: DescribedMirrorTopic<'_>| DescribedMirrorTopic {
        name: own(topic.name),
        topic_id: topic.topic_id,
        source_topic_id: topic.source_topic_id,
        is_writable: topic.is_writable,
        partitions: topic.partitions.into_iter().map(partition).collect(),
        ..Default::default()
    };
    DescribedMirror {
        name: own(mirror.name),
        state: own(mirror.state),
        switch: own(mirror.switch),
        generation: mirror.generation,
        source_cluster_id: own(mirror.source_cluster_id),
        settings: mirror.settings.into_iter().map(setting).collect(),
        cut_time_ms: mirror.cut_time_ms,
        problems: mirror.problems.into_iter().map(problem).collect(),
        topics: mirror.topics.into_iter().map(topic).collect(),
        ..Default::default()
    }
}

/// The source's last known offsets that a partition has not copied. Local writes after a switch do not reduce
/// it.
pub fn mirror_partition_lag(partition: &DescribedMirrorPartition<'_>) -> Option<i64> {
    let copied = if partition.fork_offset >= 0 { partition.fork_offset } else { partition.end_offset };
    (copied >= 0 && partition.source_end_offset >= 0).then(|| (partition.source_end_offset - copied).max(0))
}

/// The total lag of the topics; `None` if that of any partition is unknown, because a partial sum would
/// understate it.
pub fn mirror_lag(topics: &[DescribedMirrorTopic<'_>]) -> Option<i64> {
    let mut partitions = topics.iter().flat_map(|topic| &topic.partitions);
    partitions.try_fold(0i64, |sum, partition| Some(sum.saturating_add(mirror_partition_lag(partition)?)))
}

/// A mirror as `brokerctl --json` and the HTTP API show it. Each setting is a list of values, and unknown
/// numbers are null.
pub fn mirror_json(mirror: &DescribedMirror<'_>) -> Value {
    let mut settings = Map::new();
    for setting in &mirror.settings {
        if let Value::Array(values) = settings.entry(&*setting.name).or_insert_with(|| json!([])) {
            values.push(json!(setting.value));
        }
    }
    let problems = mirror.problems.iter().map(|problem| {
        json!({
            "kind": problem.kind, "is_failure": problem.is_failure,
            "topic": (!problem.topic.is_empty()).then_some(&problem.topic), "message": problem.message,
        })
    });
    let topics = mirror.topics.iter().map(mirror_topic_json);
    json!({
        "name": mirror.name, "state": mirror.state, "switch": (!mirror.switch.is_empty()).then_some(&mirror.switch),
        "generation": mirror.generation, "source_cluster_id": mirror.source_cluster_id, "settings": settings,
        "cut_time_ms": known(mirror.cut_time_ms), "lag": mirror_lag(&mirror.topics),
        "problems": Value::from_iter(problems), "topics": Value::from_iter(topics),
    })
}

/// One of the topics of [`mirror_json`].
pub fn mirror_topic_json(topic: &DescribedMirrorTopic<'_>) -> Value {
    let partitions = topic.partitions.iter().enumerate().map(|(index, partition)| {
        json!({
            "partition": index, "state": partition.state, "end_offset": known(partition.end_offset),
            "source_end_offset": known(partition.source_end_offset), "lag": mirror_partition_lag(partition),
            "fork_offset": known(partition.fork_offset), "aborted_transactions": partition.aborted_transactions,
        })
    });
    json!({
        "name": topic.name, "topic_id": uuid_text(topic.topic_id),
        "source_topic_id": uuid_text(topic.source_topic_id), "is_writable": topic.is_writable,
        "lag": mirror_lag(std::slice::from_ref(topic)), "partitions": Value::from_iter(partitions),
    })
}

fn known(number: i64) -> Option<i64> {
    (number >= 0).then_some(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lag(partitions: &[(i64, i64, i64)]) -> Option<i64> {
        let partition = |&(end_offset, source_end_offset, fork_offset)| DescribedMirrorPartition {
            end_offset,
            source_end_offset,
            fork_offset,
            ..Default::default()
        };
        let partitions = partitions.iter().map(partition).collect();
        mirror_lag(&[DescribedMirrorTopic { partitions, ..Default::default() }])
    }

    #[test]
    fn lag_ends_at_the_fork_and_is_unknown_if_any_offset_is() {
        assert_eq!(lag(&[(4, 10, -1), (9, 7, -1)]), Some(6));
        assert_eq!(lag(&[(50, 10, 4)]), Some(6));
        assert_eq!(lag(&[(4, 10, -1), (-1, 7, -1)]), None);
        assert_eq!(lag(&[(4, -1, -1)]), None);
    }
}
