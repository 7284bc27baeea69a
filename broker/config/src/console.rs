//! The type of the `console` setting.

crate::values::word_value! {
    /// The access mode of the console.
    Console {
        /// Allows viewing and changing the cluster.
        Full = "full",
        /// Allows only viewing.
        ReadOnly = "read-only",
        /// The console is disabled.
        Off = "off",
    }
}
