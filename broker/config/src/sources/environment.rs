//! Detection of `BROKER_*` variables that other programs set.
//!
//! Kubernetes gives each container variables for every service in its namespace, as Docker links did. For a
//! service named `broker` or `broker-*`, they have the same prefix as settings: `BROKER_SERVICE_HOST`,
//! `BROKER_PORT=tcp://10.0.0.1:9092`, `BROKER_PORT_9092_TCP_ADDR`.

/// Whether `BROKER_<name>` with this value is known to come from another program, rather than being a
/// misspelled setting.
pub(crate) fn is_foreign_variable(name: &str, value: &str) -> bool {
    let words: Vec<&str> = name.split('_').collect();
    // A port name may follow: `BROKER_SERVICE_PORT_KAFKA`.
    if words.windows(2).any(|pair| pair == ["SERVICE", "PORT"]) {
        return true;
    }
    match words.as_slice() {
        [.., "SERVICE", "HOST"] => true,
        [.., "PORT", number, protocol] | [.., "PORT", number, protocol, "ADDR" | "PORT" | "PROTO"] => {
            number.parse::<u16>().is_ok() && matches!(*protocol, "TCP" | "UDP" | "SCTP")
        }
        [.., "PORT"] => ["tcp://", "udp://", "sctp://"].iter().any(|scheme| value.starts_with(scheme)),
        // Docker links: the names of both containers, and the linked container's environment.
        ["NAME"] => value.starts_with('/'),
        ["ENV", _, ..] => true,
        // The broker URL of some task queues.
        ["URL"] => value.contains("://"),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kubernetes_and_docker_service_variables_are_recognized() {
        for (name, value) in [
            ("SERVICE_HOST", "10.0.0.1"),
            ("SERVICE_PORT", "9092"),
            ("SERVICE_PORT_KAFKA", "9092"),
            ("PORT", "tcp://10.0.0.1:9092"),
            ("PORT_9092_TCP", "tcp://10.0.0.1:9092"),
            ("PORT_9092_TCP_PROTO", "tcp"),
            ("PORT_9092_TCP_PORT", "9092"),
            ("PORT_9092_TCP_ADDR", "10.0.0.1"),
            ("ADMIN_SERVICE_HOST", "10.0.0.2"),
            ("ADMIN_PORT", "tcp://10.0.0.2:9644"),
            ("ADMIN_PORT_9644_UDP_ADDR", "10.0.0.2"),
            ("NAME", "/web/broker"),
            ("ENV_PATH", "/bin"),
            ("URL", "amqp://guest@queue:5672//"),
        ] {
            assert!(is_foreign_variable(name, value), "{name}");
        }
    }

    #[test]
    fn possibly_misspelled_settings_are_not_treated_as_service_variables() {
        for (name, value) in [
            ("PORT", "9093"),
            ("PORTS", "tcp://10.0.0.1:9092"),
            ("PORT_KAFKA_TCP", "1"),
            ("PORT_9092_HTTP", "1"),
            ("NAME", "b-1"),
            ("SERVICE", "x"),
            ("URL", "here:9092"),
            ("LISTENER", "0.0.0.0:9092"),
        ] {
            assert!(!is_foreign_variable(name, value), "{name}");
        }
    }
}
