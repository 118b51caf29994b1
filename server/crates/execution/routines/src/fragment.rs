//! A fragment is one expression or SQL statement of a body. Its text has *holes* for variables and for calls of routines.
//!
//! The fields of a record have no types before it is assigned, so a fragment is bound when it runs. It then becomes a compiled
//! expression if possible, and otherwise an ordinary statement with typed parameters.

use std::any::Any;
use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::ops::Range;
use std::sync::{Arc, OnceLock};

use kalam_functions::cast::to_text;
use kalam_link_core::{DataType, Decimal, Value, quote};
use kalam_model::{DeclaredType, TableId};
use kalam_query_runtime::Error;
use kalam_sql::enum_names::inline_cast;
use kalam_sql::statement::CteWrites;
use kalam_sql::{Expr, InputType};
use parking_lot::RwLock;
use serde_json::Value as Json;

use crate::values::{Column, text_of};

/// The text before an expression, which makes it a query.
pub(crate) const SELECT: &str = "SELECT ";

/// The number of type combinations for which a fragment stays bound.
const BINDINGS_MAX: usize = 8;

/// The position of a variable in its routine.
pub type Slot = usize;

/// An expression or a statement with holes.
pub struct Fragment {
    pub(crate) text: String,
    /// The holes, in the order of the text.
    pub holes: Vec<Hole>,
    pub kind: FragmentKind,
    /// Whether the fragment reads or updates rows, for each of which PostgreSQL would repeat its calls.
    pub has_row_source: bool,
    pub is_volatile: bool,
    /// Whether the fragment is a query that calls stored functions for each row, itself or through a view.
    pub has_row_calls: bool,
    /// The highest `$n` that is a parameter of the client's request.
    pub parameters: usize,
    /// The names that were taken for variables, each with a relation that must not have such a column when the fragment runs.
    pub absent_columns: BTreeSet<(TableId, String)>,
    pub(crate) bindings: RwLock<Vec<Arc<Binding>>>,
}

/// The way in which a fragment is evaluated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FragmentKind {
    /// The result is that of the only hole.
    Hole,
    /// The result is the request's parameter with the highest number.
    Parameter,
    /// A SELECT that can be a single expression.
    Expression,
    /// A CASE or COALESCE that returns the slot of one of its records.
    RecordChoice,
    Statement,
    /// A condition of DO that reads PostgreSQL's catalog.
    CatalogCondition,
}

/// A part of a fragment's text that is replaced by a value.
pub struct Hole {
    pub(crate) range: Range<usize>,
    pub source: Source,
    /// The name that the replacement needs, as a column of a select list or as a table.
    pub(crate) alias: Option<String>,
    /// The text around the hole that needs only a part of its value, if that is an array.
    pub(crate) array_read: Option<(Range<usize>, ArrayRead)>,
}

/// A part of an array that can be read without its other elements.
pub(crate) enum ArrayRead {
    /// `array[subscript]`, with a subscript of variables and constants.
    Element(Box<Fragment>),
    /// `cardinality(array)` or `array_length(array, 1)`.
    Length,
}

/// The origin of a hole's value.
pub enum Source {
    /// A variable. In SQL, a record is a JSON object.
    Variable(Slot),
    Field(Slot, String),
    /// `record.*`, which has one value for each field.
    Fields(Slot),
    /// `record IS NULL` or `record IS NOT NULL`, which must hold for every field.
    NullTest {
        record: Slot,
        is_null: bool,
    },
    /// The slot itself, or NULL for a NULL record.
    RecordSlot(Slot),
    /// A name of both a variable and a column. As in PostgreSQL, it is an error only if the statement runs.
    Ambiguous(String),
    /// The name of a variable, which a column could also have.
    Undecided(String),
    Claim(Claim),
    /// `current_setting` for a setting of the application.
    Setting {
        name: String,
        is_missing_ok: bool,
    },
    Call(Box<RoutineCall>),
}

