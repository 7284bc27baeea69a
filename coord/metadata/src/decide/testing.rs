//! What the tests of several decisions have in common.

use crate::{MetadataImage, MetadataRecord, decode_entry, encode_entry};

/// Replays the records after a way over the disk, and the snapshot of what came of it.
pub fn replay(image: &mut MetadataImage, records: &[MetadataRecord]) {
    image.replay_all(&decode_entry(&encode_entry(records)).unwrap()).unwrap();
    let mut copy = MetadataImage::new();
    copy.replay_all(&decode_entry(&encode_entry(&image.snapshot())).unwrap()).unwrap();
    copy.inherit_deletions(image);
    assert_eq!(copy, *image);
}
