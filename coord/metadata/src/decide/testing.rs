//! Shared fixtures for the tests of decisions.

use crate::{MetadataImage, MetadataRecord, decode_entry, encode_entry};

/// Replays the records after an encoding round trip, and checks that the resulting image survives a snapshot.
pub(crate) fn replay(image: &mut MetadataImage, records: &[MetadataRecord]) {
    image.replay_all(&decode_entry(&encode_entry(records)).unwrap()).unwrap();
    let mut copy = MetadataImage::new();
    copy.replay_all(&decode_entry(&encode_entry(&image.snapshot())).unwrap()).unwrap();
    copy.inherit_deletions(image);
    assert_eq!(copy, *image);
}
