//! Forms a cluster from brokers on one machine that share `zookeeper.connect=localhost:2181`, as in Kafka
//! tutorials.
//!
//! There is no ZooKeeper for discovery, so they use a shared directory per port that only their OS user can
//! read:
//!
//! ```text
//! TMP/broker-neighbours-UID/PORT/secret     the cluster secret
//! TMP/broker-neighbours-UID/PORT/members    one line per member, in join order: ID@HOST:PORT [voter]
//! TMP/broker-neighbours-UID/PORT/node-ID    the member's data directory; locked while it runs
//! TMP/broker-neighbours-UID/PORT/chroot/PATH.d/…   the same files for a cluster with a chroot
//! ```
//!
//! The files are stale once no member is running or still has its data. Release 0.2.0 ignored the chroot, so
//! a cluster that it formed stays at the root.
//!
//! Each member keeps a copy in its data directory, in case the temporary directory is cleaned. The first
//! member bootstraps the quorum, and the others join as observers. Once there are three members, the first
//! three are voters, so that any one may stop.
//!
//! A data directory that has run standalone stays standalone, because joining a cluster would lose its
//! metadata.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use broker_config::settings::zookeeper::ZookeeperListen;
use broker_config::values::{HostPort, ProcessRoles, Value};
use broker_config::voters::{QuorumVoter, QuorumVoters};
use broker_config::{Config, SecurityProtocol, identity};
use broker_runtime as runtime;
use broker_server::api::internal_requests;
use broker_server::shard::Shard;
use protocol::messages::add_raft_voter::AddRaftVoterRequest;
use protocol::{ErrorCode, uuid_text};

const LOGGER: &str = "broker::process::neighbours";

const SECRET: &str = "secret";
const MEMBERS: &str = "members";
/// The subdirectory of the data directory that holds this member's copy of the shared files.
const COPY_DIR: &str = "neighbours";
/// The file in that subdirectory that stores the chroot with which the cluster was formed.
const CHROOT: &str = "chroot";
/// A marker in a chroot's directory: its cluster was formed by release 0.2.0, at the root.
const AT_ROOT: &str = "at-root";
/// The port range for the internal listeners of new members.
const PORTS: std::ops::Range<u16> = 20_000..29_000;
/// The maximum number of voters. More would add no fault tolerance on one machine.
const VOTERS_MAX: usize = 3;
const ADD_VOTER_VERSION: i16 = 0;
/// How often an observer checks whether it should become a voter.
const VOTER_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// This broker's membership in a local cluster.
#[derive(Debug, Clone, Default)]
pub struct LocalCluster {
    shared_dir: PathBuf,
    copy_dir: PathBuf,
    id: i32,
    /// The cluster's chroot. `None` if release 0.2.0 formed the cluster and ignored the configured chroot.
    chroot: Option<String>,
    chroot_registry: Option<PathBuf>,
    /// The lock on `node-ID`.
    _running: Option<Arc<File>>,
}

/// A line of the members file.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Member {
    id: i32,
    address: HostPort,
    is_voter: bool,
}

