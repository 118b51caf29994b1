//! The portals of a connection, by name.

use std::collections::BTreeMap;

use super::extended_protocol::Portal;

/// A map in which the empty name has a place of its own, because most executions use only the unnamed portal.
#[derive(Default)]
pub(super) struct Portals {
    unnamed: Option<Box<Portal>>,
    named: BTreeMap<String, Box<Portal>>,
}

impl Portals {
    pub const fn named(&self) -> &BTreeMap<String, Box<Portal>> {
        &self.named
    }

    pub fn count(&self) -> usize {
        self.named.len() + usize::from(self.unnamed.is_some())
    }

    #[inline]
    pub fn get_mut(&mut self, name: &str) -> Option<&mut Portal> {
        match name {
            "" => self.unnamed.as_deref_mut(),
            _ => self.named.get_mut(name).map(Box::as_mut),
        }
    }

    #[inline]
    pub fn insert(&mut self, name: String, portal: Box<Portal>) {
        if name.is_empty() {
            self.unnamed = Some(portal);
        } else {
            self.named.insert(name, portal);
        }
    }

    #[inline]
    pub fn remove(&mut self, name: &str) -> Option<Box<Portal>> {
        match name {
            "" => self.unnamed.take(),
            _ => self.named.remove(name),
        }
    }

    pub fn retain(&mut self, keeps: impl Fn(&Portal) -> bool) {
        self.unnamed.take_if(|portal| !keeps(portal));
        self.named.retain(|_, portal| keeps(portal));
    }

    #[inline]
    pub fn clear(&mut self) {
        self.unnamed = None;
        self.named.clear();
    }
}
