//! What the operator can say of the tree and its sessions.

use storage::planted::Planted;

/// Settings of the tree.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ZnodeSettings {
    /// Sessions last between 2 and 20 of these, ms.
    pub tick_ms: i32,
    /// What the tree may take in memory, about, and its watches as much again. Bytes.
    pub memory_bytes: usize,
    /// The user and digest of who may do everything.
    pub super_digest: Option<String>,
    /// The authenticated identities that may do everything, as `SCHEME:ID`.
    pub super_users: Vec<String>,
    /// Whether quotas refuse anything.
    pub enforces_quotas: bool,
    /// Whether the broker's own topics are shown.
    pub shows_kafka: bool,
    /// The path under which they are; empty for the root.
    pub kafka_chroot: String,
    /// Whether only the super user reads and changes them.
    pub protects_kafka: bool,
    /// What clients may write each time that disk space is low. Bytes.
    pub reserve_bytes: usize,
    /// The rule that is left out, for tests of the tests.
    pub planted: Planted,
}

impl Default for ZnodeSettings {
    fn default() -> Self {
        ZnodeSettings {
            tick_ms: 2_000,
            memory_bytes: 1 << 30,
            super_digest: None,
            super_users: Vec::new(),
            enforces_quotas: false,
            shows_kafka: true,
            kafka_chroot: String::new(),
            protects_kafka: false,
            reserve_bytes: 64 << 20,
            planted: Planted::default(),
        }
    }
}

impl ZnodeSettings {
    /// The timeout that a session gets.
    pub fn granted_timeout_ms(&self, asked_ms: i32) -> i32 {
        asked_ms.clamp(self.tick_ms.saturating_mul(2), self.tick_ms.saturating_mul(20))
    }
}