/// Joins the local cluster, and sets its voters, internal listener and secret in `config`. Returns `None` if
/// the broker is standalone or has an explicit cluster configuration.
///
/// # Errors
/// The shared directory cannot be used, a broker with this id is running, or the data directory belongs to
/// another cluster.
pub fn join(config: &mut Config, port: u16, chroot: &str) -> io::Result<Option<LocalCluster>> {
    if !can_join(config) {
        return Ok(None);
    }
    let copy_dir = config.data_dir.join(COPY_DIR);
    // SAFETY: the call has no arguments and always succeeds.
    let uid = unsafe { libc::getuid() };
    let shared_dir = std::env::temp_dir().join(format!("broker-neighbours-{uid}")).join(port.to_string());
    let io_error = |path: &Path, error: io::Error| {
        io::Error::new(error.kind(), format!("cannot use {}: {error}", path.display()))
    };
    ensure_private_dir(shared_dir.parent().expect("the path has a parent"), uid)
        .map_err(|error| io_error(&shared_dir, error))?;
    ensure_private_dir(&shared_dir, uid).map_err(|error| io_error(&shared_dir, error))?;
    let registry = shared_dir.join("endpoints");
    let (shared_dir, chroot) =
        locate(&shared_dir, &copy_dir, chroot).map_err(|error| io_error(&shared_dir, error))?;
    let mut cluster =
        LocalCluster { shared_dir, copy_dir, id: config.node_id, chroot, ..LocalCluster::default() };
    let joined = cluster.update(|members| {
        let running = cluster.register_running(&config.data_dir)?;
        if !members.iter().any(|member| member.id == config.node_id) {
            let address = HostPort { host: Ipv4Addr::LOCALHOST.to_string(), port: free_port(members)? };
            let is_voter = members.is_empty();
            members.push(Member { id: config.node_id, address, is_voter });
        }
        Ok((members.clone(), running))
    });
    let (members, running) = joined.map_err(|error| io_error(&cluster.shared_dir, error))?;
    let this_member = members.iter().find(|member| member.id == config.node_id).expect("added above");
    let voters = members.iter().filter(|member| member.is_voter);
    config.controller_quorum_voters = QuorumVoters(
        voters.map(|member| QuorumVoter { id: member.id, address: member.address.clone() }).collect(),
    );
    if !this_member.is_voter {
        config.process_roles = ProcessRoles::read("broker").expect("broker is a valid role");
    }
    config.cluster_listen = Some(this_member.address.clone());
    config.cluster_secret_file = Some(cluster.shared_dir.join(SECRET));
    let is_automatic = config.zookeeper_listen == ZookeeperListen::Auto && !config.is_secured();
    cluster.chroot_registry = is_automatic.then_some(registry);
    cluster._running = Some(Arc::new(running));
    if config.zookeeper_kafka_chroot.is_empty() {
        config.zookeeper_kafka_chroot = cluster.chroot.clone().unwrap_or_default();
    }
    serve_zookeeper_at(config, port);
    Ok(Some(cluster))
}

/// Returns the cluster's shared directory and chroot. A data directory stays with the cluster that it has
/// joined.
fn locate(root: &Path, copy_dir: &Path, configured: &str) -> io::Result<(PathBuf, Option<String>)> {
    let stored = fs::read_to_string(copy_dir.join(CHROOT)).ok();
    let chroot = stored.as_deref().unwrap_or(configured);
    if chroot != configured {
        broker_log::warn!(
            chroot,
            configured,
            "the data directory keeps the chroot that its cluster was formed with"
        );
    }
    if chroot.is_empty() {
        return Ok((root.to_owned(), Some(String::new())));
    }
    let shared_dir = root.join(format!("{CHROOT}{chroot}.d"));
    fs::create_dir_all(&shared_dir)?;
    let is_legacy = stored.is_none() && copy_dir.join(SECRET).exists();
    if is_legacy {
        write_atomically(&shared_dir.join(AT_ROOT), &fs::read(copy_dir.join(SECRET))?)?;
    }
    let joins_legacy = stored.is_none()
        && has_secret(root, &shared_dir.join(AT_ROOT))
        && is_in_use(root, &read_members(root)?);
    Ok(if is_legacy || joins_legacy {
        (root.to_owned(), None)
    } else {
        (shared_dir, Some(chroot.to_owned()))
    })
}

/// Whether `file` holds the secret of the cluster in `shared_dir`.
fn has_secret(shared_dir: &Path, file: &Path) -> bool {
    fs::read(file).is_ok_and(|secret| fs::read(shared_dir.join(SECRET)).is_ok_and(|shared| shared == secret))
}

/// Whether any member runs, or still has its data.
fn is_in_use(shared_dir: &Path, members: &[Member]) -> bool {
    members.iter().any(|member| match File::open(shared_dir.join(format!("node-{}", member.id))) {
        Ok(file) => {
            file.try_lock_shared().is_err()
                || io::read_to_string(file)
                    .is_ok_and(|dir| has_secret(shared_dir, &Path::new(&dir).join(COPY_DIR).join(SECRET)))
        }
        // Release 0.2.0 has no such file.
        Err(_) => TcpListener::bind((Ipv4Addr::LOCALHOST, member.address.port)).is_err(),
    })
}

