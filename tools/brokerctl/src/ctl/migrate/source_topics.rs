//! Finds the source topics. A listing omits those that the principal may not describe; only a request by name
//! distinguishes them from deleted ones.

use std::collections::BTreeMap;

use crate::client::{Client, ClientError, Topic};

/// The topics that the principal may describe, by name.
pub(crate) fn list(source: &mut Client) -> Result<BTreeMap<String, Topic>, ClientError> {
    Ok(source.topics()?.into_iter().map(|topic| (topic.name.clone(), topic)).collect())
}

/// Requests each of `names` that `topics` lacks, and adds it. Returns the names that do not exist; a denied
/// topic is an error.
pub(crate) fn add_unlisted<'a>(
    source: &mut Client,
    topics: &mut BTreeMap<String, Topic>,
    names: impl IntoIterator<Item = &'a str>,
) -> Result<Vec<&'a str>, ClientError> {
    let mut missing = Vec::new();
    for name in names {
        if topics.contains_key(name) {
            continue;
        }
        match source.topic(name, false) {
            Err(ClientError::NoSuchTopic { .. }) => missing.push(name),
            topic => {
                topics.insert(name.to_owned(), topic?);
            }
        }
    }
    Ok(missing)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use fake_broker::FakeBroker;
    use protocol::error::ErrorCode;

    use super::*;

    #[test]
    fn an_unlisted_topic_is_added_or_missing_or_denied() {
        let broker = FakeBroker::start().with_topic("created", 1).with_topic("denied", 1);
        broker.deny("denied");
        let mut client = Client::new(vec![broker.address.clone()], Duration::from_secs(30));
        let mut topics = BTreeMap::new();
        let mut add = |name| add_unlisted(&mut client, &mut topics, [name]).map_err(|error| error.code());
        assert_eq!(add("created"), Ok(vec![]));
        assert_eq!(add("deleted"), Ok(vec!["deleted"]));
        assert_eq!(add("denied"), Err(Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED)));
        assert_eq!(topics.keys().collect::<Vec<_>>(), ["created"]);
    }
}
