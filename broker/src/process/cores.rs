//! Checks `--cores` against the cores that the process may use.

use broker_config::Cores;

/// Returns the cores to run on, or an error message that names the unusable ones.
pub(crate) fn select_cores(
    requested: &Cores,
    allowed: &[usize],
    machine_cores: usize,
) -> Result<Vec<usize>, String> {
    let Cores::List(requested) = requested else { return Ok(allowed.to_vec()) };
    let unusable: Vec<usize> = requested.iter().copied().filter(|core| !allowed.contains(core)).collect();
    if unusable.is_empty() {
        return Ok(requested.clone());
    }
    let absent: Vec<usize> = unusable.iter().copied().filter(|core| *core >= machine_cores).collect();
    let masked: Vec<usize> = unusable.iter().copied().filter(|core| *core < machine_cores).collect();
    let mut reasons = Vec::new();
    if !absent.is_empty() {
        reasons.push(format!("this machine has no {}", format_cores(&absent)));
    }
    if !masked.is_empty() {
        reasons.push(format!(
            "the process's affinity mask (taskset, cgroup, AllowedCPUs=) excludes {}",
            format_cores(&masked)
        ));
    }
    Err(format!(
        "--cores {} cannot be used: {}; available: --cores {}",
        Cores::List(requested.clone()),
        reasons.join(", and "),
        Cores::List(allowed.to_vec())
    ))
}

fn format_cores(cores: &[usize]) -> String {
    let noun = if cores.len() == 1 { "core" } else { "cores" };
    format!("{noun} {}", Cores::List(cores.to_vec()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cores_that_the_machine_lacks_are_named() {
        let error = select_cores(&Cores::List((0..8).collect()), &[0, 1], 2).expect_err("rejected");
        assert_eq!(
            error,
            "--cores 0-7 cannot be used: this machine has no cores 2-7; available: --cores 0-1"
        );
    }

    #[test]
    fn masked_cores_are_distinguished_from_absent_ones() {
        let error = select_cores(&Cores::List(vec![0, 1, 9]), &[0, 2, 3], 4).expect_err("rejected");
        assert_eq!(
            error,
            "--cores 0-1,9 cannot be used: this machine has no core 9, and the process's affinity mask \
             (taskset, cgroup, AllowedCPUs=) excludes core 1; available: --cores 0,2-3"
        );
    }

    #[test]
    fn all_takes_the_whole_affinity_mask() {
        assert_eq!(select_cores(&Cores::All, &[1, 3], 4), Ok(vec![1, 3]));
        assert!(!broker_runtime::cores::allowed().expect("readable").is_empty());
    }
}
