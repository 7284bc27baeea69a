//! The console's setting.

crate::values::word_value! {
    /// What the console is for.
    Console {
        /// Looking and changing.
        Full = "full",
        /// Looking.
        ReadOnly = "read-only",
        /// Nothing: there is none.
        Off = "off",
    }
}
