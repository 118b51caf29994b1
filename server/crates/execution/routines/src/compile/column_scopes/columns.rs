//! The columns of a relation as far as they are known before its statement runs, and the search for a name in them.

use std::collections::BTreeSet;
use std::rc::Rc;

use kalam_model::TableId;
use kalam_sql::ast::{self, Expr};
use kalam_sql::fold;

use super::{Finder, parts_of};

/// The number of columns that a list tracks. Nested wildcards can double it at each level.
const COLUMNS_MAX: usize = 16_384;

/// The result of looking up the name of a variable among the columns in scope.
pub(in crate::compile) enum Meaning {
    /// No column has the name, unless one of these relations has it when the statement runs.
    Variable(BTreeSet<TableId>),
    /// A column or a whole row has the name, in the level at this depth.
    Column { depth: usize },
    /// A column in the level at this depth may have the name.
    Undecided { depth: usize },
}

/// The relations of one FROM clause that a clause can read.
pub(super) type Level = Vec<Rc<Relation>>;

/// A table, view, subquery or function in FROM.
pub(super) struct Relation {
    pub name: String,
    /// The name with its namespace, which an alias hides.
    pub id: Option<TableId>,
    pub columns: ColumnList,
    /// The columns that `*` omits. PostgreSQL lacks them, so the author of a body could mean either.
    pub system_columns: &'static [&'static str],
}

/// The columns of a relation or a result, in order.
#[derive(Clone, Default)]
pub(super) struct ColumnList {
    columns: Vec<(Rc<str>, Naming)>,
    /// The relations whose columns are in the list, but are only certain when the statement runs.
    pub late: BTreeSet<TableId>,
    has_unknown: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Naming {
    Exact,
    /// PostgreSQL and the planner can name the column differently.
    Implicit,
}

impl Default for Meaning {
    fn default() -> Self {
        Self::Variable(BTreeSet::new())
    }
}

impl Meaning {
    pub(in crate::compile) const fn is_variable(&self) -> bool {
        matches!(self, Self::Variable(_))
    }

    /// Searches the next outer level, unless an inner level has settled the meaning.
    pub(super) fn search<'r>(
        &mut self,
        relations: impl Iterator<Item = &'r Relation> + Clone,
        name: &str,
        depth: usize,
    ) {
        let Self::Variable(late) = self else { return };
        let lists = relations.clone().map(|relation| &relation.columns);
        let is_system = |relation: &Relation| relation.system_columns.contains(&name);
        if lists.clone().any(|list| list.count_exact(name) > 0) {
            *self = Self::Column { depth };
        } else if lists.clone().any(|list| list.has_unknown || list.has(name))
            || relations.clone().any(is_system)
        {
            *self = Self::Undecided { depth };
        } else {
            late.extend(lists.flat_map(|list| list.late.iter().cloned()));
        }
    }
}

impl Relation {
    pub fn new(name: impl Into<String>, columns: ColumnList) -> Self {
        Self {
            name: name.into(),
            id: None,
            columns,
            system_columns: &[],
        }
    }
}

impl ColumnList {
    pub fn named(names: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        let columns = names
            .into_iter()
            .map(|name| (Rc::from(name.as_ref()), Naming::Exact));
        Self {
            columns: columns.collect(),
            ..Self::default()
        }
    }

    pub fn implicit(name: Option<String>) -> Self {
        Self {
            columns: vec![(name.unwrap_or_default().into(), Naming::Implicit)],
            ..Self::default()
        }
    }

    pub fn unknown() -> Self {
        Self {
            has_unknown: true,
            ..Self::default()
        }
    }

    pub fn has(&self, name: &str) -> bool {
        self.columns.iter().any(|(own, _)| **own == *name)
    }

    pub fn may_have(&self, name: &str) -> bool {
        self.has(name) || !self.is_complete()
    }

    pub fn append(&mut self, other: &Self) {
        let room = COLUMNS_MAX.saturating_sub(self.columns.len());
        self.has_unknown |= other.has_unknown || other.columns.len() > room;
        self.columns
            .extend(other.columns.iter().take(room).cloned());
        self.late.extend(other.late.iter().cloned());
    }

    /// Returns the columns of a join. Those of USING or NATURAL come first, and only once.
    pub fn join(mut self, right: &Self, constraint: Option<&ast::JoinConstraint>) -> Self {
        let mut joined = match constraint {
            Some(ast::JoinConstraint::Using(names)) => Self::named(names.iter().flat_map(parts_of)),
            Some(ast::JoinConstraint::Natural) => {
                let names = self.columns.iter().map(|(name, _)| name);
                Self::named(names.filter(|name| !name.is_empty() && right.has(name)))
            }
            _ => Self::default(),
        };
        self.append(right);
        self.columns.retain(|(name, _)| !joined.has(name));
        joined.append(&self);
        joined
    }

