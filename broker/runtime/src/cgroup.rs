//! The memory and CPU limits of this process's cgroups, v1 and v2.
//!
//! A limit applies to all descendants, so the effective limit is the minimum from the process's own cgroup up
//! to the highest mounted ancestor. A container usually sees only its own cgroup. cpusets need no handling
//! here, because the kernel applies them to the affinity mask ([`crate::cores::allowed`]).

use std::fs::read_to_string;
use std::path::{Component, Path, PathBuf};

/// Effective cgroup limits. `None` means unlimited.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct CgroupLimits {
    /// The memory limit for all processes in the cgroup together.
    pub memory_bytes: Option<u64>,
    /// The CPU quota in cores: 1.5 allows three seconds of CPU time in two seconds.
    pub cpus: Option<f64>,
}

impl CgroupLimits {
    pub fn for_current_process() -> CgroupLimits {
        CgroupLimits::read(Path::new("/"))
    }

    /// Reads the limits from the `/proc` and cgroup files under `root`. Unreadable or malformed files are
    /// ignored.
    fn read(root: &Path) -> CgroupLimits {
        let proc = root.join("proc/self");
        let (Ok(groups), Ok(mounts)) =
            (read_to_string(proc.join("cgroup")), read_to_string(proc.join("mountinfo")))
        else {
            return CgroupLimits::default();
        };
        let mut limits = CgroupLimits::default();
        for mount in mounts.lines().filter_map(Mount::parse) {
            let group = groups.lines().filter_map(Membership::parse).find(|group| group.is_in(&mount));
            for directory in group.into_iter().flat_map(|group| mount.directories(group.path)) {
                limits.apply_limits_from(&root.join(directory.strip_prefix("/").unwrap_or(&directory)));
            }
        }
        limits
    }

    /// Lowers the limits to those set in the cgroup directory `group`.
    fn apply_limits_from(&mut self, group: &Path) {
        let text = |file: &str| read_to_string(group.join(file)).ok();
        let number = |file: &str| text(file)?.trim().parse::<u64>().ok();
        // The kernel throttles processes above `memory.high`. v1 also reports the lowest limit of ancestors
        // that are not visible here.
        let hierarchical = text("memory.stat").and_then(|stat| {
            stat.lines().find_map(|line| line.strip_prefix("hierarchical_memory_limit ")?.trim().parse().ok())
        });
        let memory =
            [number("memory.max"), number("memory.high"), number("memory.limit_in_bytes"), hierarchical];
        // v1 represents "unlimited" as a very large number.
        let memory = memory.into_iter().flatten().filter(|bytes| *bytes < UNLIMITED_THRESHOLD_BYTES);
        self.memory_bytes = self.memory_bytes.into_iter().chain(memory).min();

        let quota = text("cpu.max").or_else(|| {
            Some(format!("{} {}", text("cpu.cfs_quota_us")?.trim(), text("cpu.cfs_period_us")?.trim()))
        });
        // `max` and -1 mean unlimited.
        let cpus = quota.and_then(|quota| {
            let (quota, period) = quota.trim().split_once(' ')?;
            let (quota, period) = (quota.parse::<u64>().ok()?, period.parse::<u64>().ok()?);
            (quota > 0 && period > 0).then(|| quota as f64 / period as f64)
        });
        self.cpus = self.cpus.into_iter().chain(cpus).min_by(f64::total_cmp);
    }
}

const UNLIMITED_THRESHOLD_BYTES: u64 = 1 << 60;

/// A line of `/proc/self/cgroup`: `4:memory:/docker/ab12`, in version 2 `0::/system.slice/broker.service`.
struct Membership<'a> {
    /// Empty in version 2.
    controllers: &'a str,
    path: &'a str,
}

impl<'a> Membership<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let mut fields = line.splitn(3, ':').skip(1);
        Some(Membership { controllers: fields.next()?, path: fields.next()? })
    }

    fn is_in(&self, mount: &Mount) -> bool {
        match &mount.controllers {
            None => self.controllers.is_empty(),
            Some(mounted) => {
                let mut own = self.controllers.split(',');
                own.any(|own| !own.is_empty() && mounted.iter().any(|mounted| mounted == own))
            }
        }
    }
}

