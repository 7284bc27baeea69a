//! Tests of the translation of credentials, and of whether ACLs apply.

use super::*;

const SCRAM: &str = "org.apache.kafka.common.security.scram.ScramLoginModule required";
const KERBEROS: &str = "com.sun.security.auth.module.Krb5LoginModule required keyTab=k";
const PEM: &str = "-----BEGIN CERTIFICATE-----";

fn file_with(content: &str) -> tempfile::NamedTempFile {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, content).unwrap();
    file
}

/// A `server.properties`, and a JAAS file in `KAFKA_OPTS`.
fn with_jaas(properties: &str, jaas: &str, variables: &str) -> Result<LoadedConfig, ConfigError> {
    let file = file_with(jaas);
    from_both(
        properties,
        &format!("KAFKA_OPTS=-Djava.security.auth.login.config={}\n{variables}", file.path().display()),
    )
}

/// Returns whether ACLs are enforced, and asserts that a warning reports it.
fn enforces_acls(loaded: Result<LoadedConfig, ConfigError>) -> bool {
    let loaded = loaded.unwrap();
    let enforces = loaded.merged.config.authorizer_config().is_some();
    let expected = if enforces { "add authorizer.class.name= (an empty value)" } else { "has full access" };
    assert!(notes(&loaded).contains(expected), "{}", notes(&loaded));
    enforces
}

#[test]
fn only_stores_that_release_0_2_0_could_not_read_get_kafkas_authorizer() {
    for (content, extra, enforces) in [
        (PEM, "", true),
        (PEM, "ssl.keystore.type=PEM\nssl.keystore.password=x\nlog.dirs=/a,/b", true),
        (PEM, "ssl.truststore.type=JKS", false),
        ("-----BEGIN ENCRYPTED PRIVATE KEY-----", "", false),
        ("binary", "super.users=User:a", false),
        ("binary", "bootstrap.users.file=users", true),
    ] {
        let store = file_with(content);
        let text = format!(
            "listeners=SSL://:1\nssl.client.auth=required\nssl.keystore.location={}\n{extra}",
            store.path().display()
        );
        assert_eq!(enforces_acls(from_file(&text)), enforces, "{content} {extra}");
    }
    let loaded = from_variables("KAFKA_LISTENERS=SASL_PLAINTEXT://:1").unwrap();
    assert!(notes(&loaded).contains("add KAFKA_AUTHORIZER_CLASS_NAME= (an empty value)"));
}

#[test]
fn only_logins_that_release_0_2_0_could_not_use_get_kafkas_authorizer() {
    let mixed = "listeners=SASL_PLAINTEXT://:1,PLAINTEXT://:2\nsasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256";
    let users = format!("{PLAIN} user_ann=a;");
    for (module, enforces) in [
        (format!("{SCRAM};"), true),
        (format!("{SCRAM} username=a password=b;"), true),
        (users.clone(), false),
    ] {
        assert_eq!(
            enforces_acls(from_file(&format!("{mixed}\nsasl.jaas.config={module}"))),
            enforces,
            "{module}"
        );
    }
    let jaas = format!("KafkaServer {{ {users} }};");
    // Release 0.2.0 ignored KAFKA_OPTS with a properties file, and rejected it among a broker's variables.
    assert!(enforces_acls(with_jaas(
        &format!("{mixed}\nsuper.users=User:ann"),
        &jaas,
        "KAFKA_HEAP_OPTS=-Xmx1g"
    )));
    assert!(!enforces_acls(with_jaas(mixed, &jaas, "KAFKA_HEAP_OPTS=-Xmx1g")));
    assert!(!enforces_acls(with_jaas(mixed, &jaas, "KAFKA_BROKER_ID=1\nKAFKA_SUPER_USERS=User:ann")));
    assert!(!enforces_acls(with_jaas(
        "listeners=SASL_PLAINTEXT://:1\nsasl.enabled.mechanisms=PLAIN",
        &jaas,
        ""
    )));
}

#[test]
fn a_scram_module_creates_its_user_only_for_the_inter_broker_login() {
    for (listener, mechanism, is_created) in [
        ("SASL_PLAINTEXT", "SCRAM-SHA-256", true),
        ("SASL_PLAINTEXT", "PLAIN", false),
        ("PLAINTEXT", "SCRAM-SHA-256", false),
    ] {
        let loaded = from_file(&format!(
            "listeners=SASL_PLAINTEXT://:1,PLAINTEXT://:2\nsasl.jaas.config={SCRAM} username=admin password=p;\n\
             security.inter.broker.protocol={listener}\nsasl.mechanism.inter.broker.protocol={mechanism}"
        ))
        .unwrap();
        assert_eq!(
            loaded.merged.config.bootstrap_users.0.contains_key("admin"),
            is_created,
            "{listener} {mechanism}"
        );
        assert_eq!(notes(&loaded).contains("brokerctl user set admin"), !is_created);
    }
}

