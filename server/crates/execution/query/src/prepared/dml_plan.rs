//! Compiles INSERT, UPDATE and DELETE on a single table. The compiled form holds no user, scope or time (I8).

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;

use kalam_engine::Table;
use kalam_model::ColumnDef;
use kalam_model::name_suggestions::nearest;
use kalam_model::{Identity, TableDef, TableKind};
use kalam_query_runtime::Error;
use kalam_sql::ast::{self, SelectItem};
use kalam_sql::statement::{
    self, Assignment, Cell, ConflictAction, InsertSource, OnConflict, WriteSources,
};
use kalam_sql::{ColumnScope, Expr, Limit, walk};

use super::on_conflict::Arbiters;
use super::primary_key_filter::KeyFilter;
use super::row_projection::{RowProjection, mentions_seq};
use super::target_cache::TargetCache;

/// A statement compiled for one version of its table.
pub struct TablePlan {
    /// The version of the table that the statement was compiled for.
    pub table: Arc<Table>,
    pub kind: PlanKind,
}

/// The compiled form of each kind of statement.
pub enum PlanKind {
    Insert(Insert),
    Update(Update),
    Delete(Delete),
    Select(PointSelect),
    /// A SELECT that is not a primary key lookup.
    OtherSelect,
}

/// A compiled INSERT.
pub struct Insert {
    /// For each table column, its position in the source rows, or `None` if the statement omits the column.
    pub positions: Vec<Option<usize>>,
    /// For each position in the source rows, the index of the table column.
    pub targets: Vec<usize>,
    /// The default of each table column.
    pub defaults: Vec<CompiledDefault>,
    /// The rows of VALUES. Empty for INSERT … SELECT.
    pub rows: Vec<Vec<ValueSource>>,
    /// Whether the statement has OVERRIDING SYSTEM VALUE.
    pub overrides_identity: bool,
    pub conflict: Option<Conflict>,
    pub arbiters: Arbiters,
    pub returning: RowProjection,
}

/// The source of one value in VALUES or SET.
pub enum ValueSource {
    Default,
    Expr(Expr),
    /// Only the planner can evaluate the expression.
    Planned,
}

/// A compiled ON CONFLICT action.
pub enum Conflict {
    Nothing,
    Update {
        assignments: Vec<(usize, ValueSource)>,
        filter: Option<Expr>,
        uses_seq: bool,
    },
}

/// A compiled UPDATE.
pub struct Update {
    pub assignments: Vec<(usize, ValueSource)>,
    /// Whether an assignment reads `_seq`.
    pub uses_seq: bool,
    pub defaults: Vec<CompiledDefault>,
    /// The primary key filter, or `None` if a scan must find the rows.
    pub key: Option<KeyFilter>,
    pub target: TargetCache,
    pub returning: RowProjection,
}

/// A compiled DELETE.
pub struct Delete {
    pub key: Option<KeyFilter>,
    pub target: TargetCache,
    pub returning: RowProjection,
}

/// A compiled SELECT by primary key.
pub struct PointSelect {
    pub key: KeyFilter,
    pub output: RowProjection,
    pub uses_seq: bool,
    /// The LIMIT. The lookup is only used if the limit is at least the number of keys.
    pub limit: Option<Limit>,
}

pub fn insert(statement: &statement::Insert, table: &Arc<Table>) -> Result<TablePlan, Error> {
    let def = &table.def;
    let targets = targets(&statement.columns, table)?;
    let mut positions = vec![None; def.columns.len()];
    for (position, &column) in targets.iter().enumerate() {
        positions[column] = Some(position);
    }
    let rows = match &statement.source {
        InsertSource::Query(_) => Vec::new(),
        InsertSource::Values(rows) => {
            let compile_row = |(index, row): (usize, &Vec<Cell>)| {
                // Without a column list, a row may omit trailing columns, which get their defaults.
                let short =
                    statement.columns.is_empty() && row.len() < targets.len() && !row.is_empty();
                if row.len() != targets.len() && !short {
                    return Err(Error::ColumnCount {
                        row: index + 1,
                        found: row.len(),
                        expected: targets.len(),
                    });
                }
                let compile = |(cell, target): (&Cell, &usize)| {
                    if let Cell::Expr(_) = cell {
                        check_insertable(def, *target, statement.overrides_identity)?;
                    }
                    source(cell, &ColumnScope::TypesOf(&def.columns))?
                        .assigned_to(&def.columns[*target])
                };
                row.iter().zip(&targets).map(compile).collect()
            };
            rows.iter()
                .enumerate()
                .map(compile_row)
                .collect::<Result<Vec<_>, _>>()?
        }
    };
    let alias = statement.alias.as_deref();
    let conflict = statement
        .conflict
        .as_ref()
        .map(|conflict| on_conflict(conflict, table, alias))
        .transpose()?;
    let kind = PlanKind::Insert(Insert {
        positions,
        targets,
        defaults: defaults(table),
        rows,
        overrides_identity: statement.overrides_identity,
        conflict,
        arbiters: statement
            .conflict
            .as_ref()
            .map(|conflict| Arbiters::of(conflict, table, alias))
            .transpose()?
            .unwrap_or_default(),
        returning: returning(&statement.returning, def, alias)?,
    });
    Ok(TablePlan {
        table: Arc::clone(table),
        kind,
    })
}

