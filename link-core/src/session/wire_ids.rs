//! Assigns the subscription ids that are used on the wire.
//!
//! Frames in flight still arrive after a subscription is removed. If its id were reused on the same connection, those
//! frames, possibly including an acknowledgement, would be mistaken for the new subscription's. So an id is sent
//! unchanged only once per connection, and gets a numeric suffix after that.

use std::collections::BTreeMap;

use crate::ids::SubscriptionId;

// The number of used ids to remember. Beyond it, every id gets a suffix.
const USED_MAX: usize = 4_096;

/// The separator before the suffix. An id that contains it always gets a suffix, which prevents collisions.
const SEPARATOR: char = '~';

/// The ids under which the server reports errors that belong to no subscription.
pub(super) const RESERVED: [&str; 3] = ["subscribe", "protocol", "rate_limit"];

/// The mapping from wire ids to the application's ids.
#[derive(Debug, Default)]
pub(super) struct WireIds {
    names: BTreeMap<SubscriptionId, SubscriptionId>,
    /// The ids that were sent without a suffix, up to [`USED_MAX`].
    used: BTreeMap<SubscriptionId, SubscriptionId>,
    /// The last suffix, which keeps increasing across connections.
    number: u64,
}

impl WireIds {
    /// Forgets all ids, for a new connection.
    pub(super) fn clear(&mut self) {
        self.names.clear();
        self.used.clear();
    }

    /// Returns a wire id for `name` that has not been used on this connection.
    pub(super) fn assign(&mut self, name: &SubscriptionId) -> SubscriptionId {
        let plain = !name.as_str().contains(SEPARATOR)
            && !RESERVED.contains(&name.as_str())
            && self.used.len() < USED_MAX
            && self.used.insert(name.clone(), name.clone()).is_none();
        let wire = if plain {
            name.clone()
        } else {
            self.number += 1;
            SubscriptionId::new(format!("{name}{SEPARATOR}{}", self.number))
        };
        self.names.insert(wire.clone(), name.clone());
        wire
    }

    pub(super) fn name(&self, wire: &SubscriptionId) -> Option<&SubscriptionId> {
        self.names.get(wire)
    }

    /// Releases a wire id, so that late frames for it are ignored.
    pub(super) fn release(&mut self, wire: &SubscriptionId) {
        self.names.remove(wire);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    #[cfg(target_arch = "wasm32")]
    use wasm_bindgen_test::wasm_bindgen_test as test;

    fn assign(names: &mut WireIds, name: &str) -> String {
        names.assign(&SubscriptionId::new(name)).to_string()
    }

    #[test]
    fn an_id_is_used_once_on_a_connection() {
        let mut names = WireIds::default();
        assert_eq!(assign(&mut names, "a"), "a");
        assert_eq!(assign(&mut names, "a"), "a~1");
        assert_eq!(assign(&mut names, "a"), "a~2");
        names.clear();
        assert_eq!(assign(&mut names, "a"), "a");
    }

    #[test]
    fn an_id_that_looks_like_a_wire_id_does_not_collide() {
        let mut names = WireIds::default();
        let mut seen = BTreeSet::new();
        for name in ["a", "a~1", "a", "a~1", "a~1~3", "a", "protocol"] {
            assert!(seen.insert(assign(&mut names, name)), "{name}");
        }
        assert!(!seen.contains("protocol"));
    }
}
