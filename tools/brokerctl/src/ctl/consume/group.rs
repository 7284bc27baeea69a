//! Reading as a member of a group: partitions come and go, what has been printed is committed.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant};

use protocol::client::text::printable;
use protocol::error::ErrorCode;

use super::ConsumeArgs;
use super::reader::Reader;
use crate::client::{Client, Heartbeat, Member, TopicPartition};
use crate::ctl::CtlError;

/// As `auto.commit.interval.ms` of Kafka's consumer.
const COMMIT_INTERVAL: Duration = Duration::from_secs(5);
/// How long giving up partitions may take: one round and a commit.
const REBALANCE_TIMEOUT: Duration = Duration::from_secs(60);
/// How often a member without partitions looks whether it should stop.
const IDLE_PAUSE: Duration = Duration::from_millis(100);
/// How long a member that reads only what is there waits for partitions that others hold.
const PATIENCE: Duration = Duration::from_secs(15);

/// Joins `group`, reads what it is given until the end or until `stop`, commits, and leaves.
pub fn read(
    args: &ConsumeArgs,
    group: &str,
    reader: Reader<'_>,
    client: &mut Client,
    stop: &AtomicBool,
    out: &mut dyn Write,
) -> Result<(), CtlError> {
    let topics = reader.consumer.topics().keys().cloned().collect();
    let mut session = Session {
        args,
        group,
        member: Member::new(group, topics, REBALANCE_TIMEOUT),
        reader,
        committed: BTreeMap::new(),
        next_commit: Instant::now() + COMMIT_INTERVAL,
        empty_since: Some(Instant::now()),
    };
    let outcome = session.run(client, stop, out);
    // What has been printed counts also when reading ended with an error.
    let commit = match out.flush() {
        Ok(()) => session.commit(client),
        Err(_) => Ok(()),
    };
    let left = client.leave(&mut session.member);
    outcome.and(commit).and(left.map_err(CtlError::from))
}

struct Session<'a> {
    args: &'a ConsumeArgs,
    group: &'a str,
    member: Member,
    reader: Reader<'a>,
    /// What the group knows to be read.
    committed: BTreeMap<TopicPartition, i64>,
    next_commit: Instant,
    /// Since when the member has had no partition.
    empty_since: Option<Instant>,
}

impl Session<'_> {
    fn run(&mut self, client: &mut Client, stop: &AtomicBool, out: &mut dyn Write) -> Result<(), CtlError> {
        while !stop.load(Ordering::Relaxed) {
            if client.is_heartbeat_due(&self.member) {
                match client.heartbeat(&mut self.member)? {
                    Heartbeat::Unchanged => {}
                    Heartbeat::Assigned(partitions) => self.take(client, partitions)?,
                    Heartbeat::Lost => {
                        let group = printable(self.group);
                        notice!("brokerctl: this consumer was removed from group '{group}'; rejoining");
                        self.forget();
                    }
                }
            }
            if self.is_finished() {
                return Ok(());
            }
            if self.reader.consumer.assignment().is_empty() {
                sleep(IDLE_PAUSE);
                continue;
            }
            let recreated = self.reader.poll(client, out)?;
            self.forget_committed(&recreated);
            if Instant::now() >= self.next_commit {
                self.commit(client)?;
            }
        }
        Ok(())
    }

    /// Whoever does not follow stops at the end of what it was given, or when others keep everything.
    fn is_finished(&self) -> bool {
        match self.empty_since {
            Some(since) => !self.args.follow && since.elapsed() >= PATIENCE,
            None => self.reader.consumer.is_finished(),
        }
    }

    /// Gives up what is not in `partitions`, begins what is new.
    fn take(&mut self, client: &mut Client, partitions: BTreeSet<TopicPartition>) -> Result<(), CtlError> {
        if !self.reader.consumer.assignment().is_subset(&partitions) {
            self.commit(client)?;
            self.reader.consumer.retain(&partitions);
            self.committed.retain(|partition, _| partitions.contains(partition));
        }
        let had = self.reader.consumer.assignment();
        let mut new = partitions.difference(&had).peekable();
        if new.peek().is_some() {
            // A member without partitions does not poll, so its metadata may be of former topics.
            let recreated = self.reader.refresh(client)?;
            self.forget_committed(&recreated);
            let committed = client.committed(self.group)?;
            for partition in new {
                let known = committed.get(partition).map(|committed| committed.offset);
                // A start that nobody has committed yet is committed too, so that the group's lag is known.
                self.committed.extend(known.map(|offset| (partition.clone(), offset)));
                self.reader.consumer.assign(partition.clone(), known);
            }
        }
        self.empty_since = match (partitions.is_empty(), self.empty_since) {
            (true, since) => since.or_else(|| Some(Instant::now())),
            (false, _) => None,
        };
        self.member.set_owned(partitions);
        Ok(())
    }

    /// Deleting a topic deletes its committed offsets.
    fn forget_committed(&mut self, recreated: &[String]) {
        self.committed.retain(|partition, _| !recreated.contains(&partition.topic));
    }

    fn forget(&mut self) {
        self.reader.consumer.retain(&BTreeSet::new());
        self.committed.clear();
        self.empty_since = Some(Instant::now());
    }

    /// Commits what has been printed since the last time.
    fn commit(&mut self, client: &mut Client) -> Result<(), CtlError> {
        self.next_commit = Instant::now() + COMMIT_INTERVAL;
        let moved: BTreeMap<TopicPartition, i64> = self
            .reader
            .consumer
            .positions()
            .filter(|(partition, offset)| self.committed.get(partition) != Some(offset))
            .map(|(partition, offset)| (partition.clone(), offset))
            .collect();
        if moved.is_empty() || self.args.no_commit {
            return Ok(());
        }
        match client.commit(self.group, Some(self.member.identity()), &moved) {
            // The member's epoch has moved on: a heartbeat tells the new one.
            Err(error) if error.code() == Some(ErrorCode::STALE_MEMBER_EPOCH) => {
                let heartbeat = client.heartbeat(&mut self.member)?;
                if heartbeat == Heartbeat::Lost {
                    self.forget();
                    return Ok(());
                }
                client.commit(self.group, Some(self.member.identity()), &moved)?;
                self.committed.extend(moved);
                match heartbeat {
                    Heartbeat::Assigned(partitions) => self.take(client, partitions),
                    Heartbeat::Unchanged | Heartbeat::Lost => Ok(()),
                }
            }
            outcome => {
                outcome?;
                self.committed.extend(moved);
                Ok(())
            }
        }
    }
}
