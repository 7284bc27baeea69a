//! The compact in-memory form of a node: its name, varint-encoded fields and data in a single allocation.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::rc::Rc;

use protocol::records::put_varlong;
use protocol::wire::Decoder;

use super::access::per_node_bytes;
use super::node::{AclList, Lifetime, NodeState};

/// The memory of a node in addition to its block: its entry in the parent's set, and allocator overhead.
const OVERHEAD_BYTES: usize = 56;
const VALID_ENCODING: &str = "the block was encoded by `PackedNode::new`";

/// An encoded node. Nodes are ordered and compared by name only.
#[derive(Debug, Clone)]
pub(super) struct PackedNode {
    block: Box<[u8]>,
    pub acl: AclList,
}

impl PackedNode {
    /// Encodes the header in `scratch`, so that the block is allocated at its exact size. Shrinking it would
    /// fragment the heap.
    pub(crate) fn new(name: &str, state: &NodeState, scratch: &mut Vec<u8>) -> Self {
        let (kind, lifetime_value) = match state.lifetime {
            Lifetime::Persistent => (0, 0),
            Lifetime::Ephemeral(id) => (1, id),
            Lifetime::Container => (2, 0),
            Lifetime::TimeToLive(ms) => (3, ms),
        };
        let numbers = [
            state.data.is_some().into(),
            state.czxid,
            state.mzxid.wrapping_sub(state.czxid),
            state.ctime,
            state.mtime.wrapping_sub(state.ctime),
            state.version.into(),
            state.aversion.into(),
            kind,
            lifetime_value,
        ];
        scratch.clear();
        put_varlong(scratch, name.len() as i64);
        scratch.extend_from_slice(name.as_bytes());
        numbers.into_iter().for_each(|number| put_varlong(scratch, number));
        let block = [&scratch[..], state.data.as_deref().unwrap_or_default()].concat();
        PackedNode { block: block.into(), acl: Rc::clone(&state.acl) }
    }

    pub(crate) fn name(&self) -> &str {
        str::from_utf8(self.split().0).expect(VALID_ENCODING)
    }

    pub(crate) fn state(&self) -> NodeState<&[u8]> {
        let mut rest = Decoder::new(self.split().1);
        let [has_data, czxid, mzxid_delta, ctime, mtime_delta, version, aversion, kind, lifetime_value] =
            std::array::from_fn(|_| rest.varlong().expect(VALID_ENCODING));
        NodeState {
            data: (has_data != 0).then(|| rest.rest()),
            acl: Rc::clone(&self.acl),
            czxid,
            mzxid: czxid.wrapping_add(mzxid_delta),
            ctime,
            mtime: ctime.wrapping_add(mtime_delta),
            version: version as i32,
            aversion: aversion as i32,
            lifetime: match kind {
                0 => Lifetime::Persistent,
                1 => Lifetime::Ephemeral(lifetime_value),
                2 => Lifetime::Container,
                _ => Lifetime::TimeToLive(lifetime_value),
            },
        }
    }

    /// The estimated memory usage.
    pub(crate) fn bytes(&self) -> usize {
        OVERHEAD_BYTES + self.block.len() + per_node_bytes(&self.acl)
    }

    /// Splits the block into the name and the remainder.
    fn split(&self) -> (&[u8], &[u8]) {
        let mut rest = Decoder::new(&self.block);
        let length = rest.varint().expect(VALID_ENCODING);
        rest.rest().split_at(length as usize)
    }
}

impl Borrow<[u8]> for PackedNode {
    fn borrow(&self) -> &[u8] {
        self.split().0
    }
}

impl Ord for PackedNode {
    fn cmp(&self, other: &Self) -> Ordering {
        self.split().0.cmp(other.split().0)
    }
}

impl PartialOrd for PackedNode {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for PackedNode {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for PackedNode {}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn a_packed_node_round_trips(
            name in ".{0,100}",
            data in any::<Option<Vec<u8>>>(),
            [czxid, mzxid, ctime, mtime, number] in any::<[i64; 5]>(),
            [version, aversion] in any::<[i32; 2]>(),
            kind in 0..4usize,
        ) {
            use Lifetime::*;
            let lifetime = [Persistent, Ephemeral(number), Container, TimeToLive(number)][kind];
            let (data, acl) = (data.map(Rc::from), AclList::default());
            let state =
                NodeState { data, acl, czxid, mzxid, ctime, mtime, version, aversion, lifetime };
            let packed = PackedNode::new(&name, &state, &mut vec![7]);
            prop_assert_eq!((packed.name(), packed.state()), (&*name, state.borrowed()));
        }
    }
}
