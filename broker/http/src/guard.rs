//! Who may use the console. Whoever gets there is the operator, and may do everything.
//!
//! With `admin_token_file` that is who has the token. Without it, it is who comes from this machine, or nobody where access control lists are in force; and
//! because browsers on this machine show pages of others, these must not be able to ask in its name:
//! - a page of another site says so itself (`Origin`, `Sec-Fetch-Site`), and cannot send JSON without asking first, which is not answered;
//! - a site that gives its own name this machine's address is known by that name (`Host`).
//!
//! The second check, against DNS rebinding, also covers the routes outside the console: see [`check_host`].

use broker_config::authorizer::rules_in_force;
use broker_config::console::Console;
use broker_engine::controller::CONTROLLER_SHARD;
use hyper::{Method, header};

use crate::http::{Request, Response};
use crate::state::Admin;

const FETCH_SITE: &str = "sec-fetch-site";
/// Whoever passes on requests of others adds one of these.
const PASSED_ON: [&str; 3] = ["forwarded", "x-forwarded-for", "x-real-ip"];

/// Whether the request has the token, if there is one.
pub fn is_known(admin: &Admin, request: &Request) -> bool {
    let token = admin.broker.admin_token.as_ref();
    token.is_none_or(|token| request.token().is_some_and(|given| token.is_same(given.as_bytes())))
}

/// Without a token, refuses a request outside the console whose `Host` is not a name of this node.
///
/// Health checks are exempt, and so are the metrics on a port that is bound to the network: probes and scrapers use names that the node cannot know.
pub fn check_host(admin: &Admin, request: &Request) -> Result<(), Response> {
    let is_exempt = match request.path.first().map(String::as_str) {
        Some("health") => true,
        Some("v1") => false,
        _ => !admin.broker.admin_address.ip().to_canonical().is_loopback(),
    };
    let is_own = |host: &str| admin.own_names.iter().any(|name| is_of_this_machine(host, name));
    let host = request.header(header::HOST).map(host_name);
    if is_exempt || admin.broker.admin_token.is_some() || host.is_none_or(is_own) {
        return Ok(());
    }
    Err(Response::error(
        403,
        "unknown Host header; use localhost, an IP address or this node's host name, or set admin_token_file",
    ))
}

/// Whether ACLs are enforced now; in a cluster that can change while the node runs.
async fn enforces_acls(admin: &Admin) -> bool {
    let enforces = admin.shards.call(CONTROLLER_SHARD, |shard| {
        std::future::ready(rules_in_force(shard.config(), &shard.image()).is_some())
    });
    enforces.await
}

/// Refuses whoever may not do this. The token was checked before.
pub async fn check(admin: &Admin, request: &Request) -> Result<(), Response> {
    let refuse = |text: &str| Err(Response::error(403, text));
    if admin.broker.admin_token.is_none() {
        if enforces_acls(admin).await {
            return refuse(
                "the cluster enforces ACLs or authentication and the console has full administrative access, so it requires a token; set admin_token_file",
            );
        }
        if !request.peer.ip().is_loopback()
            || PASSED_ON.iter().any(|name| request.headers.contains_key(*name))
        {
            return refuse(
                "the console accepts only local connections; set admin_token_file or use a tunnel: ssh -L 9644:127.0.0.1:9644 HOST",
            );
        }
        let host = request.header(header::HOST).map(host_name);
        if host.is_some_and(|host| !is_of_this_machine(host, &admin.broker.config.admin.host)) {
            return refuse(
                "unknown Host header; use localhost or an IP address for the console, or set admin_token_file",
            );
        }
    }
    if is_of_another_site(request) {
        return refuse("cross-origin requests are not allowed");
    }
    if request.method == Method::GET {
        return Ok(());
    }
    if admin.broker.config.console == Console::ReadOnly {
        return refuse("the console is read-only (console = \"read-only\")");
    }
    let content_type = request.header(header::CONTENT_TYPE).unwrap_or_default();
    let media_type = content_type.split(';').next().unwrap_or_default().trim();
    if request.method != Method::DELETE && !media_type.eq_ignore_ascii_case("application/json") {
        return Err(Response::error(415, "Content-Type must be application/json"));
    }
    Ok(())
}

fn is_of_another_site(request: &Request) -> bool {
    let says_so = request.header(FETCH_SITE).is_some_and(|site| !["same-origin", "none"].contains(&site));
    let origin = request.header(header::ORIGIN);
    let is_other = origin.is_some_and(|origin| {
        let from = origin.split_once("://").map(|(_, host)| host);
        from.is_none() || from != request.header(header::HOST)
    });
    says_so || is_other
}

/// Without the port.
fn host_name(host: &str) -> &str {
    match host.rfind(':') {
        Some(colon) if !host.ends_with(']') => &host[..colon],
        _ => host,
    }
}

/// Whether no other site can have this name.
fn is_of_this_machine(host: &str, configured: &str) -> bool {
    let address = host.trim_start_matches('[').trim_end_matches(']');
    let host = host.to_ascii_lowercase();
    address.parse::<std::net::IpAddr>().is_ok()
        || host == "localhost"
        || host.ends_with(".localhost")
        || host == configured.to_ascii_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_that_no_other_site_can_have_are_this_machines() {
        for host in [
            "127.0.0.1",
            "127.0.0.1:9644",
            "[::1]:9644",
            "[::1]",
            "localhost",
            "LOCALHOST:80",
            "a.localhost",
            "broker-1:9644",
        ] {
            assert!(is_of_this_machine(host_name(host), "Broker-1"), "{host}");
        }
        for host in
            ["example.com", "example.com:9644", "127.0.0.1.example.com", "localhost.example.com", "", ":9644"]
        {
            assert!(!is_of_this_machine(host_name(host), "broker-1"), "{host}");
        }
    }
}