/// A property of the caller that Supabase reads from the access token.
#[derive(Clone, Copy)]
pub enum Claim {
    /// The verified address.
    Email,
    Role,
    /// The user's name.
    Subject,
}

impl Claim {
    /// The settings in which PostgREST passes all claims, and each one.
    pub const ALL_SETTING: &str = "request.jwt.claims";
    pub const SETTING_PREFIX: &str = "request.jwt.claim.";

    /// Other claims do not exist, and a guard must not mistake them for NULL.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        match name {
            "email" => Some(Self::Email),
            "role" => Some(Self::Role),
            "sub" => Some(Self::Subject),
            _ => None,
        }
    }
}

/// A call of a routine, which is looked up when the call runs.
pub struct RoutineCall {
    pub routine: TableId,
    /// The arguments, each with its name if it has one.
    pub arguments: Vec<(Option<String>, Fragment)>,
    pub site: CallSite,
    /// The name for a result of one column, instead of the routine's name.
    pub column_name: Option<String>,
}

/// The place of a call in its statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallSite {
    CallStatement,
    Expression,
    From,
}

/// The values of a fragment's holes, other than the tables in FROM.
#[derive(Default)]
pub struct Inputs {
    /// The session's time zone.
    pub zone: kalam_sql::Zone,
    pub values: Vec<Value>,
    /// The hole and the type of each value.
    pub types: Vec<(usize, InputType)>,
    /// The position and the type of each value that has a declared type.
    declared: Vec<(usize, DeclaredType)>,
    /// The holes whose value is the result of their [`ArrayRead`], each with the text that it replaces.
    pub(crate) array_reads: Vec<(usize, Range<usize>)>,
}

/// A fragment for one combination of input types, in one time zone.
pub struct Binding {
    zone: kalam_sql::Zone,
    types: Vec<(usize, InputType)>,
    declared: Vec<(usize, DeclaredType)>,
    array_reads: Vec<(usize, Range<usize>)>,
    /// The expression on the input values, unless the fragment needs a query.
    pub expr: Option<Expr>,
    /// The statement whose parameters follow those of the request.
    pub sql: String,
    /// The parsed statement with its plans, whose type belongs to a higher crate.
    pub prepared: OnceLock<Box<dyn Any + Send + Sync>>,
}

impl Inputs {
    /// Adds a value. `declared` is its type if it is NULL.
    pub fn push(&mut self, hole: usize, value: Value, declared: Option<DataType>) {
        let data_type = operand_type(&value, declared);
        self.types.push((
            hole,
            InputType {
                data_type,
                element: None,
                is_pending: false,
            },
        ));
        self.values.push(value);
    }

    /// Adds the place of a call's result, which [`resolve`](Self::resolve) fills.
    pub fn push_pending(&mut self, hole: usize, data_type: DataType) {
        let data_type = Some(data_type);
        self.types.push((
            hole,
            InputType {
                data_type,
                element: None,
                is_pending: true,
            },
        ));
        self.values.push(Value::Null);
    }

    /// Gives the last value the declared type of its column, if that has one.
    pub fn note_declared(&mut self, column: &Column) {
        let index = self.values.len() - 1;
        self.types[index].1.element = column.element();
        self.declared
            .extend(column.declared.clone().map(|declared| (index, declared)));
        if !self.types[index].1.is_pending {
            self.size_vector(index);
        }
    }

    /// Gives a vector the type of its dimension, so that it can be compared with an EMBEDDING, and can use its index.
    fn size_vector(&mut self, index: usize) {
        if !self.declared.contains(&(index, DeclaredType::Vector)) {
            return;
        }
        if let Value::Json(text) = &self.values[index]
            && let Ok(numbers) = kalam_sql::parse_vector(text)
        {
            self.values[index] = Value::Embedding(numbers);
        }
        self.types[index].1.data_type = self.values[index].data_type();
    }

