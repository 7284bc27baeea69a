//! Tests of running brokers, one module per subject. They share one executable, which is linked once.

mod client;
mod harness;

mod admin;
mod brokerctl;
mod clocks;
mod cluster;
mod console;
mod controllers;
mod coordinators;
mod followers;
mod from_kafka;
mod groups;
mod heartbeats;
mod large_batches;
mod leader_epochs;
mod migrate;
mod monitoring;
mod moves;
mod neighbours;
mod old_versions;
mod operations;
mod process;
mod protocol_docs;
mod records;
mod replication;
mod security;
mod tls;
mod topics;
mod transactions;
mod upgrade;
mod znodes;
