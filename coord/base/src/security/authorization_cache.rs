//! A per-client cache of allowed operations, because clients tend to repeat their requests.
//!
//! The cache is cleared when the ACLs, the authorizer settings or the client's identity change. Denials are
//! not cached, because each one is logged.

use std::net::IpAddr;
use std::sync::Arc;

use ahash::AHashMap;

use super::acls::{Acls, Revision};
use super::authorizer::{AccessRequest, AuthorizerConfig, Requester};
use super::principal::Principal;

/// The maximum number of cached resource names. Further names are authorized on every request.
const NAMES_MAX: usize = 64;
/// The maximum length of a cached name. Group ids and transactional ids may have any length.
const NAME_BYTES_MAX: usize = 256;

/// The operations that one client has been allowed.
#[derive(Debug, Default)]
pub struct AuthorizationCache {
    inputs: Option<CacheInputs>,
    /// A bit set of the allowed operations for each resource name.
    names: AHashMap<Box<str>, u128>,
}

/// The inputs that the cached decisions depend on.
#[derive(Debug)]
struct CacheInputs {
    acls: Revision,
    config: Arc<AuthorizerConfig>,
    principal: Principal,
    host: IpAddr,
}

impl CacheInputs {
    fn matches(&self, acls: &Acls, config: &Arc<AuthorizerConfig>, requester: Requester<'_>) -> bool {
        self.acls == acls.revision()
            && Arc::ptr_eq(&self.config, config)
            && self.host == requester.host
            && self.principal == *requester.principal
    }
}

impl AuthorizationCache {
    /// Whether the request is allowed. Calls `decide` on a cache miss.
    pub fn authorize(
        &mut self,
        acls: &Acls,
        config: &Arc<AuthorizerConfig>,
        requester: Requester<'_>,
        request: AccessRequest<'_>,
        decide: impl FnOnce() -> bool,
    ) -> bool {
        if !self.inputs.as_ref().is_some_and(|inputs| inputs.matches(acls, config, requester)) {
            let (principal, config) = (requester.principal.clone(), Arc::clone(config));
            self.inputs =
                Some(CacheInputs { acls: acls.revision(), config, principal, host: requester.host });
            self.names.clear();
        }
        let bit = bit(request);
        if self.names.get(request.name).is_some_and(|operations| operations & bit != 0) {
            return true;
        }
        let is_allowed = decide();
        if is_allowed {
            self.insert(request.name, bit);
        }
        is_allowed
    }

    fn insert(&mut self, name: &str, bit: u128) {
        let has_capacity = self.names.len() < NAMES_MAX && name.len() <= NAME_BYTES_MAX;
        match self.names.get_mut(name) {
            Some(operations) => *operations |= bit,
            None if has_capacity => {
                self.names.insert(name.into(), bit);
            }
            None => {}
        }
    }
}