    fn with_declared_cast(&self, index: usize, operand: String) -> String {
        let declared = self.declared.iter().find(|(own, _)| *own == index);
        declared_operand(operand, declared.map(|(_, declared)| declared))
    }

    pub fn resolve(&mut self, index: usize, value: Value) {
        let input = &mut self.types[index].1;
        (input.data_type, input.is_pending) = (operand_type(&value, input.data_type), false);
        self.values[index] = value;
        self.size_vector(index);
    }
}

impl Fragment {
    /// Returns the call, if the fragment is nothing else.
    pub fn only_call(&self) -> Option<&RoutineCall> {
        self.calls()
            .next()
            .filter(|_| self.kind == FragmentKind::Hole)
    }

    pub const fn may_be_expression(&self) -> bool {
        matches!(
            self.kind,
            FragmentKind::Expression | FragmentKind::RecordChoice
        )
    }

    pub fn is_call_statement(&self) -> bool {
        self.only_call()
            .is_some_and(|call| call.site == CallSite::CallStatement)
    }

    /// Returns the variable, if the fragment is nothing else.
    pub fn only_variable(&self) -> Option<Slot> {
        match (self.kind, &self.holes.first()?.source) {
            (FragmentKind::Hole, Source::Variable(slot)) => Some(*slot),
            _ => None,
        }
    }

    /// Returns the calls that are not inside other calls.
    pub fn calls(&self) -> impl Iterator<Item = &RoutineCall> {
        self.holes.iter().filter_map(|hole| match &hole.source {
            Source::Call(call) => Some(&**call),
            _ => None,
        })
    }

    pub fn bind(&self, inputs: &Inputs) -> Arc<Binding> {
        if let Some(known) = self.bindings.read().iter().find(|known| {
            known.zone == inputs.zone
                && known.types == inputs.types
                && known.declared == inputs.declared
                && known.array_reads == inputs.array_reads
        }) {
            return Arc::clone(known);
        }
        let binding = Arc::new(Binding {
            types: inputs.types.clone(),
            declared: inputs.declared.clone(),
            array_reads: inputs.array_reads.clone(),
            zone: inputs.zone,
            expr: inputs.zone.scope(|| self.compile(inputs)),
            prepared: OnceLock::new(),
            sql: self.to_sql(inputs, |index| format!("${}", self.parameters + index + 1)),
        });
        let mut bindings = self.bindings.write();
        bindings.truncate(BINDINGS_MAX - 1);
        bindings.insert(0, Arc::clone(&binding));
        binding
    }

    /// Returns the statement, in which `operand` supplies the parameter or the literal for each input.
    pub fn to_sql(&self, inputs: &Inputs, operand: impl Fn(usize) -> String) -> String {
        self.render(inputs, |index, hole, out| {
            // A row count cannot be an expression.
            let keyword = out
                .trim_end()
                .rsplit(|c: char| !c.is_alphanumeric() && c != '_')
                .next();
            let is_count = keyword.is_some_and(|word| {
                ["LIMIT", "OFFSET"]
                    .iter()
                    .any(|own| word.eq_ignore_ascii_case(own))
            });
            let data_type = inputs.types[index].1.data_type.filter(|_| !is_count);
            out.push_str(
                &inputs.with_declared_cast(index, typed_operand(operand(index), data_type)),
            );
            hole.append_alias(out);
        })
    }

    /// Returns `None` if the fragment needs a query, which also reports an invalid expression.
    fn compile(&self, inputs: &Inputs) -> Option<Expr> {
        if !self.may_be_expression() {
            return None;
        }
        let sql = self.render(inputs, |index, _, out| {
            out.push_str(&inputs.with_declared_cast(index, format!(" _{} ", index + 1)))
        });
        let ast = kalam_sql::parse_expr(sql.get(SELECT.trim_end().len()..)?).ok()?;
        kalam_sql::compile_with_inputs(
            &ast,
            &Vec::from_iter(inputs.types.iter().map(|input| input.1)),
        )
        .ok()
    }

