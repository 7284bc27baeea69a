//! Random values of every message, reproducible from a seed. The build script writes the generators.

use bytes::Bytes;
use protocol::{Records, TaggedFields, wire::ZERO_COPY_BYTES_MIN};
use std::borrow::Cow;
use uuid::Uuid;

/// Generates a value that is valid in a version: fields of other versions have their defaults, and null
/// occurs only where allowed.
pub(crate) trait Generate {
    /// The next random value.
    fn generate(g: &mut Gen, version: i16) -> Self;
}

/// A source of random values (splitmix64).
pub(crate) struct Gen {
    state: u64,
    depth: u32,
    unknown_tags: bool,
}

impl Gen {
    /// The same seed gives the same values.
    pub(crate) fn new(seed: u64) -> Self {
        Gen { state: seed, depth: 0, unknown_tags: true }
    }

    /// Like `new`, but generates no unknown tagged fields, which cannot be encoded in a version without tags.
    #[allow(dead_code, reason = "only the oracle uses it")]
    pub(crate) fn without_unknown_tags(seed: u64) -> Self {
        Gen { unknown_tags: false, ..Gen::new(seed) }
    }

    /// 64 random bits.
    pub(crate) fn bits(&mut self) -> u64 {
        protocol::splitmix::next(&mut self.state)
    }

    /// A number below `limit`.
    pub(crate) fn below(&mut self, limit: u64) -> u64 {
        self.bits() % limit
    }

    pub(crate) fn bool(&mut self) -> bool {
        self.below(2) == 1
    }

    pub(crate) fn int(&mut self) -> i64 {
        match self.below(4) {
            0 => [0, -1, 1, i64::MIN, i64::MAX][self.below(5) as usize],
            1 => self.below(200) as i64 - 100,
            _ => self.bits() as i64,
        }
    }

    pub(crate) fn float(&mut self) -> f64 {
        self.int() as f64 / 1024.0
    }

    pub(crate) fn uuid(&mut self) -> Uuid {
        if self.below(5) == 0 { Uuid::nil() } else { Uuid::from_u64_pair(self.bits(), self.bits()) }
    }

    pub(crate) fn string(&mut self) -> Cow<'static, str> {
        let len = match self.below(16) {
            0 => 0,
            1 => 126 + self.below(4),
            _ => self.below(12),
        };
        (0..len)
            .map(|_| ['a', 'Z', '7', '.', '-', 'é', '€', '\0'][self.below(8) as usize])
            .collect::<String>()
            .into()
    }

    pub(crate) fn bytes(&mut self) -> Cow<'static, [u8]> {
        let len = self.below(20);
        (0..len).map(|_| self.bits() as u8).collect::<Vec<u8>>().into()
    }

    pub(crate) fn records(&mut self) -> Records<'static> {
        let slices = self.below(3);
        let len = |g: &mut Gen| if g.bool() { g.below(9) } else { ZERO_COPY_BYTES_MIN as u64 + g.below(9) };
        Records::Shared(
            (0..slices).map(|_| Bytes::from(vec![self.bits() as u8; len(self) as usize])).collect(),
        )
    }

    pub(crate) fn array<T>(&mut self, mut element: impl FnMut(&mut Gen) -> T) -> Vec<T> {
        // Top-level arrays are sometimes long, to cover two-byte varint lengths. Nested arrays stay short.
        let len = match (self.depth, self.below(16)) {
            (0, 0) => 127 + self.below(3),
            (0..2, _) => self.below(4),
            _ => self.below(3),
        };
        self.depth += 1;
        let elements = (0..len).map(|_| element(self)).collect();
        self.depth -= 1;
        elements
    }

    pub(crate) fn option<T>(&mut self, value: impl FnOnce(&mut Gen) -> T) -> Option<T> {
        if self.below(3) == 0 { None } else { Some(value(self)) }
    }

    /// Unknown tagged fields. They start at tag `known`, the first unused one, so that they collide with any
    /// field that the oracle has and our schema lacks.
    pub(crate) fn tagged_fields(&mut self, known: u32) -> TaggedFields<'static> {
        let mut fields = TaggedFields::default();
        if self.unknown_tags && self.below(3) == 0 {
            let mut tag = known;
            for _ in 0..=self.below(2) {
                fields.insert(tag, self.bytes());
                tag += 1 + self.below(200) as u32;
            }
        }
        fields
    }
}

/// Runs one message's checks in a separate function, because compile time grows superlinearly with function
/// size.
pub(crate) fn apart(check: impl FnOnce()) {
    check();
}

include!(concat!(env!("OUT_DIR"), "/generate.rs"));
