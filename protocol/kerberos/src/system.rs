//! The calls to the C library that a client needs: reverse DNS, and the variable that names `krb5.conf`.

use std::ffi::CStr;
use std::net::{IpAddr, ToSocketAddrs};
use std::path::{Path, PathBuf};
use std::ptr::null_mut;

const CONFIG_VARIABLE: &str = "KRB5_CONFIG";

/// Other threads may be reading the environment.
#[derive(Debug, thiserror::Error)]
#[error("cannot change the environment; set {CONFIG_VARIABLE}={file}")]
pub struct EnvironmentInUse {
    pub file: PathBuf,
}

/// Makes the Kerberos library read this `krb5.conf`. The library takes the path only from the environment,
/// which cannot be changed safely once the process has a second thread.
pub fn set_config_file(file: &Path) -> Result<(), EnvironmentInUse> {
    if std::env::var_os(CONFIG_VARIABLE).is_some_and(|current| current == file) {
        return Ok(());
    }
    if !std::fs::read_dir("/proc/self/task").is_ok_and(|threads| threads.count() == 1) {
        return Err(EnvironmentInUse { file: file.to_owned() });
    }
    // SAFETY: there is no other thread that could read the environment.
    unsafe { std::env::set_var(CONFIG_VARIABLE, file) };
    Ok(())
}

/// The name of an address, if that name resolves to the address again. Source: Java's
/// `InetAddress.getHostName`.
pub(crate) fn host_name(address: IpAddr) -> Option<String> {
    let name = match address {
        IpAddr::V4(address) => name_of(&libc::sockaddr_in {
            sin_family: libc::AF_INET as libc::sa_family_t,
            sin_port: 0,
            sin_addr: libc::in_addr { s_addr: u32::from_ne_bytes(address.octets()) },
            sin_zero: [0; 8],
        }),
        IpAddr::V6(address) => name_of(&libc::sockaddr_in6 {
            sin6_family: libc::AF_INET6 as libc::sa_family_t,
            sin6_port: 0,
            sin6_flowinfo: 0,
            sin6_addr: libc::in6_addr { s6_addr: address.octets() },
            sin6_scope_id: 0,
        }),
    }?;
    (name.as_str(), 0).to_socket_addrs().ok()?.any(|found| found.ip() == address).then_some(name)
}

fn name_of<SocketAddress>(address: &SocketAddress) -> Option<String> {
    let mut name = [0u8; libc::NI_MAXHOST as usize];
    // SAFETY: each pointer is valid for the length that follows it.
    let status = unsafe {
        libc::getnameinfo(
            std::ptr::from_ref(address).cast(),
            size_of_val(address) as libc::socklen_t,
            name.as_mut_ptr().cast(),
            libc::NI_MAXHOST,
            null_mut(),
            0,
            libc::NI_NAMEREQD,
        )
    };
    CStr::from_bytes_until_nul(&name).ok().filter(|_| status == 0)?.to_str().ok().map(str::to_owned)
}
