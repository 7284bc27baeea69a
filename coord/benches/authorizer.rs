//! Benchmarks of ACL authorization, with and without the decision cache.

use std::hint::black_box;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use coord::security::authorizer::decide;
use coord::security::{
    AccessRequest, AclBinding, Acls, AuthorizationCache, AuthorizerConfig, Operation, PatternType,
    Permission, Principal, Requester, ResourceType,
};
use divan::Bencher;

/// The numbers of users. Each user has one literal and one prefixed ACL that match the topic.
const USERS: [usize; 2] = [1, 100];

fn acls(users: usize) -> Acls {
    let mut acls = Acls::default();
    for user in 0..users {
        for (pattern_type, name) in [(PatternType::Literal, "orders"), (PatternType::Prefixed, "or")] {
            acls.add(AclBinding {
                resource_type: ResourceType::Topic,
                resource_name: name.to_owned(),
                pattern_type,
                principal: Principal::user(&user.to_string()).as_str().to_owned(),
                host: "*".to_owned(),
                operation: Operation::Write,
                permission: Permission::Allow,
            });
        }
    }
    acls
}

const ACTION: AccessRequest<'static> =
    AccessRequest { operation: Operation::Write, resource_type: ResourceType::Topic, name: "orders" };
const HOST: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

#[divan::bench(args = USERS)]
fn uncached(bencher: Bencher, users: usize) {
    let (acls, config, principal) = (acls(users), AuthorizerConfig::default(), Principal::user("0"));
    let requester = Requester { principal: &principal, host: HOST };
    bencher.bench_local(|| decide(black_box(&acls), &config, requester, black_box(ACTION)).is_allowed());
}

#[divan::bench(args = USERS)]
fn cached(bencher: Bencher, users: usize) {
    let (acls, config, principal) =
        (acls(users), Arc::new(AuthorizerConfig::default()), Principal::user("0"));
    let requester = Requester { principal: &principal, host: HOST };
    let is_allowed = || decide(&acls, &config, requester, ACTION).is_allowed();
    let mut cache = AuthorizationCache::default();
    bencher
        .bench_local(|| cache.authorize(black_box(&acls), &config, requester, black_box(ACTION), is_allowed));
}

fn main() {
    divan::main();
}
