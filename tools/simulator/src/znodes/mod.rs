//! What must hold of the tree of znodes: [`history`] knows every committed state, [`model`] says what each of them answers.

mod history;
mod model;

pub use history::{Answer, ZnodeHistory, stamp};
