//! The identity of a data directory: `meta.properties`, in the format that Kafka's tools read.
//!
//! ```text
//! version=1
//! cluster.id=<22 characters>
//! node.id=<number>
//! directory.id=<22 characters>
//! registration=<number>           (in a cluster)
//! registration.epoch=<number>     (in a cluster)
//! registration.pending=<number>   (only while a broker registers)
//! quorum.recoveries=<number>      (after `brokerctl quorum recover`)
//! strays=<number>                 (only during a start)
//! stale.logs=1                    (only during a start)
//! rejoin.as.voter=true            (only while a voter with a new directory rejoins the quorum)
//! ```
//!
//! The directory id is generated before anything else is written. It distinguishes a node that has lost its
//! data from its previous incarnation (KIP-853). `cluster.id` is absent until the directory belongs to a
//! cluster. A directory created by an older release gets its `directory.id` at the next startup.
//!
//! A directory that belongs to another node or cluster is rejected: two nodes with one history, or one node
//! with two, lose data.

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

use uuid::Uuid;

const FILE: &str = "meta.properties";
const VERSION: u32 = 1;

/// The contents of `meta.properties`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Identity {
    /// `None` until the directory belongs to a cluster.
    pub cluster_id: Option<String>,
    pub node_id: i32,
    /// Nil if an older release created the directory.
    pub directory_id: Uuid,
    /// Whether the node was a voter with a previous directory and must rejoin the quorum as one.
    pub is_rejoining: bool,
    /// A random token of the last registration that the controller confirmed, or 0. A restored backup has an
    /// earlier one.
    pub registration_token: u32,
    /// The broker epoch of that registration, or 0.
    pub broker_epoch: u64,
    /// The token of a registration that may have been committed since, or 0.
    pub pending_registration_token: u32,
    /// The number of metadata quorum recoveries for which stray partitions have been quarantined.
    pub recoveries: u64,
    /// The number of the directory in `strays/` that startup is filling, or 0.
    pub strays_dir_number: u64,
    /// Whether the partition logs may lack acknowledged data, as in a new directory or a restored backup, and
    /// startup has not handled that yet.
    pub has_stale_logs: bool,
}

impl Identity {
    /// The cluster's id, if the directory belongs to one.
    pub fn cluster_uuid(&self) -> Option<Uuid> {
        protocol::parse_uuid_text(self.cluster_id.as_deref()?)
    }

    /// Whether the partition logs are known to have been opened. A new identity is created with
    /// `has_stale_logs` set, and startup clears the flag after opening them.
    pub fn has_opened_logs(&self) -> bool {
        !self.has_stale_logs
    }
}

/// Reads the file; `None` if there is none. A damaged file gives [`io::ErrorKind::InvalidData`].
pub fn read(data_dir: &Path) -> io::Result<Option<Identity>> {
    let path = data_dir.join(FILE);
    let text = match std::fs::read_to_string(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    let version = text.lines().find_map(|line| line.trim().strip_prefix("version=")?.parse::<u32>().ok());
    if let Some(version) = version.filter(|version| *version != VERSION) {
        let problem = format!("has version {version}, but this broker supports version {VERSION}");
        return Err(io::Error::new(io::ErrorKind::Unsupported, format!("{} {problem}", path.display())));
    }
    let kind = io::ErrorKind::InvalidData;
    parse(&text).map(Some).map_err(|problem| io::Error::new(kind, format!("{} {problem}", path.display())))
}

fn parse(text: &str) -> Result<Identity, String> {
    let (mut identity, mut version, mut node_id) = (Identity::default(), None, None);
    for line in text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let Some((key, value)) = line.split_once('=') else { continue };
        let invalid = || format!("has an invalid {key}");
        match key {
            "version" => version = value.parse().ok(),
            "cluster.id" if protocol::parse_uuid_text(value).is_none() => return Err(invalid()),
            "cluster.id" => identity.cluster_id = Some(value.to_owned()),
            "directory.id" => identity.directory_id = protocol::parse_uuid_text(value).ok_or_else(invalid)?,
            "node.id" => node_id = value.parse().ok(),
            "rejoin.as.voter" => identity.is_rejoining = value == "true",
            "registration" => identity.registration_token = value.parse().map_err(|_| invalid())?,
            "registration.epoch" => identity.broker_epoch = value.parse().map_err(|_| invalid())?,
            "registration.pending" => {
                identity.pending_registration_token = value.parse().map_err(|_| invalid())?
            }
            "quorum.recoveries" => identity.recoveries = value.parse().map_err(|_| invalid())?,
            "strays" => identity.strays_dir_number = value.parse().map_err(|_| invalid())?,
            "stale.logs" => identity.has_stale_logs = value != "0",
            _ => {}
        }
    }
    match (version, node_id) {
        (Some(VERSION), Some(node_id))
            if identity.cluster_id.is_some() || !identity.directory_id.is_nil() =>
        {
            Ok(Identity { node_id, ..identity })
        }
        _ => Err("must contain version, cluster.id and node.id".to_owned()),
    }
}

