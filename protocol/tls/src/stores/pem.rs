//! PEM text. Line breaks are optional, because a properties file joins its continuation lines.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rustls::pki_types::PrivateKeyDer;

use super::store::{Purpose, Store};
use super::{ReadError, pkcs12};

const BEGIN: &str = "-----BEGIN ";

pub(super) fn parse(bytes: &[u8], purpose: Purpose<'_>) -> Result<Store, ReadError> {
    // PEM is ASCII, so dropping all else also decodes UTF-16. Environment variables keep the escapes of a
    // properties file.
    let text: String = bytes.iter().filter(|byte| matches!(byte, 1..0x80)).copied().map(char::from).collect();
    let text = text.replace("\\n", "\n").replace("\\r", "").replace('\\', "");
    if !text.contains(BEGIN) {
        return Err(ReadError::UnknownFormat);
    }
    let mut store = Store::default();
    let parts: Vec<&str> = text.split(BEGIN).collect();
    for (before, section) in parts.iter().zip(&parts[1..]) {
        if before
            .rsplit(['\n', '\r'])
            .next()
            .is_some_and(|line| line.trim_start().starts_with(['#', ';', '/']))
        {
            continue;
        }
        let (label, rest) = section.split_once("-----").ok_or(ReadError::PemHeaderIncomplete)?;
        let der = || {
            let (body, _) = rest
                .split_once("-----END ")
                .ok_or_else(|| ReadError::PemEndMissing { label: label.to_owned() })?;
            if body.contains("DEK-Info:") {
                return Err(ReadError::KeyEncryptionLegacy);
            }
            STANDARD
                .decode(body.split_whitespace().collect::<String>())
                .map_err(|_| ReadError::PemInvalidBase64 { label: label.to_owned() })
        };
        match (label, purpose) {
            ("CERTIFICATE", _) => store.certificates.push(der()?.into()),
            (_, Purpose::Trust) => {}
            ("PRIVATE KEY", _) => store.keys.push(PrivateKeyDer::Pkcs8(der()?.into())),
            ("RSA PRIVATE KEY", _) => store.keys.push(PrivateKeyDer::Pkcs1(der()?.into())),
            ("EC PRIVATE KEY", _) => store.keys.push(PrivateKeyDer::Sec1(der()?.into())),
            ("ENCRYPTED PRIVATE KEY", Purpose::Identity(password)) => {
                let password = password.ok_or(ReadError::KeyPasswordMissing)?;
                store.keys.extend(pkcs12::decrypt_key(&der()?, password)?);
            }
            _ => {}
        }
    }
    Ok(store)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn a_certificate_that_is_commented_out_is_not_trusted() {
        let text = b"# -----BEGIN CERTIFICATE-----\nAAAA\n# -----END CERTIFICATE-----\n";
        assert!(parse(text, Purpose::Trust).unwrap().certificates.is_empty());
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn line_breaks_and_encodings_do_not_matter(der: Vec<u8>, gap in r"(| |\n|\r\n|\\n| \\\n  )", is_utf_16: bool) {
            let text = format!("\u{feff}-----BEGIN CERTIFICATE-----{gap}{}{gap}-----END CERTIFICATE-----{gap}", STANDARD.encode(&der)).repeat(2);
            let bytes = if is_utf_16 { text.encode_utf16().flat_map(u16::to_le_bytes).collect() } else { text.into_bytes() };
            prop_assert_eq!(parse(&bytes, Purpose::Trust).unwrap().certificates, vec![der.into(); 2]);
        }
    }
}
