//! Helpers that the other modules of this crate share.

pub(crate) mod decimal_types;
pub(crate) mod identifiers;
pub(crate) mod physical_rule;
pub(crate) mod plan_inspection;
pub(crate) mod preserve_column_names;
pub(crate) mod scalar_values;
pub(crate) mod udf;
