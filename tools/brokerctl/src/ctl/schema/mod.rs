//! `brokerctl schema`, and records with schemas.
//!
//! | file | owns |
//! |---|---|
//! | `api` | requests to a registry: this cluster's over the Kafka port, or another one over HTTP |
//! | `codec` | encoding and decoding for `produce` and `consume` |
//! | `sources`, `transfer` | reading a whole registry; import and export |
//! | `migration` | the schema step of `migrate` |
//! | `command` | the subcommands |

mod api;
mod codec;
mod command;
mod migration;
mod sources;
mod transfer;

pub(crate) use codec::{Decoder, Encoder, EncoderArgs};
pub(crate) use command::{SchemaCommand, run};
pub(crate) use migration::{Stage, migrate};
