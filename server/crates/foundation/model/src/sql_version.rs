//! The version of SQL that a stored expression was written for, and its stored forms.

use serde::{Deserialize, Serialize};

/// The version of SQL that a stored expression was written for. It never selects a behaviour: every expression has the results
/// of the current release. It only shows which entries of `kalam_sql::changed_constructs` the author cannot have expected.
///
/// The default is the version of a record that names none.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub enum SqlVersion {
    #[serde(rename = "Original")]
    V1 = 1,
    #[default]
    #[serde(rename = "Revised")]
    V2,
    V3,
    V4,
    V5,
    V6,
}

impl SqlVersion {
    pub const CURRENT: Self = Self::V6;

    pub(crate) const fn first() -> Self {
        Self::V1
    }

    pub(crate) fn is_first(&self) -> bool {
        *self == Self::V1
    }

    pub(crate) fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// Stores the version of a column or a CHECK constraint. Version 5 is the boolean of storage format 22, and an earlier version
/// is left out.
pub(crate) mod as_flag {
    use serde::{Deserialize, Deserializer, Serialize as _, Serializer};

    use super::SqlVersion::{self, V3, V5};

    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Stored {
        Flag(bool),
        Version(SqlVersion),
    }

    pub const fn unset() -> SqlVersion {
        V3
    }

    pub fn is_unset(version: &SqlVersion) -> bool {
        *version < V5
    }

    pub fn serialize<S: Serializer>(version: &SqlVersion, output: S) -> Result<S::Ok, S::Error> {
        if *version > V5 {
            return version.serialize(output);
        }
        output.serialize_bool(!is_unset(version))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<SqlVersion, D::Error> {
        Ok(match Stored::deserialize(input)? {
            Stored::Flag(false) => unset(),
            Stored::Flag(true) => V5,
            Stored::Version(version) => version,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Flagged(#[serde(with = "as_flag")] SqlVersion);

    #[test]
    fn i11_a_column_keeps_its_version() {
        for version in [SqlVersion::V3, SqlVersion::V5, SqlVersion::CURRENT] {
            let stored = rmp_serde::to_vec_named(&Flagged(version)).unwrap();
            let read: Flagged = rmp_serde::from_slice(&stored).unwrap();
            assert_eq!(read, Flagged(version));
        }
    }
}
