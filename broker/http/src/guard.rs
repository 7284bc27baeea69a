//! Admits requests from the cluster's users and from the operator, who has full access.
//!
//! With `admin_token_file`, the operator is the holder of the token. Without it, any local client is the
//! operator, unless ACLs are enforced. Web pages in a local browser must not be able to use that access:
//!
//! - Cross-site requests are detected by `Origin` and `Sec-Fetch-Site`. They also cannot send JSON without a
//!   CORS preflight, which is never granted.
//! - DNS rebinding is detected by the `Host` header.
//!
//! The `Host` check also covers the routes outside the console: see [`check_host`].

use broker_config::authorizer::effective_authorizer_config;
use broker_config::console::Console;
use broker_engine::controller::CONTROLLER_SHARD;
use coord::security::Principal;
use hyper::{Method, header};

use crate::access::{Caller, Port};
use crate::http::{Request, Response};
use crate::limits::{REQUESTS, Tenant, account};
use crate::state::Admin;

const FETCH_SITE: &str = "sec-fetch-site";
/// Headers that indicate a proxied request.
const PROXY_HEADERS: [&str; 3] = ["forwarded", "x-forwarded-for", "x-real-ip"];

/// Whether the request has the admin token, or no token is configured.
pub fn passes_token_check(admin: &Admin, request: &Request) -> bool {
    let token = admin.broker.admin_token.as_ref();
    token.is_none_or(|token| request.token().is_some_and(|presented| token.matches(presented.as_bytes())))
}

/// If no token is configured, rejects a request outside the console whose `Host` is not a name of this node.
///
/// Health checks are exempt, and so are the metrics on a port that is bound to the network: probes and
/// scrapers use names that the node cannot know.
pub fn check_host(admin: &Admin, request: &Request) -> Result<(), Response> {
    let is_exempt = match request.path.first().map(String::as_str) {
        Some("health") => true,
        Some("v1") => false,
        _ => !admin.broker.admin_address.ip().to_canonical().is_loopback(),
    };
    if is_exempt || admin.broker.admin_token.is_some() || has_own_host(admin, request) {
        return Ok(());
    }
    Err(Response::error(
        403,
        "unknown Host header; use localhost, an IP address or this node's host name, or set admin_token_file",
    ))
}

fn has_own_host(admin: &Admin, request: &Request) -> bool {
    let is_own = |host: &str| admin.own_names.iter().any(|name| is_trusted_host(host, name));
    request.header(header::HOST).map(host_name).is_none_or(is_own)
}

/// The response to a request without the admin token.
pub fn missing_token() -> Response {
    Response::text(
        401,
        "missing or invalid token; send Authorization: Bearer TOKEN with the token from admin_token_file\n",
    )
}

fn has_admin_token(admin: &Admin, request: &Request) -> bool {
    admin.broker.admin_token.is_some() && passes_token_check(admin, request)
}

fn operator(admin: &Admin, request: &Request, port: Port) -> Caller {
    let mut caller = Caller { port, audited: Default::default(), ..admin.node.clone() };
    caller.session.client_address = request.peer.ip();
    caller
}

/// Before the node is ready, its users and ACLs may be outdated.
fn check_ready(admin: &Admin) -> Result<(), Response> {
    admin.is_ready().then_some(()).ok_or_else(|| Response::error(503, "this node is starting or stopping"))
}

fn check_same_origin(request: &Request) -> Result<(), Response> {
    if is_cross_site(request) {
        Err(Response::error(403, "cross-origin requests are not allowed"))
    } else {
        Ok(())
    }
}

/// Counts a request without a user against the admin port's limit on in-flight requests.
pub fn admit_address(request: &Request) -> Result<(), Response> {
    // Anonymous clients of the other ports must not lock out a scraper on their host.
    let tenant = Tenant::named(Tenant::for_address(request.peer.ip()));
    Ok(account::admit(&REQUESTS[Port::Admin as usize], tenant)?)
}

/// Counts the request against its port's limit on in-flight requests, and charges its resources to the
/// caller.
fn open_account(caller: Caller) -> Result<Caller, Response> {
    let tenant = match caller.policy {
        Some(_) => Tenant::for_user(&caller.session.principal, caller.session.client_address),
        // Anonymous clients on the operator's host must not lock the operator out.
        None => Tenant::named("operator"),
    };
    account::admit(&REQUESTS[caller.port as usize], tenant)?;
    Ok(caller)
}

/// Authenticates and admits a request to the registry or the proxy.
pub async fn admit(admin: &Admin, request: &Request, port: Port) -> Result<Caller, Response> {
    let caller = identify(admin, request, port).await?;
    if let Some(connection) = &request.channel.listed {
        connection.principal.get_or_init(|| caller.session.principal.clone());
    }
    open_account(caller)
}

