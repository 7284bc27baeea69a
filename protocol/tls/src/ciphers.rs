//! What TLS computes with: aws-lc, and for the data itself ring where that is faster.
//!
//! For AES-GCM on CPUs that encrypt two blocks at once (VAES) and have no AVX-512, such as AMD's Zen 3, aws-lc uses the code for
//! older ones. That of ring takes less than half the time. Handshakes always are aws-lc's, which is several times faster there.

use rustls::SupportedCipherSuite;
use rustls::crypto::{CryptoProvider, aws_lc_rs, ring};

/// The provider for all that speaks TLS.
pub fn provider() -> CryptoProvider {
    let mut provider = aws_lc_rs::default_provider();
    if ring_is_faster() {
        provider.cipher_suites.iter_mut().for_each(|suite| *suite = of_ring(*suite));
    }
    provider
}

/// The provider with the supported suites of a comma-separated list of standard names; with all, if there is no list.
///
/// # Errors
/// None of the list is supported. The text follows the name of the setting.
pub fn provider_of(suites: Option<&str>) -> Result<CryptoProvider, String> {
    let mut provider = provider();
    let Some(enabled) = suites else { return Ok(provider) };
    let standard_name =
        |suite: &SupportedCipherSuite| suite.suite().as_str().unwrap_or_default().replace("TLS13_", "TLS_");
    let supported: Vec<String> = provider.cipher_suites.iter().map(standard_name).collect();
    provider.cipher_suites.retain(|suite| enabled.split(',').any(|name| name.trim() == standard_name(suite)));
    if provider.cipher_suites.is_empty() {
        return Err(format!("has no supported suite; supported: {}", supported.join(", ")));
    }
    Ok(provider)
}

/// The same suite, by ring if that has it.
fn of_ring(suite: SupportedCipherSuite) -> SupportedCipherSuite {
    let is_aes = suite.suite().as_str().is_some_and(|name| name.contains("_AES_"));
    let same = ring::ALL_CIPHER_SUITES.iter().find(|other| is_aes && other.suite() == suite.suite());
    *same.unwrap_or(&suite)
}

#[cfg(target_arch = "x86_64")]
fn ring_is_faster() -> bool {
    is_x86_feature_detected!("vaes")
        && is_x86_feature_detected!("vpclmulqdq")
        && is_x86_feature_detected!("avx2")
        && !is_x86_feature_detected!("avx512f")
}

#[cfg(not(target_arch = "x86_64"))]
fn ring_is_faster() -> bool {
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whoever_computes_them_the_suites_and_their_order_are_the_same() {
        let ids = |suites: &[SupportedCipherSuite]| suites.iter().map(|one| one.suite()).collect::<Vec<_>>();
        let usual = aws_lc_rs::default_provider().cipher_suites;
        let rings: Vec<_> = usual.iter().map(|suite| of_ring(*suite)).collect();
        assert_eq!(ids(&rings), ids(&usual));
        assert_eq!(ids(&provider().cipher_suites), ids(&usual));
    }
}
