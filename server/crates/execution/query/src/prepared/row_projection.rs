//! Evaluates and encodes the output columns of a single row, for RETURNING and for primary key lookups.

use std::collections::BTreeSet;
use std::sync::OnceLock;

use kalam_direct_read::computed_field;
use kalam_link_core::{DataType, SeqId, Value, append_cell};
use kalam_model::{Field, Row, TableDef};
use kalam_query_runtime::Error;
use kalam_query_runtime::output::arrow_conversion::row_bytes;
use kalam_query_runtime::output::json_encoding::append_value;
use kalam_query_runtime::output::result::EncodedColumns;
use kalam_query_runtime::output::row_writer::RowWriter;
use kalam_query_runtime::output::unsent_responses::GrowingReservation;
use kalam_sql::ast::{self, SelectItem, SelectItemQualifiedWildcardKind};
use kalam_sql::{ColumnScope, EvalContext, Expr, RowValues, fold, walk};

use crate::request::idempotency::SEQ_PLACEHOLDER;
use crate::request::statement_env::StatementEnv;

/// The name of the hidden sequence number column that every table has.
pub const SEQ: &str = "_seq";

/// A compiled select list: the result columns, and how to compute each from a row.
#[derive(Debug, Default)]
pub struct RowProjection {
    pub fields: Vec<Field>,
    /// The encoded form of `fields`, cached on first use.
    columns: OnceLock<EncodedColumns>,
    items: Vec<Item>,
    /// The text of the first expression that computes with `_seq`, if any.
    computed_seq: Option<String>,
}

/// The source of one result column.
#[derive(Debug)]
enum Item {
    Column(usize),
    Seq,
    Expr(Expr),
}

/// The sequence number of a row whose output is being encoded.
#[derive(Clone, Copy, Debug)]
pub enum RowSeq {
    Known(SeqId),
    /// The number is assigned at commit, so the output gets a [`SEQ_PLACEHOLDER`].
    Pending,
}

impl RowProjection {
    /// Compiles a RETURNING or SELECT list. Fails with [`kalam_sql::Error::NeedsPlanner`] if an item needs the planner.
    pub fn compile(
        items: &[SelectItem],
        def: &TableDef,
        alias: Option<&str>,
    ) -> Result<Self, Error> {
        let mut output = Self::default();
        let scope = ColumnScope::Table { table: def, alias };
        for item in items {
            match item {
                SelectItem::Wildcard(options) => {
                    require_plain(options)?;
                    output.push_all(def);
                }
                SelectItem::QualifiedWildcard(
                    SelectItemQualifiedWildcardKind::ObjectName(name),
                    options,
                ) => {
                    require_plain(options)?;
                    let named = name.0.last().and_then(|part| part.as_ident()).map(fold);
                    if name.0.len() != 1 || named.as_deref() != Some(alias.unwrap_or(&def.id.name))
                    {
                        return Err(Error::Plan {
                            kind: None,
                            message: format!(
                                "`{name}.*` does not refer to a table in the statement"
                            ),
                        });
                    }
                    output.push_all(def);
                }
                SelectItem::UnnamedExpr(expr) => output.push(expr, None, def, &scope)?,
                SelectItem::ExprWithAlias { expr, alias } => {
                    output.push(expr, Some(fold(alias)), def, &scope)?
                }
                other => return Err(kalam_sql::Error::NeedsPlanner(other.to_string()).into()),
            }
        }
        Ok(output)
    }

    pub fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    /// Returns whether the names and types of all result columns are known without the planner. That excludes unnamed
    /// expressions, `ARRAY[…]`, duplicate column names, and expressions whose type is only known at run time.
    pub fn is_plain(&self, items: &[SelectItem]) -> bool {
        let needs_planner = items.iter().any(|item| {
            matches!(item, SelectItem::UnnamedExpr(expr) if !matches!(expr, ast::Expr::Identifier(_) | ast::Expr::CompoundIdentifier(_)))
        });
        let mut names = BTreeSet::new();
        let unique = self.fields.iter().all(|field| names.insert(&field.name));
        unique
            && !needs_planner
            && self.items.iter().all(|item| match item {
                Item::Expr(expr) => expr.data_type().is_some() && !expr.has_inferred_array(),
                Item::Column(_) | Item::Seq => true,
            })
    }