async fn identify(admin: &Admin, request: &Request, port: Port) -> Result<Caller, Response> {
    check_same_origin(request)?;
    check_ready(admin)?;
    if has_admin_token(admin, request) {
        return Ok(operator(admin, request, port));
    }
    let caller = match admin.logins.authenticate(request, port).await {
        Ok(caller) => caller,
        Err(rejection) => {
            let challenge = if admin.logins.policy().await.accepts_passwords {
                "Basic realm=\"broker\", charset=\"UTF-8\""
            } else {
                "Bearer realm=\"broker\""
            };
            return Err(rejection.with_header(header::WWW_AUTHENTICATE, challenge));
        }
    };
    let address = if port == Port::Proxy {
        admin.broker.http_proxy_address
    } else {
        admin.broker.schema_registry_address
    };
    let is_local = address.is_some_and(|address| address.ip().to_canonical().is_loopback());
    if is_local
        && !request.channel.is_encrypted
        && caller.session.principal == Principal::anonymous()
        && !has_own_host(admin, request)
    {
        return Err(Response::error(
            403,
            "unknown Host header; use localhost, an IP address or this node's host name",
        ));
    }
    Ok(caller)
}

/// Authenticates and admits a request to the console.
pub async fn admit_to_console(admin: &Admin, request: &Request) -> Result<Caller, Response> {
    open_account(identify_in_console(admin, request).await?)
}

async fn identify_in_console(admin: &Admin, request: &Request) -> Result<Caller, Response> {
    let (has_header, has_certificate) =
        (request.headers.contains_key(header::AUTHORIZATION), request.channel.certificate.is_some());
    if (has_header || has_certificate)
        && !has_admin_token(admin, request)
        && admin.broker.config.authenticates_clients()
    {
        check_same_origin(request)?;
        check_ready(admin)?;
        let caller = admin.logins.authenticate(request, Port::Admin).await?;
        if caller.session.principal != Principal::anonymous() {
            return Ok(caller);
        }
    }
    if !passes_token_check(admin, request) {
        return Err(missing_token());
    }
    check_operator(admin, request).await.map(|()| operator(admin, request, Port::Admin))
}

/// Whether ACLs are enforced now; in a cluster that can change while the node runs.
async fn enforces_acls(admin: &Admin) -> bool {
    let enforces = admin.shards.call(CONTROLLER_SHARD, |shard| {
        std::future::ready(effective_authorizer_config(shard.config(), &shard.image()).is_some())
    });
    enforces.await
}

/// Rejects clients that may not act as the operator. The token must already have been checked.
async fn check_operator(admin: &Admin, request: &Request) -> Result<(), Response> {
    let reject = |text: &str| Err(Response::error(403, text));
    if admin.broker.admin_token.is_none() {
        if enforces_acls(admin).await {
            return reject(
                "the cluster enforces ACLs or authentication, so the console requires a token or a user's credentials; log in, or set admin_token_file",
            );
        }
        if !request.peer.ip().is_loopback()
            || PROXY_HEADERS.iter().any(|name| request.headers.contains_key(*name))
        {
            return reject(
                "the console accepts only local connections; set admin_token_file or use a tunnel: ssh -L 9644:127.0.0.1:9644 HOST",
            );
        }
        let host = request.header(header::HOST).map(host_name);
        if host.is_some_and(|host| !is_trusted_host(host, &admin.broker.config.admin.host)) {
            return reject(
                "unknown Host header; use localhost or an IP address for the console, or set admin_token_file",
            );
        }
    }
    check_same_origin(request)
}

/// Rejects changes in a read-only console, and requests that an HTML form could send.
pub fn check_change(admin: &Admin, request: &Request) -> Result<(), Response> {
    if admin.broker.config.console == Console::ReadOnly {
        return Err(Response::error(403, "the console is read-only (console = \"read-only\")"));
    }
    if request.method != Method::DELETE && request.media_type() != "application/json" {
        return Err(Response::error(415, "Content-Type must be application/json"));
    }
    Ok(())
}

fn is_cross_site(request: &Request) -> bool {
    let is_marked_cross_site =
        request.header(FETCH_SITE).is_some_and(|site| !["same-origin", "none"].contains(&site));
    let origin = request.header(header::ORIGIN);
    let has_other_origin = origin.is_some_and(|origin| {
        let origin_host = origin.split_once("://").map(|(_, host)| host);
        origin_host.is_none() || origin_host != request.header(header::HOST)
    });
    is_marked_cross_site || has_other_origin
}

/// Strips the port from a `Host` header.
fn host_name(host: &str) -> &str {
    match host.rfind(':') {
        Some(colon) if !host.ends_with(']') => &host[..colon],
        _ => host,
    }
}

/// Whether `host` is safe from DNS rebinding: an IP address, a localhost name or the configured name.
fn is_trusted_host(host: &str, configured: &str) -> bool {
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
    fn only_ip_addresses_localhost_and_the_configured_name_are_trusted() {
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
            assert!(is_trusted_host(host_name(host), "Broker-1"), "{host}");
        }
        for host in
            ["example.com", "example.com:9644", "127.0.0.1.example.com", "localhost.example.com", "", ":9644"]
        {
            assert!(!is_trusted_host(host_name(host), "broker-1"), "{host}");
        }
    }
}
