//! The secret from which the SCRAM salts of unknown users are derived. Like real salts, they must be equal on
//! all brokers and across restarts, or clients could find out which users exist.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use broker_config::ClientListener;
use broker_runtime::random_bits;
use broker_transport::cluster::{ClusterInfo, Secret};

const LOGGER: &str = "broker::process::server";

const FILE: &str = "decoy-secret";

/// The cluster's secret. A standalone node with SASL keeps a random one in its data directory.
pub(super) fn load(data_dir: &Path, cluster: Option<&ClusterInfo>, listeners: &[ClientListener]) -> Secret {
    if let Some(cluster) = cluster {
        return cluster.secret.clone();
    }
    let path = data_dir.join(FILE);
    Secret::read(FILE, &path).unwrap_or_else(|_| {
        let text = [(); 4].map(|()| format!("{:016x}", random_bits())).concat();
        // A full disk must not prevent a start.
        if listeners.iter().any(|listener| listener.protocol.has_sasl())
            && let Err(error) = store(&path, &text)
        {
            broker_log::warn!(path = %path.display(), %error, "cannot store the secret for unknown SCRAM users");
        }
        Secret::new(text.as_bytes()).expect("64 digits are enough")
    })
}

fn store(path: &Path, text: &str) -> io::Result<()> {
    let mut file = File::options().write(true).create(true).truncate(true).mode(0o600).open(path)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()
}