/// The bit for a resource type and operation. Kafka's operation ids are below 16, and its resource type ids
/// below 8.
fn bit(request: AccessRequest<'_>) -> u128 {
    1 << (request.resource_type.wire() * 16 + request.operation.wire())
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::collections::BTreeSet;
    use std::net::Ipv4Addr;

    use proptest::prelude::*;

    use super::super::acl::tests::entry;
    use super::super::acl::{Operation, ResourceType};
    use super::super::authorizer::decide;
    use super::*;

    const HOST: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

    fn read_topic(name: &str) -> AccessRequest<'_> {
        AccessRequest { operation: Operation::Read, resource_type: ResourceType::Topic, name }
    }

    /// Authorizes through the cache as the broker does, and counts the misses.
    struct Client {
        cache: AuthorizationCache,
        misses: Cell<usize>,
    }

    impl Client {
        fn new() -> Client {
            Client { cache: AuthorizationCache::default(), misses: Cell::new(0) }
        }

        fn is_allowed(
            &mut self,
            acls: &Acls,
            config: &Arc<AuthorizerConfig>,
            user: &str,
            request: AccessRequest<'_>,
        ) -> bool {
            let principal = Principal::user(user);
            let requester = Requester { principal: &principal, host: HOST };
            let Client { cache, misses } = self;
            cache.authorize(acls, config, requester, request, || {
                misses.set(misses.get() + 1);
                decide(acls, config, requester, request).is_allowed()
            })
        }
    }

    #[test]
    fn a_decision_is_cached_until_acls_settings_or_the_client_change() {
        let (mut acls, mut config) = (Acls::default(), Arc::new(AuthorizerConfig::default()));
        let grant = entry("ALLOW READ TOPIC LITERAL t");
        acls.add(grant.clone());
        let mut client = Client::new();
        assert!((0..5).all(|_| client.is_allowed(&acls, &config, "p", read_topic("t"))));
        assert_eq!(client.misses.get(), 1);
        assert!(
            client.is_allowed(&acls.clone(), &config, "p", read_topic("t")),
            "a clone has the same revision"
        );
        assert_eq!(client.misses.get(), 1);

        assert!(
            !client.is_allowed(&acls, &config, "q", read_topic("t")),
            "the client re-authenticated as another user"
        );
        assert!(client.is_allowed(&acls, &config, "p", read_topic("t")));
        acls.remove(&grant);
        assert!(!client.is_allowed(&acls, &config, "p", read_topic("t")));
        config = Arc::new(AuthorizerConfig {
            super_users: BTreeSet::from([Principal::user("p")]),
            ..AuthorizerConfig::default()
        });
        assert!(client.is_allowed(&acls, &config, "p", read_topic("t")));
        config = Arc::new(AuthorizerConfig::default());
        assert!(!client.is_allowed(&acls, &config, "p", read_topic("t")));
    }

    #[test]
    fn the_cache_size_is_bounded() {
        let (mut acls, config) = (Acls::default(), Arc::new(AuthorizerConfig::default()));
        acls.add(entry("ALLOW ALL TOPIC LITERAL *"));
        let mut client = Client::new();
        assert!(client.is_allowed(&acls, &config, "p", read_topic(&"x".repeat(NAME_BYTES_MAX + 1))));
        assert_eq!(client.cache.names.len(), 0);
        for name in 0..10 * NAMES_MAX {
            assert!(client.is_allowed(&acls, &config, "p", read_topic(&name.to_string())));
        }
        assert_eq!(client.cache.names.len(), NAMES_MAX);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn cached_decisions_always_match_the_authorizer(
            steps in prop::collection::vec((0..8_usize, 0..3_usize, 0..3_usize, 0..2_usize), 1..60)
        ) {
            const OPERATIONS: [Operation; 3] = [Operation::Read, Operation::Write, Operation::Describe];
            const TYPES: [ResourceType; 2] = [ResourceType::Topic, ResourceType::Group];
            let (mut acls, config, mut client) = (Acls::default(), Arc::new(AuthorizerConfig::default()), Client::new());
            for (action, name, operation, resource_type) in steps {
                let (operation, resource_type) = (OPERATIONS[operation], TYPES[resource_type]);
                let name = ["a", "ab", "b"][name];
                let permission = if action == 0 { "DENY" } else { "ALLOW" };
                let pattern = if action == 1 { "PREFIXED" } else { "LITERAL" };
                let entry = entry(&format!("{permission} {operation} {resource_type} {pattern} {name}"));
                match action {
                    0..=2 => acls.add(entry),
                    3 => { acls.remove(&entry); }
                    _ => {
                        let request = AccessRequest { operation, resource_type, name };
                        let principal = Principal::user("p");
                        let requester = Requester { principal: &principal, host: HOST };
                        let expected = decide(&acls, &config, requester, request).is_allowed();
                        prop_assert_eq!(client.is_allowed(&acls, &config, "p", request), expected);
                    }
                }
            }
        }
    }
}