/// A mounted cgroup hierarchy.
struct Mount {
    /// The cgroup at the mount point.
    root: PathBuf,
    mount_point: PathBuf,
    /// `None` in v2, whose single hierarchy has all controllers.
    controllers: Option<Vec<String>>,
}

impl Mount {
    /// Parses a line of `/proc/self/mountinfo` (see proc(5)). Returns `None` unless it is a hierarchy that
    /// can limit memory or CPU.
    fn parse(line: &str) -> Option<Mount> {
        let (mount, file_system) = line.split_once(" - ")?;
        let mut mount = mount.split(' ').skip(3);
        let (root, mount_point) = (unescape(mount.next()?), unescape(mount.next()?));
        let mut file_system = file_system.split(' ');
        let controllers = match file_system.next()? {
            "cgroup2" => None,
            "cgroup" => {
                let options = file_system.nth(1)?.split(',');
                let relevant = options.filter(|option| matches!(*option, "memory" | "cpu"));
                let relevant: Vec<String> = relevant.map(str::to_owned).collect();
                (!relevant.is_empty()).then_some(())?;
                Some(relevant)
            }
            _ => return None,
        };
        Some(Mount { root, mount_point, controllers })
    }

    /// Returns the directories of a cgroup and its mounted ancestors. If the mount was made in another
    /// namespace and does not contain the cgroup, the cgroup at the mount point is used.
    fn directories(&self, group: &str) -> Vec<PathBuf> {
        let group = Path::new(group);
        let relative = group.strip_prefix(&self.root).unwrap_or(Path::new(""));
        let is_plain = relative.components().all(|part| matches!(part, Component::Normal(_)));
        let own = if is_plain { self.mount_point.join(relative) } else { self.mount_point.clone() };
        own.ancestors()
            .take_while(|ancestor| ancestor.starts_with(&self.mount_point))
            .map(Path::to_owned)
            .collect()
    }
}

