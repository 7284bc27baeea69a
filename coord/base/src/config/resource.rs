//! The resource types that have configs, with Kafka's ids and names.

/// The type of a config resource (Kafka's `ConfigResource.Type`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ConfigResourceType {
    /// A topic, by its name.
    Topic,
    /// A broker, by its id; the empty name stands for the defaults of all brokers.
    Broker,
    /// The levels of a broker's loggers, by its id.
    BrokerLogger,
    /// Subscriptions to the metrics of clients (KIP-714), by name.
    ClientMetrics,
    /// A group, by its id.
    Group,
}

impl ConfigResourceType {
    /// All types, in order of their ids.
    pub const ALL: [ConfigResourceType; 5] = [
        ConfigResourceType::Topic,
        ConfigResourceType::Broker,
        ConfigResourceType::BrokerLogger,
        ConfigResourceType::ClientMetrics,
        ConfigResourceType::Group,
    ];

    pub fn from_wire(number: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.wire() == number)
    }

    /// The type's id in requests.
    pub fn wire(self) -> i8 {
        match self {
            ConfigResourceType::Topic => 2,
            ConfigResourceType::Broker => 4,
            ConfigResourceType::BrokerLogger => 8,
            ConfigResourceType::ClientMetrics => 16,
            ConfigResourceType::Group => 32,
        }
    }

    /// The type's name in error messages.
    pub fn name(self) -> &'static str {
        match self {
            ConfigResourceType::Topic => "TOPIC",
            ConfigResourceType::Broker => "BROKER",
            ConfigResourceType::BrokerLogger => "BROKER_LOGGER",
            ConfigResourceType::ClientMetrics => "CLIENT_METRICS",
            ConfigResourceType::Group => "GROUP",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resource_types_round_trip_and_unknown_ids_are_rejected() {
        for kind in ConfigResourceType::ALL {
            assert_eq!(ConfigResourceType::from_wire(kind.wire()), Some(kind));
        }
        for number in [0, 1, 3, 64, -1] {
            assert_eq!(ConfigResourceType::from_wire(number), None);
        }
    }
}
