//! A per-client cache of allowed operations, because clients tend to repeat their requests.
//!
//! The cache is cleared when the ACLs, the authorizer settings or the client's identity change. Denials are
//! not cached, because each one is logged.

use std::net::IpAddr;
use std::sync::Arc;

use ahash::AHashMap;

use super::acls::{Acls, Revision};
use super::authorizer::{Asker, Question, Rules};
use super::principal::Principal;

/// The maximum number of cached resource names. Further names are authorized on every request.
const NAMES_MAX: usize = 64;
/// Longer names are not cached: group ids and transactional ids may have any length.
const NAME_BYTES_MAX: usize = 256;

/// The operations that one client has been allowed.
#[derive(Debug, Default)]
pub struct Allowed {
    basis: Option<Basis>,
    /// A bit set of the allowed operations for each resource name.
    names: AHashMap<Box<str>, u128>,
}

/// The inputs that the cached decisions depend on.
#[derive(Debug)]
struct Basis {
    acls: Revision,
    rules: Arc<Rules>,
    principal: Principal,
    host: IpAddr,
}

impl Basis {
    fn is(&self, acls: &Acls, rules: &Arc<Rules>, asker: Asker<'_>) -> bool {
        self.acls == acls.revision()
            && Arc::ptr_eq(&self.rules, rules)
            && self.host == asker.host
            && self.principal == *asker.principal
    }
}

impl Allowed {
    /// Whether the request is allowed. Calls `decide` on a cache miss.
    pub fn or_decide(
        &mut self,
        acls: &Acls,
        rules: &Arc<Rules>,
        asker: Asker<'_>,
        question: Question<'_>,
        decide: impl FnOnce() -> bool,
    ) -> bool {
        if !self.basis.as_ref().is_some_and(|basis| basis.is(acls, rules, asker)) {
            let (principal, rules) = (asker.principal.clone(), Arc::clone(rules));
            self.basis = Some(Basis { acls: acls.revision(), rules, principal, host: asker.host });
            self.names.clear();
        }
        let bit = bit(question);
        if self.names.get(question.name).is_some_and(|operations| operations & bit != 0) {
            return true;
        }
        let is_allowed = decide();
        if is_allowed {
            self.remember(question.name, bit);
        }
        is_allowed
    }

    fn remember(&mut self, name: &str, bit: u128) {
        let has_room = self.names.len() < NAMES_MAX && name.len() <= NAME_BYTES_MAX;
        match self.names.get_mut(name) {
            Some(operations) => *operations |= bit,
            None if has_room => {
                self.names.insert(name.into(), bit);
            }
            None => {}
        }
    }
}

/// Kafka's operation ids are below 16, and its resource type ids below 8.
fn bit(question: Question<'_>) -> u128 {
    1 << (question.resource_type.wire() * 16 + question.operation.wire())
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

    fn reading(name: &str) -> Question<'_> {
        Question { operation: Operation::Read, resource_type: ResourceType::Topic, name }
    }

    /// Authorizes through the cache as the broker does, and counts the misses.
    struct Client {
        allowed: Allowed,
        decided: Cell<usize>,
    }

    impl Client {
        fn new() -> Client {
            Client { allowed: Allowed::default(), decided: Cell::new(0) }
        }

        fn ask(&mut self, acls: &Acls, rules: &Arc<Rules>, user: &str, question: Question<'_>) -> bool {
            let principal = Principal::user(user);
            let asker = Asker { principal: &principal, host: HOST };
            let Client { allowed, decided } = self;
            allowed.or_decide(acls, rules, asker, question, || {
                decided.set(decided.get() + 1);
                decide(acls, rules, asker, question).is_allowed()
            })
        }
    }

    #[test]
    fn an_answer_holds_until_entries_settings_or_the_client_change() {
        let (mut acls, mut rules) = (Acls::default(), Arc::new(Rules::default()));
        let right = entry("ALLOW READ TOPIC LITERAL t");
        acls.add(right.clone());
        let mut client = Client::new();
        assert!((0..5).all(|_| client.ask(&acls, &rules, "p", reading("t"))));
        assert_eq!(client.decided.get(), 1);
        assert!(client.ask(&acls.clone(), &rules, "p", reading("t")), "a clone has the same revision");
        assert_eq!(client.decided.get(), 1);

        assert!(!client.ask(&acls, &rules, "q", reading("t")), "the client re-authenticated as another user");
        assert!(client.ask(&acls, &rules, "p", reading("t")));
        acls.remove(&right);
        assert!(!client.ask(&acls, &rules, "p", reading("t")));
        rules = Arc::new(Rules { super_users: BTreeSet::from([Principal::user("p")]), ..Rules::default() });
        assert!(client.ask(&acls, &rules, "p", reading("t")));
        rules = Arc::new(Rules::default());
        assert!(!client.ask(&acls, &rules, "p", reading("t")));
    }

    #[test]
    fn a_client_that_asks_for_everything_is_remembered_in_part() {
        let (mut acls, rules) = (Acls::default(), Arc::new(Rules::default()));
        acls.add(entry("ALLOW ALL TOPIC LITERAL *"));
        let mut client = Client::new();
        for name in 0..10 * NAMES_MAX {
            assert!(client.ask(&acls, &rules, "p", reading(&name.to_string())));
        }
        assert!(client.ask(&acls, &rules, "p", reading(&"x".repeat(NAME_BYTES_MAX + 1))));
        assert_eq!(client.allowed.names.len(), NAMES_MAX);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn whatever_is_asked_and_changed_the_answers_are_those_of_the_authorizer(
            steps in prop::collection::vec((0..8_usize, 0..3_usize, 0..3_usize, 0..2_usize), 1..60)
        ) {
            const OPERATIONS: [Operation; 3] = [Operation::Read, Operation::Write, Operation::Describe];
            const TYPES: [ResourceType; 2] = [ResourceType::Topic, ResourceType::Group];
            let (mut acls, rules, mut client) = (Acls::default(), Arc::new(Rules::default()), Client::new());
            for (what, name, operation, resource_type) in steps {
                let (operation, resource_type) = (OPERATIONS[operation], TYPES[resource_type]);
                let name = ["a", "ab", "b"][name];
                let permission = if what == 0 { "DENY" } else { "ALLOW" };
                let pattern = if what == 1 { "PREFIXED" } else { "LITERAL" };
                let entry = entry(&format!("{permission} {operation} {resource_type} {pattern} {name}"));
                match what {
                    0..=2 => acls.add(entry),
                    3 => { acls.remove(&entry); }
                    _ => {
                        let question = Question { operation, resource_type, name };
                        let principal = Principal::user("p");
                        let asker = Asker { principal: &principal, host: HOST };
                        let expected = decide(&acls, &rules, asker, question).is_allowed();
                        prop_assert_eq!(client.ask(&acls, &rules, "p", question), expected);
                    }
                }
            }
        }
    }
}
