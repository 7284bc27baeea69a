//! Tests of the variables on which Kafka's images disagree.

use super::*;

#[test]
fn an_undeclared_controller_listener_serves_no_clients() {
    let loaded = from_variables(
        "KAFKA_CFG_LISTENERS=CLIENT://:1,CONTROLLER://:2\nKAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP=CLIENT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
    );
    let served = loaded.unwrap().merged.config.client_listeners().unwrap();
    assert_eq!(served.iter().map(|listener| &listener.name).collect::<Vec<_>>(), ["CLIENT"]);
}

#[test]
fn a_retention_that_bitnami_ignores_is_rejected_on_the_first_start() {
    let variables = "KAFKA_CFG_NODE_ID=1\nKAFKA_LOG_RETENTION_MS=1000";
    assert!(error_text(from_variables(variables)).contains("rename it to KAFKA_CFG_LOG_RETENTION_MS"));
    let used = used_directory("");
    let loaded = from_variables(&format!("{variables}\nKAFKA_LOG_DIRS={}", used.path().display()));
    assert!(notes(&loaded.unwrap()).contains("bitnami/kafka ignores it"));
    from_variables("KAFKA_NODE_ID=1\nKAFKA_LOG_RETENTION_MS=1000").unwrap();
}

#[test]
fn only_variables_that_change_the_mounted_file_are_ambiguous() {
    let raw_settings = |lines: &[(&str, &str)]| {
        lines.iter().map(|(key, value)| RawSetting::new("", key, value)).collect::<Vec<_>>()
    };
    let file = raw_settings(&[("listeners", "SASL_SSL://:1"), ("node.id", "1")]);
    let variables = raw_settings(&[
        ("LISTENERS", "PLAINTEXT://:1"),
        ("LOG_RETENTION_MS", "1"),
        ("NODE_ID", "1"),
        ("CLIENT_USERS", "a"),
        ("HEAP_OPTS", "x"),
    ]);
    assert_eq!(bitnami::overriding_variables(&file, &variables), variables[..2]);
}

#[test]
fn former_names_and_secret_files_are_read() {
    let secret = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&secret, "b\r\n").unwrap();
    let from_secret =
        format!("KAFKA_CLIENT_USERS=a\nKAFKA_CLIENT_PASSWORDS_FILE={}", secret.path().display());
    for users in [&from_secret, "KAFKA_BROKER_USER=a\nKAFKA_BROKER_PASSWORD=b"] {
        let loaded = from_variables(&format!(
            "KAFKA_CFG_LISTENERS=SASL_PLAINTEXT://:1\nKAFKA_LOGS_DIRS=/new\n{users}"
        ));
        let config = loaded.unwrap().merged.config;
        assert!(config.bootstrap_users.0.contains_key("a"), "{users}");
        assert_eq!(config.data_dir, Path::new("/new"));
    }
    assert!(
        error_text(from_variables("KAFKA_CFG_NODE_ID=1\nKAFKA_CLIENT_USERS_FILE=/missing"))
            .contains("cannot read /missing")
    );
}

#[test]
fn surplus_fields_of_an_initial_topic_are_ignored() {
    let loaded = from_variables("KAFKA_BROKER_ID=1\nKAFKA_CREATE_TOPICS=tasks:3:1:delete:500").unwrap();
    assert_eq!(loaded.merged.config.create_topics.0[0].to_string(), "tasks:3:1:delete");
}

#[test]
fn variables_of_another_image_get_a_remedy() {
    let stray = "KAFKA_NODE_ID=1\nKAFKA_SUPER_USERS=User:a\nKAFKA_CFG_NUM_PARTITIONS=3";
    assert!(error_text(from_variables(stray)).contains("remove CFG_ from KAFKA_CFG_NUM_PARTITIONS"));
    let jaas =
        "KAFKA_CFG_LISTENERS=SASL_PLAINTEXT://:1\nKAFKA_OPTS=-Djava.security.auth.login.config=/missing";
    assert!(error_text(from_variables(jaas)).contains("or remove -Djava.security.auth.login.config"));
    let debezium = from_variables("NODE_ID=1\nKAFKA_LISTENERS=PLAINTEXT://:1").unwrap();
    assert!(notes(&debezium).contains("rename it to KAFKA_NODE_ID"));
}
