//! Fuzzes the object formats of tiered storage. The input must be rejected, or re-encode to the same bytes.

#![no_main]

use storage::partition::Seed;
use storage::remote::codec::Wire;
use storage::remote::{Manifest, PackIndex, Page, RestorePoint, RestorePointId};

fn reencode<T: Wire>(bytes: &[u8]) {
    let (mut rest, mut encoded) = (bytes, Vec::new());
    if let Some(value) = T::take(&mut rest) {
        value.put(&mut encoded);
        assert_eq!([&encoded, rest].concat(), bytes);
    }
}

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    reencode::<Manifest>(bytes);
    reencode::<Page>(bytes);
    reencode::<PackIndex>(bytes);
    reencode::<RestorePoint>(bytes);
    reencode::<Seed>(bytes);
    let name = String::from_utf8_lossy(bytes);
    assert!(RestorePointId::parse(&name).is_none_or(|id| id.file() == name));
});
