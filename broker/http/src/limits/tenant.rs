//! Tenants: the users, addresses or other keys among which a resource is divided.

use std::hash::Hash;
use std::net::IpAddr;
use std::sync::LazyLock;

use ahash::RandomState;
use coord::security::Principal;

static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);

/// A user or an address, with two levels of subdivision. Limits apply to the first level, and queues are
/// round-robin at each level.
///
/// The default is the node itself.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Tenant(pub(super) [u64; 3]);

/// Truncates an IPv6 address to its /64 prefix, because a host can choose the remaining bits.
fn network(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V4(_) => address,
        IpAddr::V6(address) => IpAddr::V6((u128::from(address) >> 64 << 64).into()),
    }
}

impl Tenant {
    /// A tenant identified by any name, such as a topic's.
    pub fn named(name: impl Hash) -> Tenant {
        Tenant([HASHER.hash_one(name), 0, 0])
    }

    /// A client that has not authenticated.
    pub fn for_address(address: IpAddr) -> Tenant {
        Tenant::named(network(address))
    }

    /// A user, subdivided by address. Anonymous clients count as their address.
    pub fn for_user(principal: &Principal, address: IpAddr) -> Tenant {
        match principal.as_str() {
            "User:ANONYMOUS" => Tenant::for_address(address),
            name => Tenant([HASHER.hash_one(name), HASHER.hash_one(network(address)), 0]),
        }
    }

    /// An address, subdivided by the claimed user and then by credential, because clients behind a load
    /// balancer have one address.
    pub fn for_login(address: IpAddr, user: &str, credential: &[u8]) -> Tenant {
        Tenant([HASHER.hash_one(network(address)), HASHER.hash_one(user), HASHER.hash_one(credential)])
    }

    /// A node that is fetched from, subdivided by this tenant. An unresponsive node must not delay the reads
    /// from others.
    pub fn on_node(self, node_id: i32) -> Tenant {
        Tenant([HASHER.hash_one(node_id), self.0[0], self.0[1]])
    }

    pub(super) fn key(self) -> u64 {
        self.0[0]
    }
}