/// Decodes the octal escapes, such as `\040`, that the kernel uses for whitespace and backslashes in paths.
fn unescape(field: &str) -> PathBuf {
    let mut parts = field.split('\\');
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let code = part.get(..3).and_then(|digits| u8::from_str_radix(digits, 8).ok());
        match code {
            Some(code) if code.is_ascii() => {
                text.push(char::from(code));
                text.push_str(&part[3..]);
            }
            _ => {
                text.push('\\');
                text.push_str(part);
            }
        }
    }
    text.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    const V2: &str = "30 23 0:26 / /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate\n";

    /// Reads the limits from a temporary directory that contains `files`.
    fn limits(files: &[(&str, &str)]) -> CgroupLimits {
        let root = tempfile::tempdir().expect("a temporary directory");
        for (name, content) in files {
            let path = root.path().join(name);
            std::fs::create_dir_all(path.parent().expect("a directory")).expect("created");
            std::fs::write(path, content).expect("written");
        }
        CgroupLimits::read(root.path())
    }

    #[test]
    fn the_lowest_limit_of_all_ancestors_applies() {
        let found = limits(&[
            ("proc/self/cgroup", "0::/apps.slice/broker.service/main\n"),
            ("proc/self/mountinfo", V2),
            ("sys/fs/cgroup/apps.slice/memory.max", "1073741824\n"),
            ("sys/fs/cgroup/apps.slice/cpu.max", "max 100000\n"),
            ("sys/fs/cgroup/apps.slice/broker.service/memory.max", "4294967296\n"),
            ("sys/fs/cgroup/apps.slice/broker.service/cpu.max", "150000 100000\n"),
            ("sys/fs/cgroup/apps.slice/broker.service/main/memory.max", "max\n"),
            ("sys/fs/cgroup/apps.slice/broker.service/main/cpu.max", "400000 100000\n"),
            ("sys/fs/cgroup/other.slice/memory.max", "1\n"),
        ]);
        assert_eq!(found, CgroupLimits { memory_bytes: Some(1 << 30), cpus: Some(1.5) });
    }

    #[test]
    fn memory_high_counts_as_a_limit() {
        let found = limits(&[
            ("proc/self/cgroup", "0::/a\n"),
            ("proc/self/mountinfo", V2),
            ("sys/fs/cgroup/a/memory.max", "max\n"),
            ("sys/fs/cgroup/a/memory.high", "2147483648\n"),
        ]);
        assert_eq!(found, CgroupLimits { memory_bytes: Some(2 << 30), cpus: None });
    }

    #[test]
    fn a_container_in_its_own_namespace_uses_the_limits_at_the_mount_point() {
        for (group, mounted) in
            [("/", "/"), ("/../../init", "/"), ("/kubepods/pod1/c1", "/kubepods/pod1/c1"), ("/x", "/../..")]
        {
            let found = limits(&[
                ("proc/self/cgroup", &format!("0::{group}\n")),
                ("proc/self/mountinfo", &V2.replacen(" / ", &format!(" {mounted} "), 1)),
                ("sys/fs/cgroup/memory.max", "1073741824"),
                ("sys/fs/cgroup/cpu.max", "50000 100000"),
            ]);
            assert_eq!(found, CgroupLimits { memory_bytes: Some(1 << 30), cpus: Some(0.5) }, "{group}");
        }
    }

    #[test]
    fn version_1_has_a_hierarchy_for_each_controller() {
        let found = limits(&[
            ("proc/self/cgroup", "5:cpuacct,cpu:/docker/c1\n4:memory:/docker/c1\n3:cpuset:/\n0::/\n"),
            (
                "proc/self/mountinfo",
                "31 23 0:27 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw\n\
                 32 23 0:28 /docker/c1 /sys/fs/cgroup/memory rw master:9 - cgroup cgroup rw,memory\n\
                 33 23 0:29 / /mnt/two\\040words rw - cgroup cgroup rw,cpu,cpuacct\n\
                 34 23 0:30 / /sys/fs/cgroup/cpuset rw - cgroup cgroup rw,cpuset\n",
            ),
            ("sys/fs/cgroup/memory/memory.limit_in_bytes", "9223372036854771712\n"),
            ("sys/fs/cgroup/memory/memory.stat", "cache 1\nhierarchical_memory_limit 3221225472\n"),
            ("mnt/two words/docker/cpu.cfs_quota_us", "200000\n"),
            ("mnt/two words/docker/cpu.cfs_period_us", "100000\n"),
            ("mnt/two words/docker/c1/cpu.cfs_quota_us", "-1\n"),
            ("mnt/two words/docker/c1/cpu.cfs_period_us", "100000\n"),
        ]);
        assert_eq!(found, CgroupLimits { memory_bytes: Some(3 << 30), cpus: Some(2.0) });
    }

    #[test]
    fn missing_malformed_and_unlimited_values_mean_no_limit() {
        assert_eq!(limits(&[]), CgroupLimits::default());
        let malformed =
            [("proc/self/cgroup", "::\n0\n\n"), ("proc/self/mountinfo", "- cgroup2\n1 2 3 - \n\n")];
        assert_eq!(limits(&malformed), CgroupLimits::default());
        let found = limits(&[
            ("proc/self/cgroup", "2:memory,cpu:/a\n"),
            ("proc/self/mountinfo", "33 23 0:29 / /cg rw - cgroup cgroup rw,cpu,memory\n"),
            ("cg/a/memory.limit_in_bytes", "9223372036854771712\n"),
            ("cg/a/cpu.cfs_quota_us", "-1\n"),
            ("cg/a/cpu.cfs_period_us", "100000\n"),
        ]);
        assert_eq!(found, CgroupLimits::default());
    }

    #[test]
    fn limits_of_this_process_can_be_read() {
        let found = CgroupLimits::for_current_process();
        assert!(found.memory_bytes != Some(0) && found.cpus.is_none_or(|cpus| cpus > 0.0), "{found:?}");
    }
}
