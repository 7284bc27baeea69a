//! Detects a container's data volume that holds no data directory. The records would be lost with the
//! container, although the operator has provided for them.

use std::path::{Path, PathBuf};

use broker_config::Config;
use broker_config::directories::normalize;

/// The volume that the image declares. The engine mounts an anonymous one there by default.
const IMAGE_VOLUME: &str = "/var/lib/broker";

/// Where deployments of this image and of Kafka's images mount their data.
const DATA_MOUNT_POINTS: [&str; 14] = [
    IMAGE_VOLUME,
    "/bitnami",
    "/bitnami/kafka",
    "/bitnami/kafka/data",
    "/data",
    "/kafka",
    "/kafka/data",
    "/kafka/kafka-logs",
    "/opt/kafka/data",
    "/tmp/kafka-logs",
    "/tmp/kraft-combined-logs",
    "/var/lib/kafka",
    "/var/lib/kafka-data",
    "/var/lib/kafka/data",
];

/// One warning for each unused volume. Outside the image, other programs may own these paths.
pub(super) fn warnings(config: &Config) -> Vec<String> {
    if std::env::var_os("BROKER_DEFAULTS").is_none() {
        return Vec::new();
    }
    let bucket = config.remote_url.as_deref().and_then(|url| url.strip_prefix("file://")).map(PathBuf::from);
    let resolve = |path: &PathBuf| path.canonicalize().unwrap_or_else(|_| normalize(path));
    let used: Vec<PathBuf> = config.data_dirs().map(resolve).chain(bucket).collect();
    let mountinfo = std::fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    let data_dir = config.data_dir.display();
    let warning = |volume| {
        format!(
            "the volume at {volume} is unused, because the data directory is {data_dir}; mount the volume there, or set \
             KAFKA_LOG_DIRS or data_dir to {volume}. Existing data is not moved"
        )
    };
    unused(&mountinfo, &used).map(warning).collect()
}

/// The writable data volumes in `mountinfo` (see proc(5)) that contain none of the `used` directories.
fn unused<'a>(mountinfo: &'a str, used: &[PathBuf]) -> impl Iterator<Item = &'a str> {
    let is_generated = |name: &str| name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit());
    mountinfo.lines().filter_map(move |line| {
        let mut fields = line.split(' ').skip(3);
        let (source, mount_point, options) = (fields.next()?, fields.next()?, fields.next()?);
        let is_implicit = mount_point == IMAGE_VOLUME && source.split('/').any(is_generated);
        let is_for_data = DATA_MOUNT_POINTS.contains(&mount_point) && options.starts_with("rw");
        let is_used = used.iter().any(|path| path.starts_with(Path::new(mount_point)));
        (is_for_data && !is_implicit && !is_used).then_some(mount_point)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unused_with(mounts: &[(&str, &str, &str)], data_dir: &str) -> String {
        let line = |(volume, mount_point, mode): &(&str, &str, &str)| {
            format!("9 1 8:1 /volumes/{volume}/_data {mount_point} {mode},relatime - ext4 /dev/sda1 rw\n")
        };
        let mountinfo: String = mounts.iter().map(line).collect();
        unused(&mountinfo, &[data_dir.into()]).collect::<Vec<_>>().join(",")
    }

    #[test]
    fn a_data_volume_without_a_data_directory_is_unused() {
        let anonymous = "0f".repeat(32);
        let mounts = [(anonymous.as_str(), IMAGE_VOLUME, "rw"), ("records", "/kafka/data", "rw")];
        assert_eq!(unused_with(&mounts, IMAGE_VOLUME), "/kafka/data");
        assert_eq!(unused_with(&mounts, "/kafka/data2"), "/kafka/data");
        assert_eq!(unused_with(&mounts, "/kafka/data/1"), "");
        assert_eq!(unused_with(&[("records", IMAGE_VOLUME, "rw")], "/tmp/kafka-logs"), IMAGE_VOLUME);
    }

    #[test]
    fn read_only_volumes_and_other_paths_are_not_for_data() {
        let mounts = [("seed", "/data", "ro"), ("keys", "/etc/kafka/secrets", "rw")];
        assert_eq!(unused_with(&mounts, IMAGE_VOLUME), "");
    }
}