/// Sets the ports in `config` that [`join`] would, without side effects. The internal listener's port is
/// chosen only at startup.
pub fn preview(config: &mut Config, port: u16, chroot: &str) -> io::Result<()> {
    if can_join(config) {
        if !chroot.is_empty() && !coord::znode::path::is_valid(chroot) {
            let message = format!("zookeeper.connect has an invalid chroot path {chroot:?}");
            return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
        }
        config.cluster_secret_file = None;
        let address = HostPort { host: Ipv4Addr::LOCALHOST.to_string(), port: 0 };
        config.controller_quorum_voters = QuorumVoters(vec![QuorumVoter { id: config.node_id, address }]);
        serve_zookeeper_at(config, port);
    }
    Ok(())
}

fn can_join(config: &Config) -> bool {
    let is_new = identity::read(&config.data_dir).ok().flatten().is_none();
    let is_member = config.data_dir.join(COPY_DIR).exists();
    (is_member || is_new && !config.cluster_standalone)
        && !config.is_clustered()
        && config.process_roles == ProcessRoles::default()
}

/// Resolves an automatic `zookeeper_listen` to `port`. `zookeeper.connect` is not an opt-in to an
/// unauthenticated port, so a secured broker opens the port only if `zookeeper_security_protocol` is not
/// plaintext.
fn serve_zookeeper_at(config: &mut Config, port: u16) {
    if config.zookeeper_listen == ZookeeperListen::Auto {
        config.zookeeper_listen = match config.allows_anonymous_access()
            || config.zookeeper_security_protocol != SecurityProtocol::Plaintext
        {
            true => ZookeeperListen::IfFree(HostPort { host: Ipv4Addr::LOCALHOST.to_string(), port }),
            false => ZookeeperListen::Off,
        };
    }
}

/// Creates a private directory, or verifies that no other user can have prepared the existing one.
fn ensure_private_dir(shared_dir: &Path, uid: u32) -> io::Result<()> {
    match fs::DirBuilder::new().mode(0o700).create(shared_dir) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
        _ => {}
    }
    let metadata = fs::symlink_metadata(shared_dir)?;
    if !metadata.is_dir() || metadata.uid() != uid || metadata.mode() & 0o077 != 0 {
        return Err(io::Error::new(
            io::ErrorKind::PermissionDenied,
            "not a private directory owned by this user",
        ));
    }
    Ok(())
}

/// Picks a free port for the internal listener. The port is reused across restarts, so it lies below the
/// ephemeral range, whose ports any outgoing connection could take.
fn free_port(members: &[Member]) -> io::Result<u16> {
    let is_free = |port: &u16| {
        members.iter().all(|member| member.address.port != *port)
            && TcpListener::bind((Ipv4Addr::LOCALHOST, *port)).is_ok()
    };
    let skipped = uuid::Uuid::new_v4().as_u128() as usize % PORTS.len();
    PORTS
        .cycle()
        .skip(skipped)
        .take(PORTS.len())
        .find(is_free)
        .ok_or_else(|| io::Error::other(format!("no port in {PORTS:?} is free")))
}

fn read_members(shared_dir: &Path) -> io::Result<Vec<Member>> {
    let text = match fs::read_to_string(shared_dir.join(MEMBERS)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        text => text?,
    };
    let member = |line: &str| {
        let (address, is_voter) =
            line.split_once(' ').map_or((line, false), |(address, mark)| (address, mark == "voter"));
        let QuorumVoters(mut parsed) = QuorumVoters::read(address).ok()?;
        parsed.pop().map(|parsed| Member { id: parsed.id, address: parsed.address, is_voter })
    };
    let members: Option<Vec<Member>> = text.lines().map(member).collect();
    members
        .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, format!("the file {MEMBERS} is corrupt")))
}