    fn render(&self, inputs: &Inputs, append: impl Fn(usize, &Hole, &mut String)) -> String {
        let (mut sql, mut copied, mut next, mut tables) = (String::new(), 0, 0, 0);
        for (number, hole) in self.holes.iter().enumerate() {
            let array_read = inputs.array_reads.iter().find(|read| read.0 == number);
            let range = array_read.map_or(&hole.range, |read| &read.1);
            // The holes of a subscript that was evaluated have no values.
            if range.start < copied {
                continue;
            }
            sql.push_str(&self.text[copied..range.start]);
            copied = range.end;
            if hole.is_table() {
                let _ = write!(sql, " {}._{tables} ", CteWrites::NAMESPACE);
                hole.append_alias(&mut sql);
                tables += 1;
            }
            let mut separator = " ";
            while inputs
                .types
                .get(next)
                .is_some_and(|input| input.0 == number)
            {
                sql.push_str(std::mem::replace(&mut separator, ", "));
                append(next, hole, &mut sql);
                next += 1;
            }
            sql.push(' ');
        }
        sql + &self.text[copied..]
    }
}

impl Hole {
    pub fn is_table(&self) -> bool {
        matches!(&self.source, Source::Call(call) if call.site != CallSite::Expression)
    }

    fn append_alias(&self, sql: &mut String) {
        if let Some(alias) = &self.alias {
            let _ = write!(sql, " AS {}", quote::identifier(alias));
        }
    }
}

/// Returns the type of a value, or `declared` for NULL. A small decimal gets a low precision, at most the declared one, which
/// leaves room for the digits of a quotient.
fn operand_type(value: &Value, declared: Option<DataType>) -> Option<DataType> {
    const WHOLE_DIGITS: u8 = 16;
    if let Value::Decimal(number) = value {
        let scale = number.scale();
        let precision_max = match declared {
            Some(DataType::Decimal {
                precision,
                scale: own,
            }) if own == scale => precision,
            _ => Decimal::PRECISION_MAX,
        };
        let precision = precision_max.min(WHOLE_DIGITS + scale);
        if number.rescale(precision, scale).is_ok() {
            return Some(DataType::Decimal { precision, scale });
        }
    }
    value.data_type().or(declared)
}

/// Returns the expression that converts a [`parameter`] back to its value.
pub fn typed_operand(operand: String, data_type: Option<DataType>) -> String {
    match data_type {
        None => operand,
        Some(DataType::Bytes) => format!("decode(CAST({operand} AS TEXT), 'hex')"),
        Some(data_type) => format!("CAST({operand} AS {data_type})"),
    }
}

/// Casts the result of [`typed_operand`] to its declared type, if it has one.
pub(crate) fn declared_operand(operand: String, declared: Option<&DeclaredType>) -> String {
    let Some(declared) = declared else {
        return operand;
    };
    match (declared.enum_type(), declared.element()) {
        (Some(of), None) => inline_cast(&operand, of, ""),
        (Some(of), Some(_)) => format!("({})", inline_cast(&operand, of, "[]")),
        (None, Some(element)) => format!("(CAST({operand} AS {}[]))", element.data_type),
        (None, None) if *declared == DeclaredType::Interval => {
            format!("CAST({operand} AS INTERVAL)")
        }
        (None, None) => operand,
    }
}

/// Encodes a value as a parameter without loss.
pub fn parameter(value: Value) -> Result<Json, Error> {
    Ok(match value {
        Value::Null => Json::Null,
        Value::Boolean(flag) => flag.into(),
        Value::SmallInt(number) => number.into(),
        Value::Int(number) => number.into(),
        Value::BigInt(number) => number.into(),
        Value::Text(text) | Value::Json(text) => text.into(),
        Value::Bytes(_) => text_of(&value)?.split_off("\\x".len()).into(),
        Value::Embedding(_) => text_of(&value)?.into(),
        _ => to_text(&value)?.into(),
    })
}
