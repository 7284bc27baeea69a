//! Tests of the codecs with valid and invalid input. The fuzz targets share `../support`.

#[path = "../support/counting_allocator.rs"]
mod counting_allocator;
#[path = "../support/exercise_batch.rs"]
mod exercise_batch;
#[path = "../support/exercise_message_set.rs"]
mod exercise_message_set;
#[path = "../support/exercise_sasl.rs"]
mod exercise_sasl;
#[path = "../support/exercise_zookeeper.rs"]
mod exercise_zookeeper;
#[path = "../support/gen_values.rs"]
mod gen_values;

mod message_set;
mod messages;
mod record_batch_hostile;
mod record_batch_validation;
mod sasl_hostile;
mod zookeeper;
