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
}

impl SqlVersion {
    pub const CURRENT: Self = Self::V5;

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

/// Stores the version of a column or a CHECK constraint as the boolean of storage format 22, which stands for version 5.
pub(crate) mod as_flag {
    use serde::{Deserialize as _, Deserializer, Serializer};

    use super::SqlVersion::{self, V1, V2, V3, V4, V5};

    pub const fn unset() -> SqlVersion {
        V3
    }

    pub const fn is_unset(version: &SqlVersion) -> bool {
        match version {
            V1 | V2 | V3 | V4 => true,
            V5 => false,
        }
    }

    pub fn serialize<S: Serializer>(version: &SqlVersion, output: S) -> Result<S::Ok, S::Error> {
        output.serialize_bool(!is_unset(version))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<SqlVersion, D::Error> {
        bool::deserialize(input).map(|is_set| if is_set { V5 } else { unset() })
    }
}
