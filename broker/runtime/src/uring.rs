//! Whether this system lets the broker use io_uring, and what to do if it does not.

use std::io;

use crate::limits;

/// glommio refuses to start with less locked memory.
const MEMLOCK_BYTES_MIN: u64 = 512 * 1024;

/// Checks that rings can be created; the error is a paragraph for the operator.
pub fn check() -> Result<(), String> {
    check_memlock()?;
    match try_ring() {
        Ok(()) => Ok(()),
        Err(error) => Err(explain(&error, disabled_setting().as_deref())),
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

fn try_ring() -> io::Result<()> {
    /// `struct io_uring_params` is 120 bytes.
    const PARAMS_BYTES: usize = 120;
    let mut params = [0u64; PARAMS_BYTES / 8];
    // SAFETY: `params` is as large as the kernel's structure and zeroed, as it demands.
    let fd = unsafe { libc::syscall(libc::SYS_io_uring_setup, 4 as libc::c_long, params.as_mut_ptr()) };
    if fd < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the descriptor was just created and nobody else has it.
    unsafe { libc::close(fd as libc::c_int) };
    Ok(())
}

fn disabled_setting() -> Option<String> {
    std::fs::read_to_string("/proc/sys/kernel/io_uring_disabled").ok().map(|text| text.trim().to_owned())
}

fn explain(error: &io::Error, disabled: Option<&str>) -> String {
    match (error.raw_os_error(), disabled) {
        (Some(libc::EPERM), Some(level @ ("1" | "2"))) => format!(
            "the broker needs io_uring, which is disabled on this system (kernel.io_uring_disabled = {level}); \
             enable it with `sysctl kernel.io_uring_disabled=0`, and add that setting to /etc/sysctl.d/ to make it permanent"
        ),
        (Some(libc::EPERM | libc::EACCES), _) => "the broker needs io_uring, but io_uring_setup is not permitted, probably by the seccomp \
             filter of the container or service; allow io_uring_setup, io_uring_enter and io_uring_register: with Docker or Podman, use \
             `--security-opt seccomp=profile.json` (or seccomp=unconfined); with systemd, allow them in SystemCallFilter="
            .into(),
        (Some(libc::ENOSYS), _) => {
            "the broker needs io_uring, which this kernel does not support; use Linux 5.19 or later with CONFIG_IO_URING".into()
        }
        (Some(libc::ENOMEM), _) => "the broker needs io_uring, but there is not enough locked memory for a ring; \
             raise the limit with LimitMEMLOCK=infinity in the systemd unit or `ulimit -l` in the shell"
            .into(),
        _ => format!("the broker needs io_uring, but io_uring_setup failed: {error}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_says_who_refuses_and_how_to_allow_it() {
        let refused = io::Error::from_raw_os_error(libc::EPERM);
        assert!(explain(&refused, Some("2")).contains("sysctl kernel.io_uring_disabled=0"));
        assert!(explain(&refused, Some("0")).contains("seccomp"));
        assert!(explain(&io::Error::from_raw_os_error(libc::ENOSYS), None).contains("Linux 5.19"));
    }

    #[test]
    fn rings_can_be_created_here() {
        assert_eq!(check(), Ok(()));
    }
}
