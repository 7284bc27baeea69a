//! Tests that the broker and the tools trust a certificate that is itself in their truststore.

use brokerctl::client::{Connection, Connector};
use client_security::settings::Tls;
use client_security::{ClientSecurity, Settings};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, date_time_ymd};
use rustls::ALL_VERSIONS;

use super::launch;
use super::resumption::{client, crl, far_future, handshake, issue};
use crate::harness::DEADLINE;
use crate::tls::{Authority, authority, certificate, temp_dir, write_private};

/// The basic constraints that `openssl req -x509` sets.
const CA: IsCa = IsCa::Ca(BasicConstraints::Unconstrained);

fn self_signed(name: &str, is_ca: IsCa, expiry_year: i32) -> Authority {
    let mut params = CertificateParams::new(["localhost".to_owned()]).expect("a name");
    params.distinguished_name.push(DnType::CommonName, name);
    (params.is_ca, params.not_after) = (is_ca, date_time_ymd(expiry_year, 12, 31));
    CertifiedIssuer::self_signed(params, KeyPair::generate().expect("a key")).expect("signed")
}

fn with_key(certificate: &Authority) -> String {
    certificate.pem() + &certificate.key().serialize_pem()
}

#[test]
fn a_client_certificate_in_the_truststore_is_trusted_but_issues_others_only_as_a_ca() {
    let (dir, ca, unlisted) = (temp_dir(), authority("ca"), authority("unlisted"));
    let (openssl, keytool) = (self_signed("openssl", CA, 4000), self_signed("keytool", IsCa::NoCa, 4000));
    let leaf = self_signed("leaf", IsCa::ExplicitNoCa, 4000);
    // The description, the certificate with its key, whether it is in the truststore, and whether it is
    // accepted.
    let cases = [
        ("self-signed with CA:TRUE", with_key(&openssl), true, true),
        ("self-signed without constraints", with_key(&keytool), true, true),
        ("self-signed with CA:FALSE", with_key(&leaf), true, true),
        ("listed without its issuer", issue(&unlisted, 1, far_future()), true, true),
        ("listed and expired", with_key(&self_signed("old", CA, 2001)), true, false),
        ("listed and revoked", issue(&ca, 2, far_future()), true, false),
        ("same subject, other key", with_key(&self_signed("openssl", CA, 4000)), false, false),
        ("issued by a CA", issue(&ca, 3, far_future()), false, true),
        ("issued by a client without constraints", issue(&keytool, 4, far_future()), false, false),
        ("issued by a client with CA:FALSE", issue(&leaf, 5, far_future()), false, false),
    ];
    let listed: String = cases.iter().filter(|case| case.2).map(|case| case.1.as_str()).collect();
    let settings = [
        "listeners=SSL://127.0.0.1:0".to_owned(),
        "ssl.client.auth=required".to_owned(),
        format!("ssl.keystore.location={}", certificate(dir.path(), "broker", &ca, 4000).display()),
        format!(
            "ssl.truststore.location={}",
            write_private(dir.path(), "trusted.pem", &(ca.pem() + &listed)).display()
        ),
        format!("ssl.crl.location={}", write_private(dir.path(), "crl.pem", &crl(&ca, 1, &[2])).display()),
    ];
    let broker = launch(dir.path(), &settings);
    for version in ALL_VERSIONS {
        let mismatches = cases.iter().filter(|(_, identity, _, is_accepted)| {
            handshake(&client(version, &ca, Some(identity)), broker.kafka).is_some() != *is_accepted
        });
        assert_eq!(mismatches.map(|case| case.0).collect::<Vec<_>>(), [""; 0], "{version:?}");
    }
}

#[test]
fn the_tools_trust_a_broker_certificate_in_their_truststore_and_still_check_its_name() {
    let (dir, broker_certificate) = (temp_dir(), self_signed("broker", CA, 4000));
    let keystore = write_private(dir.path(), "broker.pem", &with_key(&broker_certificate));
    let settings =
        ["listeners=SSL://127.0.0.1:0".to_owned(), format!("ssl.keystore.location={}", keystore.display())];
    let broker = launch(dir.path(), &settings);
    let other = write_private(dir.path(), "other.pem", &self_signed("broker", CA, 4000).pem());
    for (truststore, host, checks_name, is_trusted) in [
        (&keystore, "localhost", true, true),
        (&keystore, "127.0.0.1", true, false),
        (&keystore, "127.0.0.1", false, true),
        (&other, "localhost", false, false),
    ] {
        let tls =
            Tls { authorities: Some(truststore.clone()), verify_hostname: checks_name, ..Tls::default() };
        let connector =
            Connector::new(ClientSecurity { tls: Some(tls), credentials: None }).expect("readable");
        let opened = Connection::open(&connector, &format!("{host}:{}", broker.kafka.port()), DEADLINE);
        assert_eq!(opened.is_ok(), is_trusted, "{truststore:?} {host} {checks_name}");
    }
}

