//! Maps the configuration to this machine's resources: shards, memory and file descriptors. Reports an
//! unworkable configuration before anything is written.

use broker_config::{CORES_MAX, Config, Cores};
use broker_engine::node::{Error, SHARD_CACHE_BYTES_MIN};
use broker_runtime::cgroup::CgroupLimits;
use broker_runtime::descriptors::{DescriptorBudget, DescriptorRequirements};
use broker_runtime::{cores, limits, memory};

use crate::process::cores::select_cores;
use crate::process::volume;

const LOGGER: &str = "broker::process::plan";

/// The open file limit below which a warning is logged, because a busy broker may have to reject connections.
const OPEN_FILES_MIN: u64 = 16_384;

/// The divisor of the available memory that gives the default `memory` setting.
const DEFAULT_MEMORY_DIVISOR: u64 = 2;

/// The resources that the broker will use.
#[derive(Debug)]
pub(crate) struct ResourcePlan {
    pub shards: ShardPlacement,
    pub shard_memory_bytes: u64,
    pub descriptors: DescriptorBudget,
}

/// The placement of shards: one shard per entry of `cores`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ShardPlacement {
    pub cores: Vec<usize>,
    /// Whether each shard is pinned to its core. With fewer shards than cores and no `--cores` list,
    /// placement is left to the scheduler, because other processes would choose the same cores. Without that
    /// list, shards are also unpinned if their number was raised to match the data directories.
    pub are_pinned: bool,
}

impl ResourcePlan {
    /// Computes and validates the plan. Raises the soft resource limits of the process.
    pub(crate) fn new(config: &Config) -> Result<ResourcePlan, Error> {
        let cgroup = CgroupLimits::for_current_process();
        let shard_bytes_min = u64::from(config.socket_request_max_bytes) + SHARD_CACHE_BYTES_MIN;
        let memory_bytes = memory_budget_bytes(config, &cgroup);
        let allowed =
            cores::allowed().map_err(|error| Error::system("cannot read the CPU affinity mask", error))?;
        let shards = match (&config.cores, config.shards.map(|count| count as usize)) {
            (Cores::All, None) => ShardPlacement::automatic(
                allowed,
                cgroup.cpus,
                (memory_bytes / shard_bytes_min).min(volume::shards_max(&config.data_dir)),
            ),
            (Cores::All, Some(count)) => {
                ShardPlacement::round_robin(&allowed, count, count >= allowed.len())?
            }
            (Cores::List(_), count) => {
                let cores = select_cores(&config.cores, &allowed, cores::configured_count());
                let cores = cores.map_err(Error::Other)?;
                ShardPlacement::round_robin(&cores, count.unwrap_or(cores.len()), true)?
            }
        };
        let shards = shards.for_directories(config)?;
        let is_explicit = config.cores != Cores::All || config.shards.is_some();
        if let Some(quota) = cgroup.cpus.filter(|cpus| is_explicit && *cpus < shards.cores.len() as f64) {
            broker_log::warn!(
                shards = shards.cores.len(),
                quota,
                "the number of shards exceeds the cgroup CPU quota, so shards will be throttled"
            );
        }
        let count = shards.cores.len() as u64;
        let shard_memory_bytes = memory_bytes / count;
        if shard_memory_bytes < shard_bytes_min {
            return Err(Error::Other(format!(
                "memory = {memory_bytes} bytes leaves {shard_memory_bytes} for each of {count} shards, but each needs {shard_bytes_min} (socket_request_max_bytes \
                 plus {SHARD_CACHE_BYTES_MIN} for the cache); increase memory, use fewer cores or shards, or lower socket_request_max_bytes",
            )));
        }
        limits::check_threads(shards.cores.len())
            .map_err(|error| Error::system("cannot start threads", error))?;
        limits::check_file_size(config.journal_file_bytes.0).map_err(Error::other)?;
        Ok(ResourcePlan { shards, shard_memory_bytes, descriptors: descriptors(config, count)? })
    }
}

fn memory_budget_bytes(config: &Config, cgroup: &CgroupLimits) -> u64 {
    config
        .memory
        .map_or_else(|| memory::available_to_process(cgroup) / DEFAULT_MEMORY_DIVISOR, |memory| memory.0)
}

