//! A reader's position, as `TAG.0:15,1:20`. The tag identifies the topic, which may have been recreated; it
//! can be omitted.

use std::collections::BTreeMap;

use coord::metadata::TopicImage;

use super::producer::check_partition;
use crate::http::Response;
use crate::kafka::Positions;

/// The next offset of each partition.
pub(crate) type Offsets = BTreeMap<i32, i64>;

fn tag(topic: &TopicImage) -> String {
    format!("{:08x}", crc32c::crc32c(topic.id.as_bytes()))
}

pub(crate) fn recreated(topic: &TopicImage) -> Response {
    Response::error(409, format!("the cursor belongs to another topic, or '{}' was recreated", topic.name))
}

pub(crate) fn encode(topic: &TopicImage, offsets: &Offsets) -> String {
    format!(
        "{}.{}",
        tag(topic),
        offsets.iter().map(|(partition, offset)| (*partition, *offset)).collect::<Positions>()
    )
}

pub(crate) fn parse(topic: &TopicImage, text: &str) -> Result<Offsets, Response> {
    let (cursor_tag, positions) = text.split_once('.').unzip();
    let positions = if positions == Some("") {
        Positions::default()
    } else {
        Positions::parse(positions.unwrap_or(text))?
    };
    if cursor_tag.is_some_and(|cursor_tag| cursor_tag != tag(topic)) {
        return Err(recreated(topic));
    }
    positions.iter().map(|(partition, offset)| Ok((check_partition(topic, partition)?, offset))).collect()
}
