//! Limits the readers of a node, and the share that one user can have of them.

use std::cell::RefCell;
use std::rc::Rc;

use crate::http::Response;

const READERS_MAX: usize = 256;
const READERS_PER_USER_MAX: usize = 192;

/// The user of each reader; `None` where clients are not told apart.
#[derive(Default)]
pub struct ReaderSlots(Rc<RefCell<Vec<Option<String>>>>);

/// Frees its slot when it is dropped.
pub struct Slot {
    taken: Rc<RefCell<Vec<Option<String>>>>,
    user: Option<String>,
}

impl ReaderSlots {
    pub fn take(&self, user: Option<String>) -> Result<Slot, Response> {
        let mut taken = self.0.borrow_mut();
        if taken.len() >= READERS_MAX {
            return Err(Response::error(429, "too many readers; retry later"));
        }
        if user.is_some() && taken.iter().filter(|other| **other == user).count() >= READERS_PER_USER_MAX {
            return Err(Response::error(429, "this user has too many readers; retry later"));
        }
        taken.push(user.clone());
        Ok(Slot { taken: Rc::clone(&self.0), user })
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut taken = self.taken.borrow_mut();
        let index = taken.iter().position(|user| *user == self.user).expect("each slot has an entry");
        taken.swap_remove(index);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_user_leaves_slots_for_the_others() {
        let slots = ReaderSlots::default();
        let all = |user: Option<&str>| -> Vec<Slot> {
            std::iter::from_fn(|| slots.take(user.map(str::to_owned)).ok()).collect()
        };
        let (first, second) = (all(Some("a")), all(Some("b")));
        assert_eq!((first.len(), first.len() + second.len()), (READERS_PER_USER_MAX, READERS_MAX));
        drop((first, second));
        assert_eq!(all(None).len(), READERS_MAX);
    }
}
