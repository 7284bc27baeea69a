//! Properties of the assignor.

use proptest::prelude::*;

use super::*;
use crate::streams::assignor::{AssignableMember, assign};

fn run(processes: &[String], previous: &[Tasks], count: usize, standbys: usize) -> Vec<Tasks> {
    let previous = previous.iter().cloned().chain(std::iter::repeat(Tasks::default()));
    let members = processes.iter().zip(previous).map(|(process_id, previous)| AssignableMember {
        process_id,
        previous: Rc::new(previous),
        offsets: &[],
    });
    let tasks = (0..count as i32).map(|partition| (TaskId { subtopology: "0".into(), partition }, standbys));
    assign(&members.collect::<Vec<_>>(), tasks.collect())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn assignments_are_complete_balanced_and_sticky(
        processes in prop::collection::vec("[a-d]", 2..9),
        count in 0..30usize,
        standbys in 0..3usize,
    ) {
        check_join(&processes, count, standbys);
    }
}

/// Checks the assignment after the last member of `processes` joins.
fn check_join(processes: &[String], count: usize, standbys: usize) {
    let members = processes.len();
    let before = run(&processes[..members - 1], &[], count, standbys);
    let after = run(processes, &before, count, standbys);
    assert!(
        after.iter().all(|tasks| (count / members..=count.div_ceil(members)).contains(&tasks.active.len()))
    );
    assert_eq!(after.iter().flat_map(|tasks| &tasks.active).collect::<BTreeSet<_>>().len(), count);
    let placed: Vec<_> = after
        .iter()
        .zip(processes)
        .flat_map(|(tasks, process)| tasks.iter().map(move |task| (process, task)))
        .collect();
    let copies = count * BTreeSet::from_iter(processes).len().min(1 + standbys);
    assert_eq!((placed.len(), BTreeSet::from_iter(&placed).len()), (copies, copies));
    let moved: usize = before
        .iter()
        .zip(&after)
        .map(|(before, after)| before.active.difference(&after.active).count())
        .sum();
    assert_eq!(moved, count / members);
}

#[test]
fn a_standby_takes_over_from_a_member_that_leaves() {
    let standby = Tasks { standby: tasks_of("0", &[0]).collect(), ..Tasks::default() };
    let after = run(&["a".into(), "b".into()], &[Tasks::default(), standby.clone()], 1, 1);
    assert_eq!((&after[0], &after[1].active), (&standby, &standby.standby));
}

#[test]
fn instances_that_join_one_by_one_get_their_share_of_standbys() {
    for (count, threads) in [(12, 1), (12, 2), (4, 2)] {
        let (mut processes, mut tasks) = (Vec::new(), Vec::new());
        for process in ["a", "b", "c"] {
            processes.extend(vec![process.to_owned(); threads]);
            tasks = run(&processes, &tasks, count, 1);
        }
        let loads: BTreeSet<_> = tasks.iter().map(|tasks| tasks.iter().count()).collect();
        assert!(
            loads.last().unwrap() - loads.first().unwrap() <= 1,
            "{count} tasks, {threads} threads: {loads:?}"
        );
        assert_eq!(run(&processes, &tasks, count, 1), tasks);
    }
}
