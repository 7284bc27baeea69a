//! Maps the configuration to this machine's resources: shards, memory and file descriptors. Reports an
//! unworkable configuration before anything is written.

use broker_config::{CORES_MAX, Config, Cores};
use broker_engine::node::{Error, SHARD_CACHE_BYTES_MIN};
use broker_runtime::cgroup::GroupLimits;
use broker_runtime::descriptors::{Descriptors, Needs};
use broker_runtime::{cores, limits, memory};

use crate::process::cores::chosen;
use crate::process::volume;

const LOGGER: &str = "broker::process::plan";

/// With a lower open file limit, a busy broker may have to reject connections.
const OPEN_FILES_MIN: u64 = 16_384;

/// By default, the broker uses the available memory divided by this.
const MEMORY_SHARE: u64 = 2;

/// The resources that the broker will use.
#[derive(Debug)]
pub(crate) struct Plan {
    pub shards: Shards,
    pub shard_memory_bytes: u64,
    pub descriptors: Descriptors,
}

/// The placement of shards: one shard per entry of `cores`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Shards {
    pub cores: Vec<usize>,
    /// Whether each shard is pinned to its core. With fewer shards than cores, placement is left to the
    /// scheduler, because other processes would choose the same cores.
    pub are_pinned: bool,
}

impl Plan {
    /// Computes and validates the plan. Raises the soft resource limits of the process.
    pub fn new(config: &Config) -> Result<Plan, Error> {
        let groups = GroupLimits::of_this_process();
        let needed = u64::from(config.socket_request_max_bytes) + SHARD_CACHE_BYTES_MIN;
        let total = config
            .memory
            .map_or_else(|| memory::available_to_process(&groups) / MEMORY_SHARE, |memory| memory.0);
        let allowed =
            cores::allowed().map_err(|error| Error::system("cannot read the CPU affinity mask", error))?;
        let shards = match (&config.cores, config.shards.map(|count| count as usize)) {
            (Cores::All, None) => Shards::by_default(
                allowed,
                groups.cpus,
                (total / needed).min(volume::shards_max(&config.data_dir)),
            ),
            (Cores::All, Some(count)) => Shards::on(&allowed, count, count >= allowed.len())?,
            (Cores::List(_), count) => {
                let cores = chosen(&config.cores, &allowed, cores::on_machine());
                let cores = cores.map_err(Error::Unsuitable)?;
                Shards::on(&cores, count.unwrap_or(cores.len()), true)?
            }
        };
        let shards = shards.for_directories(config)?;
        let is_explicit = config.cores != Cores::All || config.shards.is_some();
        if let Some(quota) = groups.cpus.filter(|cpus| is_explicit && *cpus < shards.cores.len() as f64) {
            broker_log::warn!(
                shards = shards.cores.len(),
                quota,
                "the number of shards exceeds the cgroup CPU quota, so shards will be throttled"
            );
        }
        let count = shards.cores.len() as u64;
        let shard_memory_bytes = total / count;
        if shard_memory_bytes < needed {
            return Err(Error::Unsuitable(format!(
                "memory = {total} bytes leaves {shard_memory_bytes} for each of {count} shards, but each needs {needed} (socket_request_max_bytes \
                 plus {SHARD_CACHE_BYTES_MIN} for the cache); increase memory, use fewer cores or shards, or lower socket_request_max_bytes",
            )));
        }
        limits::check_threads(shards.cores.len())
            .map_err(|error| Error::system("cannot start threads", error))?;
        limits::check_file_size(config.journal_file_bytes.0).map_err(Error::Unsuitable)?;
        Ok(Plan { shards, shard_memory_bytes, descriptors: descriptors(config, count)? })
    }
}

fn descriptors(config: &Config, shards: u64) -> Result<Descriptors, Error> {
    let limit = limits::raise(libc::RLIMIT_NOFILE)
        .map_err(|error| Error::system("cannot read the open file limit", error))?;
    let needs = Needs {
        shards,
        journal_files: config.journal_files_max.into(),
        is_in_cluster: config.is_clustered(),
    };
    let descriptors = Descriptors::share_out(limit, needs).map_err(Error::Unsuitable)?;
    if limit < OPEN_FILES_MIN {
        broker_log::warn!(
            files = limit,
            clients = descriptors.clients,
            "the open file limit is low and restricts the number of client connections; raise LimitNOFILE"
        );
    }
    Ok(descriptors)
}

impl Shards {
    /// Assigns `count` shards to `cores` round-robin.
    fn on(cores: &[usize], count: usize, are_pinned: bool) -> Result<Shards, Error> {
        if !(1..=CORES_MAX).contains(&count) {
            return Err(Error::Unsuitable(format!("shards must be from 1 to {CORES_MAX}, got {count}")));
        }
        Ok(Shards { cores: cores.iter().copied().cycle().take(count).collect(), are_pinned })
    }

    /// Every data directory needs a shard of its own.
    fn for_directories(self, config: &Config) -> Result<Shards, Error> {
        let directories = config.data_dirs().count();
        match config.shards {
            _ if directories <= self.cores.len() => Ok(self),
            Some(count) => Err(Error::Unsuitable(format!(
                "shards = {count} is less than the number of data directories, {directories}; each needs a shard"
            ))),
            None => Shards::on(&self.cores, directories, config.cores != Cores::All),
        }
    }

    /// One shard per allowed core, unless the CPU quota or `shards_max` permits fewer. The quota is rounded
    /// down, because a throttled shard stalls all its partitions.
    fn by_default(allowed: Vec<usize>, cpus: Option<f64>, enough_memory_for: u64) -> Shards {
        let by_quota = cpus.map_or(usize::MAX, |cpus| cpus as usize);
        let by_memory = usize::try_from(enough_memory_for).unwrap_or(usize::MAX);
        let count = allowed.len().min(by_quota).min(by_memory).max(1);
        let are_pinned = count == allowed.len();
        if !are_pinned {
            broker_log::info!(
                cores = allowed.len(),
                shards = count,
                quota = cpus,
                enough_memory_for,
                "running fewer shards than cores because of the CPU quota, available memory or volume size; set --cores to override"
            );
        }
        Shards { cores: allowed[..count].to_vec(), are_pinned }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quota_or_little_memory_makes_fewer_shards_that_are_not_bound_to_cores() {
        let shards = |cpus, memory| {
            let shards = Shards::by_default((0..64).collect(), cpus, memory);
            (shards.cores.len(), shards.are_pinned)
        };
        assert_eq!(shards(None, 1000), (64, true));
        assert_eq!(shards(Some(64.0), 64), (64, true));
        assert_eq!(shards(Some(1.5), 1000), (1, false));
        assert_eq!(shards(Some(0.1), 1000), (1, false));
        assert_eq!(shards(Some(8.0), 1000), (8, false));
        assert_eq!(shards(None, 4), (4, false));
        assert_eq!(shards(Some(8.0), 0), (1, false));
    }

    #[test]
    fn an_explicit_number_of_shards_takes_the_cores_in_turn() {
        let with = |count| Shards::on(&[2, 5], count, true);
        assert_eq!(with(5).unwrap().cores, [2, 5, 2, 5, 2]);
        assert_eq!(with(1).unwrap().cores, [2]);
        for count in [0, CORES_MAX + 1] {
            assert!(with(count).unwrap_err().to_string().contains("shards must be from 1 to 1024"));
        }
    }

    #[test]
    fn one_core_is_one_shard_bound_to_it() {
        assert_eq!(Shards::by_default(vec![5], Some(0.5), 0), Shards { cores: vec![5], are_pinned: true });
    }
}