/// Lowers a raised `socket.request.max.bytes` that does not fit in a shard's memory, and returns a warning.
/// Kafka reserves no memory for this limit, so its configurations may have any value.
pub fn fit_request_limit(config: &mut Config) -> Option<String> {
    let requested_shards = match (&config.cores, config.shards) {
        (_, Some(count)) => count as usize,
        (Cores::List(cores), None) => cores.len(),
        (Cores::All, None) => 1,
    };
    let shards = requested_shards.max(config.data_dirs().count()) as u64;
    let shard_memory_bytes = memory_budget_bytes(config, &CgroupLimits::for_current_process()) / shards;
    let (configured, default) = (config.socket_request_max_bytes, Config::default().socket_request_max_bytes);
    if configured <= default || u64::from(configured) + SHARD_CACHE_BYTES_MIN <= shard_memory_bytes {
        return None;
    }
    let half = u32::try_from(shard_memory_bytes / 2).unwrap_or(u32::MAX);
    let used = half.clamp(default, configured);
    config.socket_request_max_bytes = used;
    Some(format!(
        "socket.request.max.bytes = {configured} does not fit in the {shard_memory_bytes} bytes of a shard; using {used}. \
         For larger requests, increase memory"
    ))
}

fn descriptors(config: &Config, shards: u64) -> Result<DescriptorBudget, Error> {
    let limit = limits::raise(libc::RLIMIT_NOFILE)
        .map_err(|error| Error::system("cannot read the open file limit", error))?;
    let needs = DescriptorRequirements {
        shards,
        journal_files: config.journal_files_max.into(),
        is_in_cluster: config.is_clustered(),
    };
    let descriptors = DescriptorBudget::allocate(limit, needs).map_err(Error::other)?;
    if limit < OPEN_FILES_MIN {
        broker_log::warn!(
            files = limit,
            clients = descriptors.clients,
            "the open file limit is low and restricts the number of client connections; raise LimitNOFILE"
        );
    }
    Ok(descriptors)
}

impl ShardPlacement {
    /// Assigns `count` shards to `cores` round-robin.
    fn round_robin(cores: &[usize], count: usize, are_pinned: bool) -> Result<ShardPlacement, Error> {
        if !(1..=CORES_MAX).contains(&count) {
            return Err(Error::Other(format!("shards must be from 1 to {CORES_MAX}, got {count}")));
        }
        Ok(ShardPlacement { cores: cores.iter().copied().cycle().take(count).collect(), are_pinned })
    }

    /// Raises the shard count so that each data directory has a shard. Fails if an explicit count is too low.
    fn for_directories(self, config: &Config) -> Result<ShardPlacement, Error> {
        let directories = config.data_dirs().count();
        match config.shards {
            _ if directories <= self.cores.len() => Ok(self),
            Some(count) => Err(Error::Other(format!(
                "shards = {count} is less than the number of data directories, {directories}; each needs a shard"
            ))),
            None => ShardPlacement::round_robin(&self.cores, directories, config.cores != Cores::All),
        }
    }

    /// One shard per allowed core, unless the CPU quota or `shards_max` permits fewer. The quota is rounded
    /// down, because a throttled shard stalls all its partitions.
    fn automatic(allowed: Vec<usize>, cpus: Option<f64>, shards_max: u64) -> ShardPlacement {
        let by_quota = cpus.map_or(usize::MAX, |cpus| cpus as usize);
        let by_capacity = usize::try_from(shards_max).unwrap_or(usize::MAX);
        let count = allowed.len().min(by_quota).min(by_capacity).max(1);
        let are_pinned = count == allowed.len();
        if !are_pinned {
            broker_log::info!(
                cores = allowed.len(),
                shards = count,
                quota = cpus,
                shards_max,
                "running fewer shards than cores because of the CPU quota, available memory or volume size; set --cores to override"
            );
        }
        ShardPlacement { cores: allowed[..count].to_vec(), are_pinned }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cpu_quota_or_low_memory_yields_fewer_unpinned_shards() {
        let shards = |cpus, shards_max| {
            let shards = ShardPlacement::automatic((0..64).collect(), cpus, shards_max);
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
    fn an_explicit_shard_count_is_assigned_to_cores_round_robin() {
        let placement = |count| ShardPlacement::round_robin(&[2, 5], count, true);
        assert_eq!(placement(5).unwrap().cores, [2, 5, 2, 5, 2]);
        assert_eq!(placement(1).unwrap().cores, [2]);
        for count in [0, CORES_MAX + 1] {
            assert!(placement(count).unwrap_err().to_string().contains("shards must be from 1 to 1024"));
        }
    }

    #[test]
    fn a_request_limit_is_lowered_only_if_it_does_not_fit_in_memory() {
        for (configured, used) in [(i32::MAX as u32, 512 << 20), (600 << 20, 600 << 20)] {
            let mut config = Config {
                memory: Some(broker_config::ByteSize(1 << 30)),
                socket_request_max_bytes: configured,
                ..Config::default()
            };
            assert_eq!(fit_request_limit(&mut config).is_some(), configured != used);
            assert_eq!(config.socket_request_max_bytes, used);
            assert!(ResourcePlan::new(&config).is_ok());
        }
    }

    #[test]
    fn a_single_core_gets_one_pinned_shard() {
        assert_eq!(
            ShardPlacement::automatic(vec![5], Some(0.5), 0),
            ShardPlacement { cores: vec![5], are_pinned: true }
        );
    }
}
