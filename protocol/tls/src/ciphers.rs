//! The crypto provider of TLS, aws-lc, and the choice of its cipher suites.

use rustls::SupportedCipherSuite;
use rustls::crypto::CryptoProvider;
pub use rustls::crypto::aws_lc_rs::default_provider as provider;

/// None of the listed suites is supported. The message follows the setting's name.
#[derive(Debug, thiserror::Error)]
#[error("has no supported suite; supported: {}", .supported.join(", "))]
pub struct NoSupportedSuite {
    pub supported: Vec<String>,
}

/// The provider, restricted to the suites in a comma-separated list of standard names. `None` enables all
/// supported suites.
///
/// # Errors
/// No listed suite is supported. The caller prefixes the message with the name of the setting.
pub fn provider_of(suites: Option<&str>) -> Result<CryptoProvider, NoSupportedSuite> {
    let mut provider = provider();
    let Some(enabled) = suites else { return Ok(provider) };
    let standard_name =
        |suite: &SupportedCipherSuite| suite.suite().as_str().unwrap_or_default().replace("TLS13_", "TLS_");
    let supported: Vec<String> = provider.cipher_suites.iter().map(standard_name).collect();
    provider.cipher_suites.retain(|suite| enabled.split(',').any(|name| name.trim() == standard_name(suite)));
    if provider.cipher_suites.is_empty() {
        return Err(NoSupportedSuite { supported });
    }
    Ok(provider)
}