/// Writes the file atomically and durably.
pub fn write(data_dir: &Path, identity: &Identity) -> io::Result<()> {
    let temp_path = data_dir.join(format!("{FILE}.tmp"));
    let mut file = File::create(&temp_path)?;
    let Identity { cluster_id, node_id, directory_id, is_rejoining, .. } = identity;
    writeln!(file, "version={VERSION}")?;
    if let Some(cluster_id) = cluster_id {
        writeln!(file, "cluster.id={cluster_id}")?;
    }
    write!(file, "node.id={node_id}\ndirectory.id={}\n", protocol::uuid_text(*directory_id))?;
    let numbers = [
        ("registration", identity.registration_token.into()),
        ("registration.epoch", identity.broker_epoch),
        ("registration.pending", identity.pending_registration_token.into()),
        ("quorum.recoveries", identity.recoveries),
        ("strays", identity.strays_dir_number),
        ("stale.logs", identity.has_stale_logs.into()),
    ];
    for (key, number) in numbers.into_iter().filter(|(_, number)| *number > 0) {
        writeln!(file, "{key}={number}")?;
    }
    if *is_rejoining {
        writeln!(file, "rejoin.as.voter=true")?;
    }
    file.sync_all()?;
    std::fs::rename(&temp_path, data_dir.join(FILE))?;
    File::open(data_dir)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_identity_round_trips_and_invalid_files_are_rejected() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(read(dir.path()).unwrap(), None);
        let mut identity = Identity {
            cluster_id: None,
            node_id: 7,
            directory_id: Uuid::from_u128(3),
            is_rejoining: false,
            registration_token: 7,
            broker_epoch: 1 << 40,
            pending_registration_token: 8,
            recoveries: 9,
            strays_dir_number: 2,
            has_stale_logs: true,
        };
        for cluster_id in [None, Some("ASNFZ4mrze_-3LqYdlQyEA".to_owned())] {
            (identity.is_rejoining, identity.cluster_id) = (cluster_id.is_none(), cluster_id);
            write(dir.path(), &identity).unwrap();
            assert_eq!(read(dir.path()).unwrap().as_ref(), Some(&identity));
        }
        let legacy = "version=1\ncluster.id=ASNFZ4mrze_-3LqYdlQyEA\nnode.id=7\n";
        std::fs::write(dir.path().join(FILE), legacy).unwrap();
        let expected = Identity { cluster_id: identity.cluster_id, node_id: 7, ..Identity::default() };
        assert_eq!(read(dir.path()).unwrap(), Some(expected));
        std::fs::write(dir.path().join(FILE), "version=2\ncluster.id=a\nnode.id=1\n").unwrap();
        assert!(read(dir.path()).unwrap_err().to_string().contains("has version 2"));
        std::fs::write(dir.path().join(FILE), "hello").unwrap();
        assert!(read(dir.path()).is_err());
    }
}
