//! The ready file, which signals that the broker is serving and lists its addresses.

use std::fs::Permissions;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use broker_engine::node::BrokerInfo;

/// Writes the file atomically.
pub(crate) fn write(path: &Path, info: &BrokerInfo) -> io::Result<()> {
    let content = serde_json::json!({
        "pid": std::process::id(),
        "kafka": info.main_listener().address.to_string(),
        "zookeeper": info.zookeeper_address.get().map(|address| address.to_string()),
        "advertised": info.main_listener().advertised.to_string(),
        "listeners": info.listeners.iter().map(broker_admin::pages::listener).collect::<Vec<_>>(),
        "admin": info.admin_address.to_string(),
        "schema_registry": info.schema_registry_address,
        "http_proxy": info.http_proxy_address,
        "cluster": info.cluster.as_ref().map(|cluster| cluster.address.to_string()),
    });
    let temp_path = path.with_extension("tmp");
    std::fs::write(&temp_path, format!("{content}\n"))?;
    // The file has no secrets, and other users may need to read it. Ignore errors, because some file systems
    // do not support modes.
    let _ = std::fs::set_permissions(&temp_path, Permissions::from_mode(0o644));
    std::fs::rename(&temp_path, path)
}