fn write_members(shared_dir: &Path, members: &[Member]) -> io::Result<()> {
    let line = |member: &Member| {
        format!("{}@{}{}\n", member.id, member.address, if member.is_voter { " voter" } else { "" })
    };
    write_atomically(&shared_dir.join(MEMBERS), members.iter().map(line).collect::<String>().as_bytes())
}

/// Atomically writes a file that only its owner can read.
fn write_atomically(path: &Path, content: &[u8]) -> io::Result<()> {
    let temp_path = path.with_extension("tmp");
    let mut file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&temp_path)?;
    file.write_all(content)?;
    file.sync_all()?;
    fs::rename(temp_path, path)
}

impl LocalCluster {
    /// The directory in which the clusters of this ZooKeeper port register. `None` if this broker does not
    /// share the port.
    pub(super) fn chroot_registry(&self) -> Option<PathBuf> {
        self.chroot_registry.clone()
    }

    /// Records this member's data directory. The lock on the returned file marks the member as running.
    fn register_running(&self, data_dir: &Path) -> io::Result<File> {
        let mut file = OpenOptions::new()
            .append(true)
            .create(true)
            .open(self.shared_dir.join(format!("node-{}", self.id)))?;
        file.try_lock().map_err(|_| {
            io::Error::other(format!(
                "a broker with id {} is already running; give each broker its own broker.id",
                self.id
            ))
        })?;
        file.set_len(0)?;
        file.write_all(std::path::absolute(data_dir)?.as_os_str().as_encoded_bytes())?;
        Ok(file)
    }

    /// Updates the member list under a file lock, and writes both copies. A data directory that is not
    /// initialized yet stays empty.
    fn update<R>(&self, update: impl FnOnce(&mut Vec<Member>) -> io::Result<R>) -> io::Result<R> {
        let lock = File::create(self.shared_dir.join("lock"))?;
        lock.lock()?;
        let is_set_up = identity::read(self.copy_dir.parent().expect("the data directory"))?.is_some();
        if is_set_up && !self.copy_dir.exists() {
            fs::DirBuilder::new().mode(0o700).create(&self.copy_dir)?;
        }
        let (shared, local) = (self.shared_dir.join(SECRET), self.copy_dir.join(SECRET));
        let mut members = read_members(&self.shared_dir)?;
        let is_member = has_secret(&self.shared_dir, &local);
        if members.is_empty() || !shared.exists() || !is_member && !is_in_use(&self.shared_dir, &members) {
            // This is the first member, or the shared files are missing or stale.
            members = read_members(&self.copy_dir)?;
            let secret = match fs::read(&local) {
                Ok(secret) => secret,
                Err(_) => format!("{}{}", uuid_text(uuid::Uuid::new_v4()), uuid_text(uuid::Uuid::new_v4()))
                    .into_bytes(),
            };
            write_atomically(&shared, &secret)?;
        } else if local.exists() && !is_member {
            return Err(io::Error::other(
                "the data directory belongs to another cluster than the brokers that now use this zookeeper.connect; delete the data of one of the \
                 clusters, or give them different ports",
            ));
        }
        let outcome = update(&mut members)?;
        write_members(&self.shared_dir, &members)?;
        if is_set_up {
            self.chroot
                .iter()
                .try_for_each(|chroot| write_atomically(&self.copy_dir.join(CHROOT), chroot.as_bytes()))?;
            write_atomically(&local, &fs::read(&shared)?)?;
            write_members(&self.copy_dir, &members)?;
        }
        Ok(outcome)
    }

    /// Whether this node should be a voter but is not one yet.
    fn should_become_voter(&self) -> io::Result<bool> {
        let members = read_members(&self.shared_dir)?;
        let voters = members.len().min(VOTERS_MAX);
        let voters = if voters.is_multiple_of(2) { voters.saturating_sub(1) } else { voters };
        Ok(members.iter().take(voters).any(|member| member.id == self.id && !member.is_voter))
    }

    fn is_voter(&self) -> io::Result<bool> {
        Ok(read_members(&self.shared_dir)?.iter().any(|member| member.id == self.id && member.is_voter))
    }
}

