//! Checks whether io_uring is available, and explains how to enable it.

use std::io;

use io_uring::{IoUring, Probe, opcode};

use crate::limits;

/// The lowest locked memory limit with which glommio starts.
const MEMLOCK_BYTES_MIN: u64 = 512 * 1024;

/// Checks that rings can be created. The error is a message for the operator.
pub fn check() -> Result<(), String> {
    check_memlock()?;
    match try_ring() {
        Ok(()) => Ok(()),
        Err(error) => Err(explain(&error, disabled_setting().as_deref(), has_seccomp_filter())),
    }
}

fn check_memlock() -> Result<(), String> {
    match limits::raise(libc::RLIMIT_MEMLOCK) {
        Ok(bytes) if bytes < MEMLOCK_BYTES_MIN => Err(format!(
            "the locked memory limit is {bytes} bytes, but io_uring needs at least {MEMLOCK_BYTES_MIN}; \
             raise it with LimitMEMLOCK=infinity in the systemd unit or `ulimit -l 8192` in the shell (memlock in /etc/security/limits.conf)"
        )),
        _ => Ok(()),
    }
}

/// Tries all three io_uring system calls, because a seccomp filter may deny any of them.
fn try_ring() -> io::Result<()> {
    let ring = IoUring::new(4)?;
    let mut operations = Probe::new();
    ring.submitter().register_probe(&mut operations)?;
    ring.submit()?;
    // `EXT_ARG` needs Linux 5.11. Sandboxes that emulate io_uring support few operations.
    let is_complete = ring.params().is_feature_ext_arg() && operations.is_supported(opcode::Statx::CODE);
    if is_complete { Ok(()) } else { Err(io::Error::from_raw_os_error(libc::EINVAL)) }
}

/// Whether a seccomp filter is active. The errno does not show this: Podman's default filter returns ENOSYS,
/// as a kernel without io_uring does.
fn has_seccomp_filter() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    status.lines().any(|line| line.strip_prefix("Seccomp:").is_some_and(|mode| mode.trim() == "2"))
}

fn disabled_setting() -> Option<String> {
    std::fs::read_to_string("/proc/sys/kernel/io_uring_disabled").ok().map(|text| text.trim().to_owned())
}

fn explain(error: &io::Error, disabled: Option<&str>, is_filtered: bool) -> String {
    match (error.raw_os_error(), disabled) {
        (Some(libc::EPERM), Some(level @ ("1" | "2"))) => format!(
            "io_uring is disabled on this system (kernel.io_uring_disabled = {level}); \
             enable it with `sysctl kernel.io_uring_disabled=0`, and add that setting to /etc/sysctl.d/ to make it permanent"
        ),
        (Some(libc::EPERM | libc::EACCES | libc::ENOSYS), _) if is_filtered => "the seccomp filter of the container or service denies \
             io_uring; allow io_uring_setup, io_uring_enter and io_uring_register: with Docker or Podman, use \
             `--security-opt seccomp=seccomp.json` (docs/containers.md); with systemd, allow them in SystemCallFilter="
            .into(),
        (Some(libc::EPERM | libc::EACCES), _) => "a security policy denies io_uring; allow it in SELinux or AppArmor".into(),
        (Some(libc::ENOSYS | libc::EINVAL), _) => {
            "this kernel's io_uring is missing or too old; use Linux 5.19 or later with CONFIG_IO_URING".into()
        }
        (Some(libc::ENOMEM), _) => "there is not enough locked memory for io_uring; \
             raise the limit with LimitMEMLOCK=infinity in the systemd unit or `ulimit -l` in the shell"
            .into(),
        _ => format!("io_uring_setup failed: {error}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_names_the_cause_and_the_remedy() {
        let [denied, missing] = [libc::EPERM, libc::ENOSYS].map(io::Error::from_raw_os_error);
        assert!(explain(&denied, Some("2"), true).contains("sysctl kernel.io_uring_disabled=0"));
        assert!(explain(&denied, Some("0"), true).contains("seccomp"));
        assert!(explain(&missing, Some("0"), true).contains("seccomp"));
        assert!(explain(&missing, None, false).contains("Linux 5.19"));
    }

    #[test]
    fn rings_can_be_created_on_this_system() {
        assert_eq!(check(), Ok(()));
    }
}