    fn push_all(&mut self, def: &TableDef) {
        for (index, column) in def.visible_columns().iter().enumerate() {
            self.push_column(column.name.clone(), def, index);
        }
    }

    fn push_column(&mut self, name: String, def: &TableDef, index: usize) {
        self.fields.push(Field {
            name,
            index: self.items.len(),
            ..Field::of_column(def, index)
        });
        self.items.push(Item::Column(index));
    }

    fn push(
        &mut self,
        expr: &ast::Expr,
        name: Option<String>,
        def: &TableDef,
        scope: &ColumnScope<'_>,
    ) -> Result<(), Error> {
        let compiled = kalam_sql::compile(expr, scope)?;
        if let Some(index) = compiled.column() {
            let name = name.unwrap_or_else(|| def.columns[index].name.clone());
            self.push_column(name, def, index);
            return Ok(());
        }
        let index = self.items.len();
        let is_seq = match expr {
            ast::Expr::Identifier(ident) => fold(ident) == SEQ,
            ast::Expr::CompoundIdentifier(parts) => {
                parts.last().is_some_and(|ident| fold(ident) == SEQ)
            }
            _ => false,
        };
        if is_seq {
            let name = name.unwrap_or_else(|| SEQ.to_owned());
            self.fields
                .push(Field::new(name, DataType::BigInt, index).not_null());
            self.items.push(Item::Seq);
            return Ok(());
        }
        if self.computed_seq.is_none() && mentions_seq(expr) {
            self.computed_seq = Some(expr.to_string());
        }
        let name = name.unwrap_or_else(|| expr.to_string());
        self.fields
            .push(computed_field(name, index, &compiled.sql_type));
        self.items.push(Item::Expr(compiled));
        Ok(())
    }

    /// Fails if an expression computes with `_seq`. RETURNING cannot evaluate it, because the sequence number is not
    /// assigned yet.
    pub fn require_no_computed_seq(&self) -> Result<(), Error> {
        match &self.computed_seq {
            None => Ok(()),
            Some(expr) => Err(Error::unsupported(format!(
                "`{SEQ}` inside the expression `{expr}` of RETURNING"
            ))),
        }
    }

    /// Appends one row as a JSON array, and returns the number of sequence number placeholders in it.
    pub fn append(
        &self,
        row: &Row,
        seq: RowSeq,
        context: &EvalContext<'_>,
        env: &StatementEnv<'_>,
        out: &mut Vec<u8>,
        memory: &mut GrowingReservation,
    ) -> Result<usize, Error> {
        let mut placeholders = 0;
        if !out.is_empty() {
            out.push(b',');
        }
        out.push(b'[');
        for (index, item) in self.items.iter().enumerate() {
            if index > 0 {
                out.push(b',');
            }
            let mut append = |value: &Value, out: &mut Vec<u8>| {
                let bytes = out.len() + value.heap_bytes();
                memory
                    .grow_to(&env.state.unsent, &env.caller.user, bytes)
                    .map_err(|_| Error::ReturningMemory)?;
                append_value(&self.fields[index], value, env.meta.settings.bytes, out);
                Ok::<_, Error>(())
            };
            match (item, seq) {
                (Item::Column(column), _) => {
                    append(row.0.get(*column).unwrap_or(&Value::Null), out)?;
                }
                (Item::Seq, RowSeq::Known(seq)) => append_cell(&seq_value(seq), out),
                (Item::Seq, RowSeq::Pending) => {
                    out.push(SEQ_PLACEHOLDER);
                    placeholders += 1;
                }
                (Item::Expr(expr), _) => {
                    let known = match seq {
                        RowSeq::Known(seq) => seq,
                        RowSeq::Pending => SeqId::ZERO,
                    };
                    append(
                        &expr.eval_output(&RowValues::new(&row.0, known), context)?,
                        out,
                    )?;
                }
            }
            env.result_budget.check_bytes(out.len())?;
        }
        out.push(b']');
        Ok(placeholders)
    }

