//! Tests of recovery from corrupt journal files.

use super::harness::{self, *};
use crate::{
    disk::{BLOCK, sim::SimDisk},
    journal::{CommitSeq, Damage, Durability, Journal, JournalConfig, Scan},
};
use futures::executor::LocalPool;
use std::{
    cell::RefCell,
    path::{Path, PathBuf},
    rc::Rc,
};

/// Each file holds exactly seven commits of [`journal_with_commits`].
fn config() -> JournalConfig {
    JournalConfig { file_bytes: 60 << 10, initial_files: 3, ..harness::config() }
}

/// Writes `commits` commits with two entries each: one for partition 0, and one for partition 1, 2 or 3 in
/// rotation.
fn journal_with_commits(commits: u64) -> (SimDisk, SharedModel) {
    let model: SharedModel = Rc::new(RefCell::new(Default::default()));
    let disk = SimDisk::new(11);
    let shared = model.clone();
    with_journal(&disk, config(), &model, move |journal, _| async move {
        for i in 0..commits {
            for partition in [partition(0), partition(1 + i % 3)] {
                let header = batch_header(partition, i as i64);
                let appended = append(&journal, &shared, header, Durability::Sync, &[i as u8; 3000])
                    .expect("journal has space");
                assert_eq!(appended.commit, CommitSeq(i + 1));
            }
            journal.durable(CommitSeq(i + 1)).await.expect("a healthy disk");
        }
    })
    .expect("invariants hold");
    (disk, model)
}

fn scan(disk: &SimDisk) -> (Vec<ModelEntry>, Vec<Damage>, CommitSeq) {
    LocalPool::new().run_until(async {
        let mut scan = Scan::open(disk.clone(), dir()).await.expect("opens");
        let entries = read_all(&mut scan).await.expect("reads");
        (entries, scan.damage().to_vec(), scan.last())
    })
}

/// The file and position of a commit of [`journal_with_commits`]. Each takes two blocks, and a file holds
/// seven.
fn commit_position(commit: u64) -> (PathBuf, u64) {
    let per_file = 7;
    let path = dir().join(format!("{:020}.journal", 1 + (commit - 1) / per_file));
    (path, (BLOCK as u64) * (1 + 2 * ((commit - 1) % per_file)))
}

#[test]
fn a_damaged_payload_affects_only_its_partition() {
    let (disk, model) = journal_with_commits(10);
    let (path, position) = commit_position(4);
    // Corrupt the payload of the second entry, which belongs to partition 1.
    disk.corrupt(&path, position + 96 + 56 + 3000 + 56 + 100, 0x40);
    let (entries, damage, last) = scan(&disk);
    let expected = Damage {
        commits: CommitSeq(4)..=CommitSeq(4),
        path,
        position,
        partitions: vec![partition(1)],
        lists_all_partitions: true,
    };
    assert_eq!(damage, [expected]);
    assert_eq!(last, CommitSeq(10));
    let survives =
        |entry: &&ModelEntry| entry.header.partition != partition(1) || entry.commit < CommitSeq(4);
    assert_eq!(entries, model.borrow().appended.iter().filter(survives).cloned().collect::<Vec<_>>());
}

#[test]
fn a_damaged_commit_header_is_reported_with_an_incomplete_partition_list() {
    let (disk, _) = journal_with_commits(10);
    let (path, position) = commit_position(3);
    disk.corrupt(&path, position + 90, 0x01);
    let (_, damage, last) = scan(&disk);
    assert_eq!(damage.len(), 1);
    assert_eq!(
        (damage[0].commits.clone(), damage[0].lists_all_partitions),
        (CommitSeq(3)..=CommitSeq(3), false)
    );
    assert_eq!((&damage[0].path, damage[0].position), (&path, position));
    assert_eq!(last, CommitSeq(10));
}

#[test]
fn damage_at_the_end_of_a_file_is_detected_from_the_next_file() {
    let (disk, _) = journal_with_commits(9);
    let (path, position) = commit_position(7);
    disk.corrupt(&path, position, 0x01);
    let (_, damage, _) = scan(&disk);
    assert_eq!(damage.len(), 1);
    assert_eq!((damage[0].commits.clone(), &damage[0].path), (CommitSeq(7)..=CommitSeq(7), &path));
}

#[test]
fn commits_are_recovered_from_a_file_with_a_damaged_header() {
    let (disk, model) = journal_with_commits(10);
    disk.corrupt(&commit_position(1).0, 20, 0xff);
    verify(&disk, &model).expect("nothing is lost");
}

#[test]
fn a_flipped_bit_anywhere_is_reported_or_costs_at_most_the_last_commit() {
    let (disk, model) = journal_with_commits(10);
    let appended = model.borrow().appended.clone();
    let mut reported = 0;
    for file in journal_files(&disk) {
        for position in (0..60 * 1024).step_by(149) {
            disk.corrupt(&file, position, 0x08);
            let (entries, damage, last) = scan(&disk);
            if damage.is_empty() {
                assert!(last >= CommitSeq(9), "{} {position}: ends at {last}", file.display());
                let expected: Vec<_> =
                    appended.iter().filter(|candidate| candidate.commit <= last).cloned().collect();
                assert_eq!(entries, expected, "{} {position}", file.display());
            } else {
                reported += 1;
                assert!(
                    entries.iter().all(|entry| appended.contains(entry)),
                    "{} {position}",
                    file.display()
                );
            }
            disk.corrupt(&file, position, 0x08);
        }
    }
    assert!(reported > 300, "{reported}");
}

