//! Checks whether io_uring is available, and explains how to enable it.

use std::io;

use io_uring::{IoUring, Probe, opcode};

use crate::limits;

/// The lowest locked memory limit with which glommio starts.
const MEMLOCK_BYTES_MIN: u64 = 512 * 1024;

/// Why io_uring is unavailable.
#[derive(Debug, thiserror::Error)]
pub enum UringError {
    #[error(
        "the locked memory limit is {bytes} bytes, but io_uring needs at least {MEMLOCK_BYTES_MIN}; raise \
         it with LimitMEMLOCK=infinity in the systemd unit or `ulimit -l 8192` in the shell (memlock in \
         /etc/security/limits.conf)"
    )]
    MemlockLimit { bytes: u64 },
    #[error(
        "io_uring is disabled on this system (kernel.io_uring_disabled = {level}); enable it with `sysctl \
         kernel.io_uring_disabled=0`, and add that setting to /etc/sysctl.d/ to make it permanent"
    )]
    Disabled { level: String },
    #[error(
        "the seccomp filter of the container or service denies io_uring; allow io_uring_setup, \
         io_uring_enter and io_uring_register: with Docker or Podman, use `--security-opt \
         seccomp=seccomp.json` (docs/containers.md); with systemd, allow them in SystemCallFilter="
    )]
    Seccomp,
    #[error("a security policy denies io_uring; allow it in SELinux or AppArmor")]
    SecurityPolicy,
    #[error("this kernel's io_uring is missing or too old; use Linux 5.19 or later with CONFIG_IO_URING")]
    KernelTooOld,
    #[error(
        "there is not enough locked memory for io_uring; raise the limit with LimitMEMLOCK=infinity in \
         the systemd unit or `ulimit -l` in the shell"
    )]
    OutOfLockedMemory,
    #[error("io_uring_setup failed: {0}")]
    Setup(io::Error),
}

/// Checks that rings can be created.
pub fn check() -> Result<(), UringError> {
    check_memlock()?;
    match try_ring() {
        Ok(()) => Ok(()),
        Err(error) => Err(explain(error, disabled_setting().as_deref(), has_seccomp_filter())),
    }
}

fn check_memlock() -> Result<(), UringError> {
    match limits::raise(libc::RLIMIT_MEMLOCK) {
        Ok(bytes) if bytes < MEMLOCK_BYTES_MIN => Err(UringError::MemlockLimit { bytes }),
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

fn explain(error: io::Error, disabled: Option<&str>, is_filtered: bool) -> UringError {
    match (error.raw_os_error(), disabled) {
        (Some(libc::EPERM), Some(level @ ("1" | "2"))) => UringError::Disabled { level: level.to_owned() },
        (Some(libc::EPERM | libc::EACCES | libc::ENOSYS), _) if is_filtered => UringError::Seccomp,
        (Some(libc::EPERM | libc::EACCES), _) => UringError::SecurityPolicy,
        (Some(libc::ENOSYS | libc::EINVAL), _) => UringError::KernelTooOld,
        (Some(libc::ENOMEM), _) => UringError::OutOfLockedMemory,
        _ => UringError::Setup(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_names_the_cause_and_the_remedy() {
        let [denied, missing] = [libc::EPERM, libc::ENOSYS];
        let message = |code, disabled, is_filtered| {
            explain(io::Error::from_raw_os_error(code), disabled, is_filtered).to_string()
        };
        assert!(message(denied, Some("2"), true).contains("sysctl kernel.io_uring_disabled=0"));
        assert!(message(denied, Some("0"), true).contains("seccomp"));
        assert!(message(missing, Some("0"), true).contains("seccomp"));
        assert!(message(missing, None, false).contains("Linux 5.19"));
    }

    #[test]
    fn rings_can_be_created_on_this_system() {
        check().unwrap();
    }
}
