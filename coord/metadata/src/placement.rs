//! The assignment of new partitions to brokers.
//!
//! The goals are those of Kafka's `StripedReplicaPlacer`: spread leaders evenly, spread each partition's
//! replicas over as many racks as possible, and use fenced brokers only if there are too few others, and
//! never as leaders.

use coord_base::error::CoordError;
use coord_base::types::BrokerId;

use crate::image::{BrokerRegistration, MetadataImage};

/// A list of replicas for each new partition, the preferred leader first. Cordoned brokers get none.
pub fn place(
    image: &MetadataImage,
    partitions: usize,
    replication_factor: i16,
    random: &mut dyn FnMut() -> u64,
) -> Result<Vec<Box<[BrokerId]>>, CoordError> {
    place_among(image, |id| !image.is_cordoned(id), partitions, replication_factor, random)
}

/// Like [`place`], but falls back to cordoned brokers: groups and transactions must work on a cordoned
/// cluster too.
pub fn place_internal(
    image: &MetadataImage,
    partitions: usize,
    replication_factor: i16,
    random: &mut dyn FnMut() -> u64,
) -> Result<Vec<Box<[BrokerId]>>, CoordError> {
    place(image, partitions, replication_factor, random)
        .or_else(|_| place_among(image, |_| true, partitions, replication_factor, random))
}

fn place_among(
    image: &MetadataImage,
    is_usable: impl Fn(BrokerId) -> bool,
    partitions: usize,
    replication_factor: i16,
    random: &mut dyn FnMut() -> u64,
) -> Result<Vec<Box<[BrokerId]>>, CoordError> {
    let error = |reason: String| {
        let text = format!("Unable to replicate the partition {replication_factor} time(s): {reason}");
        CoordError::InvalidReplicationFactor(text)
    };
    let factor = usize::try_from(replication_factor).unwrap_or(0);
    if factor == 0 {
        return Err(error(format!(
            "Invalid replication factor {replication_factor}: the replication factor must be positive."
        )));
    }
    let usable: Vec<_> = image.brokers().filter(|broker| is_usable(broker.id)).collect();
    let (or_cordoned, not_cordoned) = match usable.len() < image.brokers().len() {
        true => (" or cordoned", " and not cordoned"),
        false => ("", ""),
    };
    let active = striped(&usable, false, random);
    let fenced = striped(&usable, true, random);
    let registered = active.len() + fenced.len();
    if active.is_empty() {
        return Err(error(format!("All brokers are currently fenced{or_cordoned}.")));
    }
    if factor > registered {
        return Err(error(format!(
            "The target replication factor of {factor} cannot be reached because only {registered} broker(s) \
             are registered{not_cordoned}."
        )));
    }
    Ok((0..partitions).map(|partition| replicas(&active, &fenced, partition, factor)).collect())
}

/// Orders the fenced or the unfenced brokers so that neighbors are in different racks where possible. The
/// starting rack and broker are random, so that small topics do not all land on the first broker.
fn striped<'a>(
    usable: &[&'a BrokerRegistration],
    fenced: bool,
    random: &mut dyn FnMut() -> u64,
) -> Vec<&'a BrokerRegistration> {
    let mut racks: Vec<(Option<&str>, Vec<&BrokerRegistration>)> = Vec::new();
    for broker in usable.iter().copied().filter(|broker| broker.fenced == fenced) {
        let rack = broker.rack.as_deref();
        match racks.iter_mut().find(|(name, _)| *name == rack) {
            Some((_, brokers)) => brokers.push(broker),
            None => racks.push((rack, vec![broker])),
        }
    }
    rotate(&mut racks, random);
    racks.iter_mut().for_each(|(_, brokers)| rotate(brokers, random));
    let longest = racks.iter().map(|(_, brokers)| brokers.len()).max().unwrap_or(0);
    (0..longest)
        .flat_map(|row| racks.iter().filter_map(move |(_, brokers)| brokers.get(row).copied()))
        .collect()
}

fn rotate<T>(list: &mut [T], random: &mut dyn FnMut() -> u64) {
    if list.len() > 1 {
        list.rotate_left((random() % list.len() as u64) as usize);
    }
}

