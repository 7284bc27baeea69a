//! The shard's store from outside: what was acknowledged is there, whatever happens to the machine.

mod basics;
mod bypass;
mod cold;
mod commit_numbers;
mod compaction;
mod compaction_crash;
mod compaction_readers;
mod compaction_transactions;
mod crash;
mod cut_readers;
mod damage;
#[allow(clippy::disallowed_methods, reason = "one of them measures")]
mod direct;
mod direct_disk;
mod failing;
mod gentle;
mod harness;
mod index_files;
mod keyed;
mod large;
mod linked_backup;
mod moved;
mod moves;
mod producer_limit;
mod recreated;
mod recycled;
mod repair;
mod replica;
mod reservations;
mod retained;
mod shards;
mod slowing;
mod strays;
mod time_rules;
mod transactions;
mod trim;
