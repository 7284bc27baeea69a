//! Tests that `docs/protocol.md` lists exactly the supported requests and their required permissions.

use broker_server::api::ApiSpec;
use broker_server::api::table::SUPPORTED_APIS;
use coord::security::ResourceType;

/// (name, key, versions) of every row of the table.
fn rows(text: &str) -> Vec<(String, i16, String)> {
    let cells = text.lines().filter_map(|line| {
        let mut cells = line.strip_prefix('|')?.split('|').map(str::trim);
        Some((cells.next()?, cells.next()?, cells.next()?))
    });
    let rows = cells.filter_map(|(name, key, versions)| {
        Some((name.to_owned(), key.parse::<i16>().ok()?, versions.to_owned()))
    });
    rows.collect()
}

#[test]
fn the_protocol_docs_list_the_supported_requests() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/protocol.md");
    let text = std::fs::read_to_string(path).expect("docs/protocol.md exists");
    let served: Vec<_> = SUPPORTED_APIS
        .iter()
        .filter(|served| served.is_stable)
        .map(|served| {
            let versions = match (served.min_version, served.max_version) {
                (min, max) if min == max => min.to_string(),
                (min, max) => format!("{min}-{max}"),
            };
            (served.key.name().to_owned(), served.key as i16, versions)
        })
        .collect();
    assert_eq!(rows(&text), served);
}

/// Formats the permissions that a request requires as in the documentation.
fn permissions_text(served: &ApiSpec) -> String {
    let mut by_resource: Vec<(&str, Vec<&str>)> = Vec::new();
    for permission in served.permissions {
        let resource = match permission.resource_type {
            ResourceType::Topic => "topic",
            ResourceType::Group => "group",
            ResourceType::Cluster => "cluster",
            ResourceType::TransactionalId => "transactional id",
            ResourceType::DelegationToken => "delegation token",
            ResourceType::User => "user",
        };
        match by_resource.iter_mut().find(|(name, _)| *name == resource) {
            Some((_, operations)) => operations.push(permission.operation.name()),
            None => by_resource.push((resource, vec![permission.operation.name()])),
        }
    }
    let parts = by_resource
        .iter()
        .map(|(resource, operations)| format!("{} on the {resource}", operations.join(", ")));
    let text = parts.collect::<Vec<_>>().join("; ");
    if text.is_empty() { "nothing".to_owned() } else { text }
}

#[test]
fn the_protocol_docs_list_the_permissions_of_each_request() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/protocol.md");
    let text = std::fs::read_to_string(path).expect("docs/protocol.md exists");
    let section = text
        .split("\n## Permissions\n")
        .nth(1)
        .and_then(|rest| rest.split("\n## ").next())
        .expect("a section");
    for served in SUPPORTED_APIS {
        let row = format!("| {} | {} |", served.key.name(), permissions_text(served));
        assert!(section.lines().any(|line| line == row), "{row}");
    }
}