    pub fn renamed_by(self, alias: &ast::TableAlias) -> Self {
        self.renamed(alias.columns.iter().map(|column| fold(&column.name)))
    }

    /// Gives new names to the first columns. The others keep their names.
    pub fn renamed(mut self, names: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        let mut renamed = Self::named(names);
        let count = renamed.columns.len().min(self.columns.len());
        if self.is_complete() {
            self.columns.drain(..count);
        } else {
            // Unknown columns can come before these.
            for column in &mut self.columns[..count] {
                column.1 = Naming::Implicit;
            }
        }
        renamed.append(&self);
        renamed
    }

    /// Applies the EXCLUDE clause of a wildcard.
    pub fn without(mut self, options: &ast::WildcardAdditionalOptions) -> Self {
        let excluded = match &options.opt_exclude {
            Some(ast::ExcludeSelectItem::Single(name)) => std::slice::from_ref(name),
            Some(ast::ExcludeSelectItem::Multiple(names)) => names.as_slice(),
            None => return self,
        };
        // A qualified name leaves the other tables' columns of that name.
        let names = excluded.iter().filter(|name| name.0.len() == 1);
        let excluded = Self::named(names.flat_map(parts_of));
        self.columns.retain(|(name, _)| !excluded.has(name));
        self
    }

    pub fn is_complete(&self) -> bool {
        !self.has_unknown && self.late.is_empty()
    }

    pub fn count_exact(&self, name: &str) -> usize {
        let exact = self.columns.iter().filter(|own| own.1 == Naming::Exact);
        exact.filter(|own| *own.0 == *name).count()
    }
}

impl Finder<'_> {
    /// Returns PostgreSQL's name for a result column without an alias.
    pub(super) fn implicit_name(&mut self, expr: &Expr) -> Option<String> {
        self.inherited_name(expr).or_else(|| match expr {
            Expr::Nested(inner) => type_name(inner),
            _ => type_name(expr),
        })
    }

    /// Returns the name that an expression keeps through casts, parentheses and the ELSE of CASE.
    fn inherited_name(&mut self, mut expr: &Expr) -> Option<String> {
        let keyword = loop {
            expr = match expr {
                Expr::Nested(inner)
                | Expr::Cast { expr: inner, .. }
                | Expr::Collate { expr: inner, .. }
                | Expr::CompoundFieldAccess { root: inner, .. }
                | Expr::Case {
                    else_result: Some(inner),
                    ..
                } => &**inner,
                Expr::Subquery(query) => {
                    let results = self.result_columns(query);
                    return results.columns.first().map(|(name, _)| name.to_string());
                }
                Expr::Function(call) => return parts_of(&call.name).pop(),
                Expr::Exists { .. } => break "exists",
                Expr::Extract { .. } => break "extract",
                Expr::Position { .. } => break "position",
                Expr::Overlay { .. } => break "overlay",
                Expr::Substring {
                    shorthand: true, ..
                } => break "substr",
                Expr::Substring { .. } => break "substring",
                Expr::Ceil { .. } => break "ceil",
                Expr::Floor { .. } => break "floor",
                Expr::AtTimeZone { .. } => break "timezone",
                Expr::Tuple(_) => break "row",
                Expr::Trim { trim_where, .. } => match trim_where {
                    Some(ast::TrimWhereField::Leading) => break "ltrim",
                    Some(ast::TrimWhereField::Trailing) => break "rtrim",
                    _ => break "btrim",
                },
                _ => return self.kept_name(expr),
            };
        };
        Some(keyword.to_owned())
    }
}

/// Returns the name that a constant gets from its type.
fn type_name(expr: &Expr) -> Option<String> {
    let written = match expr {
        Expr::Cast { data_type, .. } | Expr::TypedString(ast::TypedString { data_type, .. }) => {
            data_type.to_string().to_ascii_lowercase().replace('"', "")
        }
        Expr::Interval(_) => "interval".to_owned(),
        _ => return None,
    };
    let name = match written.rsplit('.').next()?.split([' ', '(', '[']).next()? {
        "smallint" => "int2",
        "int" | "integer" => "int4",
        "bigint" => "int8",
        "real" => "float4",
        "float" | "double" => "float8",
        "decimal" => "numeric",
        "boolean" => "bool",
        "timestamp" if written.ends_with("with time zone") => "timestamptz",
        name => name,
    };
    Some(name.to_owned())
}