#[test]
fn plain_without_users_accepts_scram_users_only_where_release_0_2_0_did() {
    for (store_type, accepts) in [("PEM", true), ("JKS", false)] {
        let loaded = from_file(&format!(
            "listeners=SASL_SSL://:1\nssl.keystore.type={store_type}\nlistener.name.sasl_ssl.plain.sasl.jaas.config={PLAIN};"
        ))
        .unwrap();
        assert_eq!(
            loaded.merged.config.for_listener("SASL_SSL").unwrap().sasl_jaas_config.0.is_empty(),
            accepts
        );
        assert!(notes(&loaded).contains("lists no PLAIN user"));
    }
}

#[test]
fn an_unknown_module_or_a_missing_section_stops_a_first_start() {
    let (sasl, used) = ("listeners=SASL_PLAINTEXT://:1", used_directory(""));
    let client = format!("KafkaClient {{ {PLAIN}; }};");
    for (jaas, expected) in [
        (
            "KafkaServer { com.acme.PlainLoginModule required user_a=b; };",
            "the login module com.acme.PlainLoginModule",
        ),
        (&client, "no section KafkaServer or sasl_plaintext.KafkaServer"),
    ] {
        assert!(error_text(with_jaas(sasl, jaas, "")).contains(expected));
        let loaded = with_jaas(&format!("{sasl}\nlog.dirs={}", used.path().display()), jaas, "").unwrap();
        assert_eq!(notes(&loaded).matches(expected).count(), 1);
        assert!(loaded.merged.config.listener_overrides.is_empty());
        assert!(with_jaas("listeners=PLAINTEXT://:1", jaas, "").is_ok());
        let inline = format!(
            "{sasl}\nsasl.enabled.mechanisms=PLAIN\nlistener.name.sasl_plaintext.plain.sasl.jaas.config={PLAIN} user_a=b;"
        );
        assert!(with_jaas(&inline, jaas, "").is_ok());
    }
    assert!(
        error_text(from_file(&format!("{sasl}\nsasl.jaas.config=com.acme.Ldap required;")))
            .contains("com.acme.Ldap")
    );
}

#[test]
fn a_kerberos_module_without_mechanisms_enables_only_gssapi() {
    for (extra, expected) in [
        ("", &["GSSAPI"][..]),
        ("sasl.enabled.mechanisms=GSSAPI,SCRAM-SHA-512", &["SCRAM-SHA-512", "GSSAPI"]),
    ] {
        let loaded = with_jaas(
            &format!("listeners=SASL_PLAINTEXT://:1\n{extra}"),
            &format!("KafkaServer {{ {KERBEROS}; }};"),
            "",
        );
        let config = loaded.as_ref().unwrap().merged.config.for_listener("SASL_PLAINTEXT").unwrap();
        assert_eq!(config.offered_mechanisms(crate::SecurityProtocol::SaslPlaintext), expected);
        assert!(!enforces_acls(loaded));
    }
}

#[test]
fn variables_are_unescaped_unless_that_would_change_principals_in_an_upgrade() {
    let load = |store_type: &str, rules: &str| {
        from_variables(&format!(
            "KAFKA_LISTENERS=SSL://:1\nKAFKA_SSL_KEYSTORE_TYPE={store_type}\nKAFKA_SSL_KEY_PASSWORD=a\\\\b\nKAFKA_SSL_PRINCIPAL_MAPPING_RULES={rules}"
        ))
        .unwrap()
    };
    let (escaped, unescaped) = (r"RULE:^CN=a\\.b$/x/", r"RULE:^CN=a\.b$/x/");
    assert_eq!(load("JKS", escaped).merged.config.ssl_principal_mapping_rules, unescaped);
    let unchanged = load("PEM", escaped);
    assert_eq!(unchanged.merged.config.ssl_principal_mapping_rules, escaped);
    assert!(notes(&unchanged).contains(&format!("set it to {unescaped}")));
    assert_eq!(unchanged.merged.config.ssl_key_password.unwrap().reveal(), r"a\b");
    assert_eq!(
        load("PEM", r"RULE:^CN=a\\($/x/").merged.config.ssl_principal_mapping_rules,
        r"RULE:^CN=a\($/x/"
    );
}

#[test]
fn scram_users_of_the_images_tools_get_kafkas_authorizer_without_super_users() {
    let text = format!("listeners=SASL_PLAINTEXT://:1\nsasl.jaas.config={SCRAM};\npending.users.file=users");
    assert!(!enforces_acls(from_file(&text)));
    assert!(enforces_acls(from_file(&format!("{text}\nsuper.users=User:a"))));
}
