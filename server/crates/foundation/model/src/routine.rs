//! Definitions of routines: stored functions and procedures.

use std::collections::BTreeSet;
use std::fmt;

use kalam_link_core::{DataType, Role};
use serde::{Deserialize, Serialize};

use crate::object_name::{Namespace, TableId};
use crate::timestamp::Timestamp;

/// The definition of a function or procedure. Routines have their own names, so a table may have the same one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoutineDef {
    pub id: TableId,
    pub kind: RoutineKind,
    pub arguments: Vec<RoutineArgument>,
    /// `Void` for a procedure without OUT arguments.
    pub returns: ReturnType,
    pub language: Language,
    pub security: Security,
    /// Whether a call with a NULL argument returns NULL without running the body.
    pub is_strict: bool,
    /// The namespace of the body's unqualified names, if it is not the routine's own.
    pub search_path: Option<Namespace>,
    /// The text between the quotes of AS.
    pub body: String,
    /// Whether `public` in the body means the default namespace, as it did when the routine was created.
    pub has_public_alias: bool,
    /// The roles with GRANT EXECUTE. Each includes the roles above it.
    pub grantees: BTreeSet<Role>,
    pub created_at: Timestamp,
    /// Unused. Older log entries have it, and must store the same bytes on every member (I2).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_extended: bool,
}

impl RoutineDef {
    pub const BODY_BYTES_MAX: usize = 64 << 10;

    /// Returns the namespace in which the body's unqualified names resolve.
    #[must_use]
    pub fn body_namespace(&self) -> &Namespace {
        self.search_path.as_ref().unwrap_or(&self.id.namespace)
    }

    /// Returns whether an argument or a result column has the enum type `id`, or is an array of it.
    #[must_use]
    pub fn uses_enum(&self, id: &TableId) -> bool {
        self.value_types().any(|own| own.enum_id() == Some(id))
    }

    /// Returns whether OUT or INOUT arguments form the result.
    #[must_use]
    pub fn has_outputs(&self) -> bool {
        self.arguments
            .iter()
            .any(|one| one.mode != ArgumentMode::In)
    }

    /// Returns whether a call lists this argument. As in PostgreSQL, only the call of a procedure lists OUT arguments.
    #[must_use]
    pub fn takes(&self, argument: &RoutineArgument) -> bool {
        argument.mode != ArgumentMode::Out || self.kind == RoutineKind::Procedure
    }

    /// Returns the IN and INOUT arguments, whose types identify the routine.
    pub fn inputs(&self) -> impl Iterator<Item = &RoutineArgument> {
        self.arguments
            .iter()
            .filter(|one| one.mode != ArgumentMode::Out)
    }

    fn value_types(&self) -> impl Iterator<Item = &ValueType> {
        let results = match &self.returns {
            ReturnType::One(ResultRow::Scalar(own)) | ReturnType::Set(ResultRow::Scalar(own)) => {
                vec![own]
            }
            ReturnType::Set(ResultRow::Columns(list)) => list.iter().map(|(_, own)| own).collect(),
            _ => Vec::new(),
        };
        self.arguments
            .iter()
            .map(|one| &one.value_type)
            .chain(results)
    }

    /// Returns the table whose rows the routine returns.
    #[must_use]
    pub const fn returned_table(&self) -> Option<&TableId> {
        match &self.returns {
            ReturnType::One(ResultRow::Table(id)) | ReturnType::Set(ResultRow::Table(id)) => {
                Some(id)
            }
            _ => None,
        }
    }
}

/// The keyword with which a routine was created. SELECT cannot call a procedure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RoutineKind {
    Function,
    Procedure,
}

/// The language of a routine's body.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Language {
    Sql,
    PlPgSql,
}

/// The permissions with which a statement runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Security {
    #[default]
    Invoker,
    /// Policies, access levels, write levels and column privileges are bypassed. The scope stays the caller's (I8).
    Definer,
}

/// A declared argument of a routine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoutineArgument {
    /// Without a name, the body reads the argument as `$n`.
    pub name: Option<String>,
    pub value_type: ValueType,
    /// The SQL text of the default.
    pub default: Option<String>,
    #[serde(default, skip_serializing_if = "ArgumentMode::is_in")]
    pub mode: ArgumentMode,
}

/// The direction in which an argument passes its value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ArgumentMode {
    #[default]
    In,
    Out,
    InOut,
}

impl ArgumentMode {
    #[must_use]
    pub const fn is_in(&self) -> bool {
        matches!(self, Self::In)
    }

    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::In => "IN",
            Self::Out => "OUT",
            Self::InOut => "INOUT",
        }
    }
}

/// The type of an argument or a result. As in PostgreSQL, it has no length, precision or scale.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ValueType {
    Fixed(DataType),
    /// A decimal that keeps the scale of its value.
    Numeric,
    Enum(TableId),
    Interval,
    /// A vector of any dimension.
    Vector,
    /// An array with one dimension, whose elements have one of the first three types.
    Array(Box<Self>),
}

impl ValueType {
    /// Returns whether the type is an interval, an array or a vector without a size.
    #[must_use]
    pub const fn is_extended(&self) -> bool {
        matches!(self, Self::Interval | Self::Vector | Self::Array(_))
    }

    fn enum_id(&self) -> Option<&TableId> {
        match self {
            Self::Enum(id) => Some(id),
            Self::Array(element) => element.enum_id(),
            _ => None,
        }
    }
}

impl fmt::Display for ValueType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Fixed(data_type) => write!(f, "{data_type}"),
            Self::Numeric => f.write_str("NUMERIC"),
            Self::Enum(id) if *id == crate::EnumType::citext().id => f.write_str("CITEXT"),
            Self::Enum(id) => f.write_str(&id.to_sql()),
            Self::Interval => f.write_str("INTERVAL"),
            Self::Vector => f.write_str("VECTOR"),
            Self::Array(element) => write!(f, "{element}[]"),
        }
    }
}

/// The RETURNS clause of a routine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReturnType {
    Void,
    Trigger,
    One(ResultRow),
    /// SETOF or TABLE.
    Set(ResultRow),
}

/// The columns of a routine's result.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ResultRow {
    /// One column, which is named after the routine.
    Scalar(ValueType),
    /// The current columns of a table.
    Table(TableId),
    /// The list of `RETURNS TABLE (…)`, or the OUT arguments.
    Columns(Vec<(String, ValueType)>),
}
