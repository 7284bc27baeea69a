//! Tests of the journal on the simulated disk.

mod crash;
mod damage;
mod harness;
mod operation;
