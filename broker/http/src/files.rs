//! Serves the console's static assets from `web/`, which are embedded in the binary.

use broker_config::console::Console;
use hyper::{Method, header};

use crate::http::{Request, Response};
use crate::state::Admin;

/// Restricts scripts, styles, images and connections to this origin, and forbids framing.
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

struct File {
    name: &'static str,
    content_type: &'static str,
    content: &'static str,
}

macro_rules! files {
    ($($name:literal $content_type:literal,)*) => {
        &[$(File { name: $name, content_type: $content_type, content: include_str!(concat!("../web/", $name)) }),*]
    };
}

const INDEX_PAGE: &str = "index.html";

static FILES: &[File] = files! {
    "index.html" "text/html; charset=utf-8",
    "style.css" "text/css; charset=utf-8",
    "icon.svg" "image/svg+xml",
    "api.js" "text/javascript; charset=utf-8",
    "app.js" "text/javascript; charset=utf-8",
    "brokers.js" "text/javascript; charset=utf-8",
    "chart.js" "text/javascript; charset=utf-8",
    "clients.js" "text/javascript; charset=utf-8",
    "configs.js" "text/javascript; charset=utf-8",
    "connections.js" "text/javascript; charset=utf-8",
    "diff.js" "text/javascript; charset=utf-8",
    "dom.js" "text/javascript; charset=utf-8",
    "format.js" "text/javascript; charset=utf-8",
    "groups.js" "text/javascript; charset=utf-8",
    "login.js" "text/javascript; charset=utf-8",
    "mirrors.js" "text/javascript; charset=utf-8",
    "overview.js" "text/javascript; charset=utf-8",
    "page.js" "text/javascript; charset=utf-8",
    "queue.js" "text/javascript; charset=utf-8",
    "quorum.js" "text/javascript; charset=utf-8",
    "quotas.js" "text/javascript; charset=utf-8",
    "records.js" "text/javascript; charset=utf-8",
    "schemas.js" "text/javascript; charset=utf-8",
    "security.js" "text/javascript; charset=utf-8",
    "topic.js" "text/javascript; charset=utf-8",
    "topics.js" "text/javascript; charset=utf-8",
    "transactions.js" "text/javascript; charset=utf-8",
    "znodes.js" "text/javascript; charset=utf-8",
};

/// Serves a static asset; `None` if the request is not for one. `/` is the console's page only for clients
/// that accept HTML.
pub fn handle(admin: &Admin, request: &Request) -> Option<Response> {
    if request.method != Method::GET || admin.broker.config.console == Console::Off {
        return None;
    }
    let path: Vec<&str> = request.path.iter().map(String::as_str).collect();
    let name = match path[..] {
        [""] if request.header(header::ACCEPT).is_some_and(|accepted| accepted.contains("text/html")) => {
            INDEX_PAGE
        }
        ["console", name] => name,
        _ => return None,
    };
    let file = FILES.iter().find(|file| file.name == name)?;
    let etag = format!("\"{:08x}\"", crc32c::crc32c(file.content.as_bytes()));
    let is_cached = request.header(header::IF_NONE_MATCH) == Some(&etag);
    let response = match is_cached {
        true => Response::new(304, file.content_type, ""),
        false => Response::new(200, file.content_type, file.content),
    };
    let response = response
        .with_header(header::ETAG, &etag)
        .with_header(header::CACHE_CONTROL, "no-cache")
        .with_header(header::VARY, "Accept")
        .with_header(header::CONTENT_SECURITY_POLICY, CONTENT_SECURITY_POLICY)
        .with_header(header::REFERRER_POLICY, "no-referrer")
        .with_header(header::X_FRAME_OPTIONS, "DENY");
    Some(response)
}