#[test]
fn the_tools_let_only_a_ca_in_their_truststore_issue_broker_certificates() {
    let (ca, keytool) = (self_signed("ca", CA, 4000), self_signed("keytool", IsCa::NoCa, 4000));
    let leaf = self_signed("leaf", IsCa::ExplicitNoCa, 4000);
    for (case, presented, listed, is_trusted) in [
        ("issued by a CA", issue(&ca, 1, far_future()), leaf.pem() + &ca.pem(), true),
        ("issued with CA:FALSE", issue(&leaf, 2, far_future()), leaf.pem() + &ca.pem(), false),
        ("issued without constraints", issue(&keytool, 3, far_future()), keytool.pem(), false),
        ("listed with CA:FALSE", with_key(&leaf), leaf.pem(), true),
    ] {
        let dir = temp_dir();
        let keystore = write_private(dir.path(), "broker.pem", &presented);
        let settings = [
            "listeners=SSL://127.0.0.1:0".to_owned(),
            format!("ssl.keystore.location={}", keystore.display()),
        ];
        let broker = launch(dir.path(), &settings);
        let authorities = Some(write_private(dir.path(), "trusted.pem", &listed));
        let tls = Tls { authorities, verify_hostname: false, ..Tls::default() };
        let connector =
            Connector::new(ClientSecurity { tls: Some(tls), credentials: None }).expect("readable");
        let opened = Connection::open(&connector, &broker.kafka.to_string(), DEADLINE);
        assert_eq!(opened.is_ok(), is_trusted, "{case}");
    }
}

#[test]
fn the_tools_apply_inline_cas_crls_protocols_and_cipher_suites() {
    let (dir, ca) = (temp_dir(), authority("ca"));
    let keystore = write_private(dir.path(), "broker.pem", &issue(&ca, 7, far_future()));
    let settings = [
        "listeners=SSL://127.0.0.1:0".to_owned(),
        "ssl.cipher.suites=TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256".to_owned(),
        format!("ssl.keystore.location={}", keystore.display()),
    ];
    let broker = launch(dir.path(), &settings);
    let inline = |ca: &Authority| ca.pem().replace('\n', " \\\n  ");
    let crl_of = |serial: u64| {
        let file = write_private(dir.path(), &format!("crl-{serial}.pem"), &crl(&ca, 1, &[serial]));
        format!("ssl.crl.location={}", file.display())
    };
    let connect = |extra: &str| {
        let text = format!(
            "security.protocol=SSL\nssl.endpoint.identification.algorithm=\nssl.ca.pem={}\n\n{extra}",
            inline(&ca)
        );
        let security = Settings::parse(text.as_bytes()).expect("valid").security;
        let connector = Connector::new(security).map_err(|error| error.to_string())?;
        Ok::<_, String>(Connection::open(&connector, &broker.kafka.to_string(), DEADLINE).is_ok())
    };
    for (extra, is_connected) in [
        ("", true),
        (&format!("ssl.truststore.certificates={}", inline(&authority("other"))), false),
        ("ssl.enabled.protocols=TLSv1.2,TLSv1.1", true),
        ("ssl.enabled.protocols=TLSv1.3", false),
        ("ssl.cipher.suites=TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256", true),
        ("ssl.cipher.suites=TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384", false),
        (&crl_of(8), true),
        (&crl_of(7), false),
    ] {
        assert_eq!(connect(extra), Ok(is_connected), "{extra}");
    }
    for name in
        ["ssl.truststore.certificates", "ssl.enabled.protocols", "ssl.cipher.suites", "ssl.crl.location"]
    {
        let error = connect(&format!("{name}=nonsense")).expect_err(name);
        assert!(error.contains(name), "{error}");
    }
}