/// Returns the indexes of the columns that INSERT lists, or of all columns if it has no list.
pub fn targets(names: &[String], table: &Table) -> Result<Vec<usize>, Error> {
    if names.is_empty() {
        return Ok((0..table.def.visible_columns().len()).collect());
    }
    let mut seen = BTreeSet::new();
    names
        .iter()
        .map(|name| {
            let index = column(name, table)?;
            if seen.insert(index) {
                Ok(index)
            } else {
                Err(Error::duplicate_column(name))
            }
        })
        .collect()
}

/// Returns the position of a visible column. If it is not found, the error suggests a similar name.
pub fn column(name: &str, table: &Table) -> Result<usize, Error> {
    table
        .def
        .column_index(name)
        .filter(|index| !table.def.columns[*index].is_hidden())
        .ok_or_else(|| Error::ColumnNotFound {
            column: name.to_owned(),
            table: table.def.id.to_string(),
            suggestion: nearest(
                name,
                table
                    .def
                    .visible_columns()
                    .iter()
                    .map(|column| column.name.clone()),
            ),
        })
}

impl ValueSource {
    fn assigned_to(self, column: &ColumnDef) -> Result<Self, Error> {
        match self {
            Self::Expr(expr) => Ok(Self::Expr(expr.assigned_to(column)?)),
            other => Ok(other),
        }
    }
}

fn source(cell: &Cell, scope: &ColumnScope<'_>) -> Result<ValueSource, Error> {
    match cell {
        Cell::Default => Ok(ValueSource::Default),
        Cell::Expr(expr) => match kalam_sql::compile(expr, scope) {
            Ok(compiled) => Ok(ValueSource::Expr(compiled)),
            Err(kalam_sql::Error::NeedsPlanner(_)) => Ok(ValueSource::Planned),
            Err(error) => Err(error.into()),
        },
    }
}

/// Fails if an INSERT cannot supply the value of the column at `index`.
pub fn check_insertable(
    table: &TableDef,
    index: usize,
    overrides_identity: bool,
) -> Result<(), Error> {
    let column = &table.columns[index];
    if is_updatable(table, column) || (overrides_identity && column.generation().is_none()) {
        return Ok(());
    }
    Err(generated_column(column))
}

/// Returns whether a SET list can supply the value of a column.
#[must_use]
pub fn is_updatable(table: &TableDef, column: &ColumnDef) -> bool {
    column.generation().is_none() && table.identity(column) != Some(Identity::Always)
}

fn generated_column(column: &ColumnDef) -> Error {
    let reason = match column.generation() {
        Some(_) => "generated, so it accepts only DEFAULT",
        None => {
            "GENERATED ALWAYS AS IDENTITY, so only an INSERT with OVERRIDING SYSTEM VALUE can set it"
        }
    };
    let message = format!("column '{}' is {reason}", column.name);
    kalam_routines::conditions::error("generated_always", message)
}

/// Compiles a value of `UPDATE … FROM`. Only the planner knows which of the tables has a column.
fn joined_source(cell: &Cell) -> Result<ValueSource, Error> {
    let is_column = |expr: &ast::Expr| match expr {
        ast::Expr::Identifier(_) | ast::Expr::CompoundIdentifier(_) => ControlFlow::Break(()),
        _ => ControlFlow::Continue(()),
    };
    match cell {
        Cell::Expr(expr) if walk::expressions(expr, is_column).is_break() => {
            Ok(ValueSource::Planned)
        }
        _ => source(cell, &ColumnScope::None),
    }
}

/// The default of a column. One that no longer compiles fails only the writes that need it.
pub type CompiledDefault = Result<Option<Expr>, kalam_sql::Error>;

fn defaults(table: &Table) -> Vec<CompiledDefault> {
    let columns = table.def.columns.iter();
    Vec::from_iter(columns.map(|column| {
        kalam_sql::compile_default(column).map_err(|error| {
            kalam_sql::Error::outdated(&format!("the default of column '{}'", column.name), &error)
        })
    }))
}

fn on_conflict(
    conflict: &OnConflict,
    table: &Arc<Table>,
    alias: Option<&str>,
) -> Result<Conflict, Error> {
    let def = &table.def;
    if def.kind == TableKind::Stream {
        return Err(Error::unsupported("ON CONFLICT on a STREAM table"));
    }
    match &conflict.action {
        ConflictAction::Nothing => Ok(Conflict::Nothing),
        ConflictAction::Update {
            assignments,
            filter,
        } => {
            let scope = ColumnScope::TableAndExcluded { table: def, alias };
            let uses_seq = mentions_seq(filter) || values_use_seq(assignments);
            let assignments = self::assignments(assignments, table, |cell| source(cell, &scope))?;
            for ((_, source), assignment) in
                assignments.iter().zip(conflict_values(&conflict.action))
            {
                if matches!(source, ValueSource::Planned) {
                    return Err(Error::unsupported(format!(
                        "`{assignment}` in ON CONFLICT DO UPDATE"
                    )));
                }
            }
            let filter = filter
                .as_ref()
                .map(|filter| compile_without_planner(filter, &scope, "ON CONFLICT … WHERE"))
                .transpose()?;
            Ok(Conflict::Update {
                assignments,
                filter,
                uses_seq,
            })
        }
    }
}

