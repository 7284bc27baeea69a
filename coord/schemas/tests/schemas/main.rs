//! The schema formats and the registry.

mod formats;
mod registry;