/// Adds this node to the voters once the cluster has enough members. Runs on the controller shard.
pub async fn become_voter(shard: Rc<Shard>, cluster: LocalCluster) {
    if let Err(error) = cluster.update(|_| Ok(())) {
        broker_log::warn!(%error, "cannot save the local cluster's membership in the data directory");
    }
    while !shard.is_closing.get() && !cluster.is_voter().unwrap_or(true) {
        if cluster.should_become_voter().unwrap_or(false)
            && let Ok(Some(stored)) = identity::read(shard.broker.data_dir())
        {
            let request = AddRaftVoterRequest {
                cluster_id: None,
                timeout_ms: 10_000,
                voter_id: cluster.id,
                voter_directory_id: stored.directory_id,
                ..Default::default()
            };
            let sent = internal_requests::send(&shard, &request, ADD_VOTER_VERSION, |response| {
                vec![(response.error_code, response.error_message.as_ref().map(ToString::to_string))]
            });
            match sent.await.map_err(|error| error.to_string()).as_deref() {
                Ok([(code, _)]) if [ErrorCode::NONE.0, ErrorCode::DUPLICATE_VOTER.0].contains(code) => {
                    let recorded = cluster.update(|members| {
                        members
                            .iter_mut()
                            .filter(|member| member.id == cluster.id)
                            .for_each(|entry| entry.is_voter = true);
                        Ok(())
                    });
                    if let Err(error) = recorded {
                        broker_log::warn!(%error, "cannot record that this node is a voter");
                    }
                    return;
                }
                outcome => broker_log::debug!(?outcome, "this node is not a voter yet"),
            }
        }
        runtime::sleep(VOTER_CHECK_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_chosen_port_is_neither_ephemeral_nor_assigned_to_a_stopped_member() {
        let member =
            |port| Member { id: 0, address: HostPort { host: String::new(), port }, is_voter: false };
        let stopped: Vec<_> = PORTS.skip(100).map(member).collect();
        assert!((PORTS.start..PORTS.start + 100).contains(&free_port(&stopped).unwrap()));
    }

    #[test]
    fn the_first_member_bootstraps_the_quorum_and_a_deleted_directory_is_restored() {
        let temp = tempfile::tempdir().unwrap();
        let cluster = |id: i32| LocalCluster {
            shared_dir: temp.path().join("shared"),
            copy_dir: temp.path().join(format!("data-{id}")).join(COPY_DIR),
            id,
            ..LocalCluster::default()
        };
        let add = |id: i32| {
            let data = temp.path().join(format!("data-{id}"));
            fs::create_dir_all(&data).unwrap();
            let stored = identity::Identity {
                node_id: id,
                directory_id: uuid::Uuid::from_u128(1),
                ..Default::default()
            };
            identity::write(&data, &stored).unwrap();
            ensure_private_dir(&temp.path().join("shared"), fs::metadata(temp.path()).unwrap().uid())
                .unwrap();
            let update = |members: &mut Vec<Member>| {
                cluster(id).register_running(&data)?;
                if !members.iter().any(|member| member.id == id) {
                    let address = HostPort { host: "127.0.0.1".into(), port: 9_000 + id as u16 };
                    members.push(Member { id, address, is_voter: members.is_empty() });
                }
                Ok(members.clone())
            };
            cluster(id).update(update).unwrap()
        };
        assert!(add(5)[0].is_voter);
        assert!(
            !add(6)[1].is_voter && !cluster(6).should_become_voter().unwrap(),
            "two voters are worse than one"
        );
        add(7);
        assert!(cluster(6).should_become_voter().unwrap() && cluster(7).should_become_voter().unwrap());
        let secret = |shared_dir: &Path| fs::read(shared_dir.join(SECRET)).unwrap();
        let before = secret(&cluster(7).shared_dir);
        assert!(before.len() >= 32);
        fs::remove_dir_all(temp.path().join("shared")).unwrap();
        assert_eq!(add(7).len(), 3);
        assert_eq!(secret(&cluster(7).shared_dir), before);
        assert_eq!(secret(&cluster(5).copy_dir), before);
    }
}
