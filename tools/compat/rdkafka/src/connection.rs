//! Connection settings: the bootstrap servers, and authentication settings from the file that `KCAT_CONFIG`
//! names.

use rdkafka::ClientConfig;

/// The base configuration of every client.
pub fn config(bootstrap: &str) -> ClientConfig {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", bootstrap);
    if let Ok(file) = std::env::var("KCAT_CONFIG") {
        let text = std::fs::read_to_string(file).expect("KCAT_CONFIG is a file");
        for (name, value) in text.lines().filter_map(|line| line.split_once('=')) {
            config.set(name, value);
        }
    }
    config
}
