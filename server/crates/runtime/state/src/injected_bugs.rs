//! Bugs that tests inject to prove that they would detect them. Without the feature `testing`, none can be injected,
//! and the compiler removes the code that implements them.

#[cfg(feature = "testing")]
use std::sync::{Arc, OnceLock};

/// A deliberate bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InjectedBug {
    /// Key ranges that a transaction has read are not validated.
    RangesNotValidated,
    /// A replay does not compare the results of SELECT statements.
    QueriesNotCompared,
    /// Policies use their caches although the transaction has changed a membership.
    PendingMembershipsCached,
    /// Writer records do not store rejections.
    RejectionsNotStored,
    /// Full-text indexes keep an outdated analyzer, as they do between an upgrade and their rebuild.
    AnalyzerNotUpgraded,
}

/// The bug that one engine has, if any. Clones share it.
#[derive(Clone, Default)]
pub struct InjectedBugs {
    #[cfg(feature = "testing")]
    bug: Arc<OnceLock<InjectedBug>>,
}

#[cfg(feature = "testing")]
impl InjectedBugs {
    pub fn inject(&self, bug: InjectedBug) {
        self.bug.set(bug).expect("a test injects one bug");
    }

    #[must_use]
    pub fn has(&self, bug: InjectedBug) -> bool {
        self.bug.get() == Some(&bug)
    }
}

#[cfg(not(feature = "testing"))]
impl InjectedBugs {
    #[must_use]
    pub const fn has(&self, _: InjectedBug) -> bool {
        false
    }
}