#[test]
fn a_missing_file_is_damage() {
    let (disk, _) = journal_with_commits(17);
    LocalPool::new().run_until(crate::disk::Disk::remove(&disk, &commit_position(8).0)).expect("removed");
    let (_, damage, last) = scan(&disk);
    assert_eq!(damage.len(), 1);
    assert_eq!(damage[0].commits, CommitSeq(8)..=CommitSeq(14));
    assert!(!damage[0].lists_all_partitions);
    assert_eq!(last, CommitSeq(17));
}

#[test]
fn a_damaged_file_is_quarantined_on_release_and_the_journal_continues() {
    let (disk, _) = journal_with_commits(10);
    let (path, position) = commit_position(4);
    disk.corrupt(&path, position + 200, 0x40);
    let damaged = disk.content(&path).expect("the file");
    LocalPool::new().run_until(async {
        let (journal, mut scan) = Journal::open(disk.clone(), dir(), config()).await.expect("opens");
        read_all(&mut scan).await.expect("reads");
        assert_eq!(scan.damage().len(), 1);
        journal.release(scan.last());
        let work = async {
            let header = batch_header(partition(0), 77);
            let appended =
                journal.add_entry(&header, Durability::Sync, &[b"after"], |_| {}).expect("journal has space");
            journal.durable(appended.commit).await.expect("a healthy disk");
            journal.shutdown().await.expect("a healthy disk");
        };
        let (result, ()) = futures::join!(journal.run(), work);
        result.expect("a healthy disk");
    });
    let quarantine_path = path.with_extension("journal.damaged");
    assert_eq!(disk.content(&quarantine_path).expect("quarantined, not deleted"), damaged);
    let (entries, damage, last) = scan(&disk);
    assert_eq!((entries.len(), damage.len(), last), (1, 0, CommitSeq(11)));
}

#[test]
fn a_file_with_only_damaged_commits_is_read_again_after_an_interrupted_recovery() {
    let (disk, _) = journal_with_commits(10);
    for (path, position) in (1..=7).map(commit_position) {
        // The first entry stays intact.
        disk.corrupt(&path, position + 96 + 56 + 3000 + 56 + 100, 0x40);
    }
    let (entries, damage, _) = scan(&disk);
    assert_eq!(entries[0].commit, CommitSeq(1));
    drop(LocalPool::new().run_until(Journal::open(disk.clone(), dir(), config())).expect("opens"));
    let (entries_after, damage_after, _) = scan(&disk);
    assert_eq!(damage_after, damage);
    assert_eq!(entries_after, entries);
}

#[test]
fn a_commit_of_another_journal_is_rejected() {
    let (disk, _) = journal_with_commits(3);
    let model: SharedModel = Rc::new(RefCell::new(Default::default()));
    let foreign_disk = SimDisk::new(5);
    let mut foreign_config = config();
    foreign_config.new_journal_id = uuid::Uuid::from_u128(0xbad);
    let shared = model.clone();
    with_journal(&foreign_disk, foreign_config, &model, move |journal, _| async move {
        let appended = append(&journal, &shared, batch_header(partition(0), 0), Durability::Sync, b"x")
            .expect("journal has space");
        journal.durable(appended.commit).await.expect("a healthy disk");
    })
    .expect("invariants hold");
    // Overwrite commit 2 with the other journal's commit.
    let (path, position) = commit_position(2);
    let foreign_content = foreign_disk.content(&commit_position(1).0).expect("a file");
    let own_content = disk.content(&path).expect("a file");
    for i in 0..BLOCK as u64 {
        let xor = foreign_content[BLOCK + i as usize] ^ own_content[(position + i) as usize];
        disk.corrupt(&path, position + i, xor);
    }
    let (entries, damage, _) = scan(&disk);
    assert_eq!(damage.len(), 1);
    assert!(entries.iter().all(|entry| entry.payload != b"x"));
}

/// Rewrites every header in a journal file with format version 1.
fn downgrade_to_version_1(disk: &SimDisk, path: &Path) {
    let content = disk.content(path).expect("a journal file");
    for (at, checksum_at) in (0..content.len()).step_by(4096).filter_map(|at| match &content[at..at + 8] {
        b"JRNLFILE" => Some((at, at + 76)),
        b"JRNLCMIT" => Some((at, at + 92)),
        _ => None,
    }) {
        let mut header = content[at..checksum_at].to_vec();
        header[8..10].copy_from_slice(&1u16.to_le_bytes());
        let checksum = crc32c::crc32c(&header).to_le_bytes();
        for (i, byte) in header.iter().chain(&checksum).enumerate() {
            disk.corrupt(path, (at + i) as u64, content[at + i] ^ byte);
        }
    }
}

#[test]
fn a_journal_of_the_first_format_version_is_read_and_continued() {
    let (disk, model) = journal_with_commits(10);
    journal_files(&disk).iter().for_each(|path| downgrade_to_version_1(&disk, path));
    let shared = model.clone();
    with_journal(&disk, config(), &model, |journal, _| async move {
        let header = batch_header(partition(0), 10);
        let appended =
            append(&journal, &shared, header, Durability::Sync, &[1; 3000]).expect("journal has space");
        journal.durable(appended.commit).await.expect("a healthy disk");
    })
    .expect("the old entries are recovered and appends continue");
}
