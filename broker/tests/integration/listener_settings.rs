//! No setting silently weakens a listener's security.
