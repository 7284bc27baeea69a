//! Consuming as a member of a consumer group. Offsets are committed only for records that have been printed.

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

/// The default of `auto.commit.interval.ms` in Kafka's consumer.
const COMMIT_INTERVAL: Duration = Duration::from_secs(5);
/// The time allowed for revoking partitions, which takes one poll and a commit.
const REBALANCE_TIMEOUT: Duration = Duration::from_secs(60);
/// How often a member without partitions checks whether it should stop.
const IDLE_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Without `--follow`, how long a member waits for a non-empty assignment.
const ASSIGNMENT_TIMEOUT: Duration = Duration::from_secs(15);

/// Joins `group`, consumes the assigned partitions to their end or until `stop` is set, commits, and leaves.
pub(crate) fn read(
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
    // Commit the printed records even if consuming failed.
    let commit = match out.flush() {
        Ok(()) => session.commit(client),
        Err(_) => Ok(()),
    };
    let leave_result = client.leave(&mut session.member);
    outcome.and(commit).and(leave_result.map_err(CtlError::from))
}

struct Session<'a> {
    args: &'a ConsumeArgs,
    group: &'a str,
    member: Member,
    reader: Reader<'a>,
    /// The last committed offsets of the assigned partitions.
    committed: BTreeMap<TopicPartition, i64>,
    next_commit: Instant,
    /// When the assignment became empty; `None` while the member has partitions.
    empty_since: Option<Instant>,
}

impl Session<'_> {
    fn run(&mut self, client: &mut Client, stop: &AtomicBool, out: &mut dyn Write) -> Result<(), CtlError> {
        while !stop.load(Ordering::Relaxed) {
            if client.is_heartbeat_due(&self.member) {
                match client.heartbeat(&mut self.member)? {
                    Heartbeat::Unchanged => {}
                    Heartbeat::Assigned(partitions) => self.apply_assignment(client, partitions)?,
                    Heartbeat::Lost => {
                        let group = printable(self.group);
                        notice!("brokerctl: this consumer was removed from group '{group}'; rejoining");
                        self.on_partitions_lost();
                    }
                }
            }
            if self.is_finished() || self.reader.is_idle(self.args.idle_timeout_ms) {
                return Ok(());
            }
            if self.reader.consumer.assignment().is_empty() {
                sleep(IDLE_POLL_INTERVAL);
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

    /// Without `--follow`, the member stops at the end of its partitions, or if it is assigned none in time.
    fn is_finished(&self) -> bool {
        match self.empty_since {
            Some(since) => !self.args.follow && since.elapsed() >= ASSIGNMENT_TIMEOUT,
            None => self.reader.consumer.is_finished(),
        }
    }

    /// Commits and revokes the partitions that are no longer assigned, and starts consuming the new ones.
    fn apply_assignment(
        &mut self,
        client: &mut Client,
        partitions: BTreeSet<TopicPartition>,
    ) -> Result<(), CtlError> {
        if !self.reader.consumer.assignment().is_subset(&partitions) {
            self.commit(client)?;
            self.reader.consumer.retain(&partitions);
            self.committed.retain(|partition, _| partitions.contains(partition));
        }
        let owned = self.reader.consumer.assignment();
        let mut new = partitions.difference(&owned).peekable();
        if new.peek().is_some() {
            // A member without partitions does not poll, so its topics may have been recreated since the last
            // metadata refresh.
            let recreated = self.reader.refresh(client)?;
            self.forget_committed(&recreated);
            let committed = client.committed(self.group)?;
            for partition in new {
                let committed_offset = committed.get(partition).map(|committed| committed.offset);
                // Without a committed offset, the next commit includes the start position, so that the
                // group's lag is known.
                self.committed.extend(committed_offset.map(|offset| (partition.clone(), offset)));
                self.reader.consumer.assign(partition.clone(), committed_offset);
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

    fn on_partitions_lost(&mut self) {
        self.reader.consumer.retain(&BTreeSet::new());
        self.committed.clear();
        self.empty_since = Some(Instant::now());
    }

    /// Commits the positions that have changed since the last commit.
    fn commit(&mut self, client: &mut Client) -> Result<(), CtlError> {
        self.next_commit = Instant::now() + COMMIT_INTERVAL;
        let changed: BTreeMap<TopicPartition, i64> = self
            .reader
            .consumer
            .positions()
            .filter(|(partition, offset)| self.committed.get(partition) != Some(offset))
            .map(|(partition, offset)| (partition.clone(), offset))
            .collect();
        if changed.is_empty() || self.args.no_commit {
            return Ok(());
        }
        match client.commit(self.group, Some(self.member.identity()), &changed) {
            // The member epoch is stale; a heartbeat returns the current one.
            Err(error) if error.code() == Some(ErrorCode::STALE_MEMBER_EPOCH) => {
                let heartbeat = client.heartbeat(&mut self.member)?;
                if heartbeat == Heartbeat::Lost {
                    self.on_partitions_lost();
                    return Ok(());
                }
                client.commit(self.group, Some(self.member.identity()), &changed)?;
                self.committed.extend(changed);
                match heartbeat {
                    Heartbeat::Assigned(partitions) => self.apply_assignment(client, partitions),
                    Heartbeat::Unchanged | Heartbeat::Lost => Ok(()),
                }
            }
            outcome => {
                outcome?;
                self.committed.extend(changed);
                Ok(())
            }
        }
    }
}