fn replicas(
    active: &[&BrokerRegistration],
    fenced: &[&BrokerRegistration],
    partition: usize,
    factor: usize,
) -> Box<[BrokerId]> {
    let count = active.len();
    let leader = partition % count;
    let mut chosen: Vec<&BrokerRegistration> = vec![active[leader]];
    // The search for followers starts one broker later after each pass over the leaders, so that one leader's
    // partitions get different followers.
    let shift = (partition / count) % count.saturating_sub(1).max(1);
    let followers =
        (0..count - 1).map(|step| active[(leader + 1 + (shift + step) % (count - 1).max(1)) % count]);
    let candidates: Vec<&BrokerRegistration> = followers.chain(fenced.iter().copied()).collect();
    while chosen.len() < factor {
        let is_unused = |broker: &&&BrokerRegistration| chosen.iter().all(|c| c.id != broker.id);
        let is_in_new_rack =
            |broker: &&&BrokerRegistration| !broker.fenced && chosen.iter().all(|c| c.rack != broker.rack);
        let next = candidates
            .iter()
            .find(|broker| is_unused(broker) && is_in_new_rack(broker))
            .or_else(|| candidates.iter().find(is_unused))
            .expect("the replication factor is at most the number of registered brokers");
        chosen.push(next);
    }
    chosen.iter().map(|broker| broker.id).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use uuid::Uuid;

    use super::*;
    use crate::MetadataRecord;

    fn cluster(brokers: &[(i32, Option<&str>, bool)]) -> MetadataImage {
        let mut image = MetadataImage::new();
        for (id, rack, fenced) in brokers {
            let registration = BrokerRegistration {
                id: BrokerId(*id),
                incarnation_id: Uuid::from_u128(1),
                broker_epoch: image.next_offset(),
                fenced: *fenced,
                rack: rack.map(str::to_owned),
                endpoints: Vec::new(),
                shards: 1,
                log_dirs: Default::default(),
            };
            image.replay(&MetadataRecord::RegisterBroker(registration)).unwrap();
        }
        image
    }

    fn seeded_random() -> impl FnMut() -> u64 {
        let mut state = 7u64;
        move || {
            state = state.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
            state >> 33
        }
    }

    #[test]
    fn leaders_are_spread_evenly_and_replicas_are_distinct() {
        let image = cluster(&[(0, None, false), (1, None, false), (2, None, false), (3, None, false)]);
        let assignments = place(&image, 400, 3, &mut seeded_random()).unwrap();
        let mut leaders = BTreeMap::new();
        for replicas in &assignments {
            *leaders.entry(replicas[0]).or_insert(0) += 1;
            let mut sorted = replicas.to_vec();
            sorted.sort();
            sorted.dedup();
            assert_eq!(sorted.len(), 3);
        }
        assert_eq!(leaders.into_values().collect::<Vec<_>>(), [100; 4]);
    }

    #[test]
    fn replicas_span_racks() {
        let racks =
            [(0, Some("a"), false), (1, Some("a"), false), (2, Some("b"), false), (3, Some("b"), false)];
        let image = cluster(&racks);
        for replicas in place(&image, 50, 2, &mut seeded_random()).unwrap() {
            let rack = |id: BrokerId| image.broker(id).unwrap().rack.clone();
            assert_ne!(rack(replicas[0]), rack(replicas[1]));
        }
    }

    #[test]
    fn replica_counts_are_even_with_and_without_racks() {
        let on_racks = |racks: [&'static str; 6]| {
            let brokers: Vec<_> = (0..6).map(|id| (id, Some(racks[id as usize]), false)).collect();
            cluster(&brokers)
        };
        let without_racks = cluster(&[0, 1, 2, 3, 4, 5].map(|id| (id, None, false)));
        for (image, factor) in [
            (on_racks(["a", "a", "a", "b", "b", "b"]), 2),
            (on_racks(["a", "a", "b", "b", "c", "c"]), 3),
            (without_racks, 3),
        ] {
            let mut replica_counts = BTreeMap::new();
            for replicas in place(&image, 600, factor, &mut seeded_random()).unwrap() {
                replicas.iter().for_each(|broker| *replica_counts.entry(*broker).or_insert(0) += 1);
            }
            assert_eq!(replica_counts.into_values().collect::<Vec<_>>(), [100 * i32::from(factor); 6]);
        }
    }

    #[test]
    fn fenced_brokers_come_last_and_never_lead() {
        let image = cluster(&[(0, None, true), (1, None, false), (2, None, false)]);
        for replicas in place(&image, 20, 2, &mut seeded_random()).unwrap() {
            assert!(!replicas.contains(&BrokerId(0)));
        }
        for replicas in place(&image, 20, 3, &mut seeded_random()).unwrap() {
            assert_eq!(replicas[2], BrokerId(0));
        }
    }

    #[test]
    fn impossible_replication_factors_are_rejected_with_kafkas_messages() {
        let image = cluster(&[(0, None, false)]);
        assert_eq!(
            place(&image, 1, 3, &mut seeded_random()).unwrap_err().to_string(),
            "Unable to replicate the partition 3 time(s): The target replication factor of 3 cannot be reached because \
             only 1 broker(s) are registered."
        );
        let image = cluster(&[(0, None, true)]);
        assert_eq!(
            place(&image, 1, 1, &mut seeded_random()).unwrap_err().to_string(),
            "Unable to replicate the partition 1 time(s): All brokers are currently fenced."
        );
    }
}