fn values_use_seq(assignments: &[Assignment]) -> bool {
    assignments
        .iter()
        .any(|assignment| match &assignment.value {
            Cell::Default => false,
            Cell::Expr(expr) => mentions_seq(expr),
        })
}

fn conflict_values(action: &ConflictAction) -> Vec<String> {
    let shown = |assignment: &Assignment| match &assignment.value {
        Cell::Default => "DEFAULT".to_owned(),
        Cell::Expr(expr) => expr.to_string(),
    };
    match action {
        ConflictAction::Nothing => Vec::new(),
        ConflictAction::Update { assignments, .. } => assignments.iter().map(shown).collect(),
    }
}

fn compile_without_planner(
    expr: &ast::Expr,
    scope: &ColumnScope<'_>,
    clause: &str,
) -> Result<Expr, Error> {
    kalam_sql::compile(expr, scope).map_err(|error| match error {
        kalam_sql::Error::NeedsPlanner(what) => Error::unsupported(format!("`{what}` in {clause}")),
        other => other.into(),
    })
}

/// Compiles a SET list. A column may only be assigned once.
fn assignments(
    assignments: &[Assignment],
    table: &Table,
    compile: impl Fn(&Cell) -> Result<ValueSource, Error>,
) -> Result<Vec<(usize, ValueSource)>, Error> {
    let mut seen = BTreeSet::new();
    assignments
        .iter()
        .map(|assignment| {
            let index = column(&assignment.column, table)?;
            if !seen.insert(index) {
                return Err(Error::duplicate_column(&assignment.column));
            }
            let target = &table.def.columns[index];
            if matches!(assignment.value, Cell::Expr(_)) && !is_updatable(&table.def, target) {
                return Err(generated_column(target));
            }
            Ok((index, compile(&assignment.value)?.assigned_to(target)?))
        })
        .collect()
}

/// Compiles the RETURNING list of an UPDATE or DELETE. With a join, the list is compiled for each execution instead.
fn single_table_returning(
    items: &[SelectItem],
    table: &Table,
    alias: Option<&str>,
    sources: &WriteSources,
) -> Result<RowProjection, Error> {
    if sources.has_join() {
        return Ok(RowProjection::default());
    }
    returning(items, &table.def, alias)
}

pub fn returning(
    items: &[SelectItem],
    table: &TableDef,
    alias: Option<&str>,
) -> Result<RowProjection, Error> {
    let output = RowProjection::compile(items, table, alias).map_err(|error| match error {
        Error::Sql(kalam_sql::Error::NeedsPlanner(what)) => {
            Error::unsupported(format!("`{what}` in RETURNING"))
        }
        other => other,
    })?;
    output.require_no_computed_seq()?;
    Ok(output)
}

pub fn update(statement: &statement::Update, table: &Arc<Table>) -> Result<TablePlan, Error> {
    if table.def.kind == TableKind::Stream {
        return Err(Error::unsupported("UPDATE of a STREAM table"));
    }
    let alias = statement.alias.as_deref();
    let scope = ColumnScope::Table {
        table: &table.def,
        alias,
    };
    let has_join = statement.sources.has_join();
    let assignments = if has_join {
        assignments(&statement.assignments, table, joined_source)?
    } else {
        assignments(&statement.assignments, table, |cell| source(cell, &scope))?
    };
    let planned = assignments
        .iter()
        .any(|(_, source)| matches!(source, ValueSource::Planned));
    // A value that needs the planner comes from the scan that finds the row.
    let key = match &statement.filter {
        Some(filter) if !planned && !has_join => KeyFilter::compile(filter, table, alias)?,
        _ => None,
    };
    let kind = PlanKind::Update(Update {
        target: TargetCache::default(),
        assignments,
        uses_seq: values_use_seq(&statement.assignments),
        defaults: defaults(table),
        key,
        returning: single_table_returning(&statement.returning, table, alias, &statement.sources)?,
    });
    Ok(TablePlan {
        table: Arc::clone(table),
        kind,
    })
}

pub fn delete(statement: &statement::Delete, table: &Arc<Table>) -> Result<TablePlan, Error> {
    let alias = statement.alias.as_deref();
    let key = match &statement.filter {
        Some(filter) if table.def.kind != TableKind::Stream && !statement.sources.has_join() => {
            KeyFilter::compile(filter, table, alias)?
        }
        _ => None,
    };
    let kind = PlanKind::Delete(Delete {
        target: TargetCache::default(),
        key,
        returning: single_table_returning(&statement.returning, table, alias, &statement.sources)?,
    });
    Ok(TablePlan {
        table: Arc::clone(table),
        kind,
    })
}
