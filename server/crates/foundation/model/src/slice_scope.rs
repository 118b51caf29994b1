//! Scopes, which select the slice of a table that an operation accesses.

use kalam_link_core::UserId;
use serde::{Deserialize, Serialize};

/// The owner of a slice: one user, or everyone.
///
/// Every read and write on behalf of a caller needs a scope (I8), and only `Caller::scope` derives one from a caller.
/// ALTER is the exception: it searches all slices for values that the new definition would forbid, but reveals only
/// whether such a value exists.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Scope {
    /// The single slice of a table that all users share.
    Shared,
    /// The private slice of one user.
    User(UserId),
}