    /// Writes the output of a stored row.
    pub fn write(
        &self,
        row: &Row,
        seq: SeqId,
        context: &EvalContext<'_>,
        out: &mut RowWriter<'_>,
    ) -> Result<(), Error> {
        out.begin_row()?;
        for (index, item) in self.items.iter().enumerate() {
            match item {
                Item::Column(column) => {
                    out.value(index, row.0.get(*column).unwrap_or(&Value::Null))
                }
                Item::Seq => out.value(index, &seq_value(seq)),
                Item::Expr(expr) => out.value(
                    index,
                    &expr.eval_output(&RowValues::new(&row.0, seq), context)?,
                ),
            }?;
        }
        out.end_row();
        Ok(())
    }

    /// Returns the output values of a stored row.
    pub fn values(
        &self,
        row: &Row,
        seq: SeqId,
        context: &EvalContext<'_>,
        env: &StatementEnv<'_>,
    ) -> Result<Vec<Value>, Error> {
        let (mut values, mut bytes) = (Vec::with_capacity(self.items.len()), 0);
        for item in &self.items {
            let value = match item {
                Item::Column(column) => row.0.get(*column).cloned().unwrap_or(Value::Null),
                Item::Seq => seq_value(seq),
                Item::Expr(expr) => expr.eval_output(&RowValues::new(&row.0, seq), context)?,
            };
            bytes += row_bytes(std::slice::from_ref(&value));
            env.result_budget.check_bytes(bytes)?;
            values.push(value);
        }
        Ok(values)
    }

    /// Returns the encoded result columns.
    pub fn columns(&self) -> EncodedColumns {
        self.columns
            .get_or_init(|| self.fields.clone().into())
            .clone()
    }

    /// Returns the result columns. An expression whose type depends on parameters gets the type of its value for `row`.
    pub fn fields_for(&self, row: &Row, context: &EvalContext<'_>) -> Vec<Field> {
        let mut fields = self.fields.clone();
        for (field, item) in fields.iter_mut().zip(&self.items) {
            if let Item::Expr(expr) = item
                && expr.data_type().is_none()
                && let Ok(value) = expr.eval_output(&RowValues::new(&row.0, SeqId::ZERO), context)
                && let Some(data_type) = value.data_type()
            {
                field.data_type = data_type;
            }
        }
        fields
    }
}

/// Converts a sequence number to the value of `_seq`.
pub(crate) fn seq_value(seq: SeqId) -> Value {
    Value::BigInt(i64::try_from(seq.0).unwrap_or(i64::MAX))
}

/// Returns whether `_seq` occurs anywhere in `tree`.
pub(crate) fn mentions_seq(tree: &impl ast::Visit) -> bool {
    use std::ops::ControlFlow;
    let found = walk::expressions(tree, |inner| {
        let named = match inner {
            ast::Expr::Identifier(ident) => fold(ident) == SEQ,
            ast::Expr::CompoundIdentifier(parts) => {
                parts.last().is_some_and(|ident| fold(ident) == SEQ)
            }
            _ => false,
        };
        if named {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    });
    found.is_break()
}

fn require_plain(options: &ast::WildcardAdditionalOptions) -> Result<(), Error> {
    if kalam_sql::query_shape::is_plain_wildcard(options) {
        Ok(())
    } else {
        Err(kalam_sql::Error::NeedsPlanner(format!("*{options}")).into())
    }
}
