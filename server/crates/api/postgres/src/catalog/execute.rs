//! The state and the resource limits of a running query. The submodules implement the relational operators.

pub(crate) mod aggregate;
pub(crate) mod join;
pub(crate) mod select;
pub(crate) mod sort;

use std::cell::OnceCell;
use std::collections::HashMap;
use std::mem;
use std::rc::Rc;

use regex::Regex;

use crate::catalog::compile::{Scalar, Statement};
use crate::catalog::relations::system_relations::SystemRelation;
use crate::catalog::relations::{self, Catalog};
use crate::catalog::value::{Row, Rows, Value};
use crate::catalog::{Result, Schema, Session, check_limit};

/// The maximum size of a value, and of all arguments of a call. It bounds the work that cannot be interrupted.
pub(super) const VALUE_BYTES_MAX: usize = 1 << 20;

/// The work between two checks for an interrupt, in bytes processed.
const WORK_PER_CHECK: usize = 1 << 16;

/// An estimate for a row's allocation header and its entry in a list or hash table.
const ROW_OVERHEAD_BYTES: usize = 64;

/// The index of a variable that holds the current row of one FROM item, or the result of one aggregate, window or
/// set-returning call. Slots are unique within a statement, so a subquery reads outer columns like its own.
pub(crate) type Slot = usize;

/// One run of a statement.
pub(crate) struct Execution<'a> {
    pub schema: &'a Schema,
    pub session: &'a mut dyn Session,
    pub parameters: Vec<Value>,
    /// The current row of each slot. An empty row stands for NULLs.
    pub slots: Vec<Row>,
    pub regexes: HashMap<String, Regex>,
    catalog: OnceCell<Rc<Catalog<'a>>>,
    relation_rows: HashMap<i64, Rows>,
    /// The total of all rows and values that were created. Freeing them does not lower it.
    memory_bytes: usize,
    memory_bytes_max: usize,
    unchecked_work: usize,
}

impl<'a> Execution<'a> {
    pub(crate) fn new(
        schema: &'a Schema,
        session: &'a mut dyn Session,
        memory_bytes_max: usize,
    ) -> Self {
        Self {
            schema,
            session,
            parameters: Vec::new(),
            slots: Vec::new(),
            regexes: HashMap::new(),
            catalog: OnceCell::new(),
            relation_rows: HashMap::new(),
            memory_bytes: 0,
            memory_bytes_max,
            unchecked_work: 0,
        }
    }

    /// Runs the client's statement, or the query of a system view.
    pub(crate) fn statement(&mut self, statement: &Statement) -> Result<Rows> {
        let outer = mem::replace(&mut self.slots, vec![Row::default(); statement.slots]);
        let rows = statement.plan.rows(self);
        self.slots = outer;
        rows
    }

    pub(crate) fn catalog(&self) -> &Rc<Catalog<'a>> {
        self.catalog
            .get_or_init(|| Rc::new(Catalog::new(self.schema)))
    }

    /// Returns the rows of a catalog relation, which are built on first use.
    pub(crate) fn scan(&mut self, relation: &'static SystemRelation) -> Result<Rows> {
        if let Some(rows) = self.relation_rows.get(&relation.oid) {
            return Ok(Rc::clone(rows));
        }
        let rows = Rc::new(relations::rows::build(self, relation)?);
        self.relation_rows.insert(relation.oid, Rc::clone(&rows));
        Ok(rows)
    }

    pub(crate) fn eval_all(&mut self, scalars: &[Scalar]) -> Result<Vec<Value>> {
        let mut values = Vec::with_capacity(scalars.len());
        for scalar in scalars {
            values.push(scalar.eval(self)?);
        }
        Ok(values)
    }

    pub(crate) fn eval_row(&mut self, scalars: &[Scalar]) -> Result<Row> {
        let values = self.eval_all(scalars)?;
        self.new_row(values)
    }

    pub(crate) fn satisfies(&mut self, conditions: &[Scalar]) -> Result<bool> {
        for condition in conditions {
            if !condition.eval(self)?.is_true() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    pub(crate) fn new_row(&mut self, values: Vec<Value>) -> Result<Row> {
        self.charge_values(&values)?;
        Ok(values.into())
    }

    /// Checks a newly created value against the limits.
    pub(crate) fn admit(&mut self, value: Value) -> Result<Value> {
        check_value_size(value.bytes())?;
        self.charge(value.bytes() - size_of::<Value>())?;
        Ok(value)
    }

    pub(crate) fn charge_values(&mut self, values: &[Value]) -> Result<()> {
        self.charge_row(values.iter().map(Value::bytes).sum())
    }

    pub(crate) fn charge_row(&mut self, bytes: usize) -> Result<()> {
        self.charge(ROW_OVERHEAD_BYTES + bytes)
    }

    /// Records work, and periodically checks for a cancellation or timeout.
    pub(crate) fn tick(&mut self, bytes: usize) -> Result<()> {
        self.unchecked_work += bytes + size_of::<Value>();
        if self.unchecked_work < WORK_PER_CHECK {
            return Ok(());
        }
        self.unchecked_work = 0;
        self.session.check_interrupt()
    }

    fn charge(&mut self, bytes: usize) -> Result<()> {
        self.memory_bytes = self.memory_bytes.saturating_add(bytes);
        check_limit(self.memory_bytes, self.memory_bytes_max, "bytes of memory")?;
        self.tick(bytes)
    }
}

pub(crate) fn check_value_size(bytes: usize) -> Result<()> {
    check_limit(bytes, VALUE_BYTES_MAX, "bytes per value")
}
