//! Evaluates a fragment: as a compiled expression if possible, and otherwise as a statement with parameters.

use std::sync::{Arc, Weak};

use arrow::array::RecordBatch;
use kalam_link_core::{BytesEncoding, DataType, Value, quote};
use kalam_model::Role;
use kalam_model::connector::Schedule;
use kalam_model::routine::ValueType;
use kalam_model::{DeclaredType, Field, TableId};
use kalam_query::prepared::statement_cache::Prepared;
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::context::statement_context::CteResult;
use kalam_query_runtime::output::arrow_conversion::batch_of;
use kalam_query_runtime::{Error, system};
use kalam_routines::conditions::{ambiguous, error};
use kalam_routines::fragment::Claim;
use kalam_routines::fragment::{Fragment, FragmentKind, Inputs, RoutineCall, Source, parameter};
use kalam_routines::values::{
    Column, Datum, Rows, convert_row, not_a_record, record_to_json, row_bytes,
};
use kalam_sql::{EvalContext, RowValues, ScanBudget};
use serde_json::Value as Json;

use super::host::Wanted;
use super::interpreter::Interpreter;

/// The memory that a transaction needs for a statement, apart from its values.
const STATEMENT_BYTES: usize = 1 << 10;

/// The result of a fragment or of a program.
pub(super) enum Output {
    Value(Datum),
    /// An array, with the type of its elements.
    Array(Value, DataType),
    Rows(Rows),
}

impl Interpreter<'_, '_> {
    pub(super) async fn value_as(
        &mut self,
        fragment: &Fragment,
        data_type: DataType,
    ) -> Result<Value, Error> {
        let column = Column::new("", Some(ValueType::Fixed(data_type)));
        let value = self.datum_for(fragment, &column).await?.into_scalar()?;
        column.convert(value, self.env.time_zone())
    }

    /// Evaluates an expression whose value is assigned to `target`.
    pub(super) async fn datum_for(
        &mut self,
        fragment: &Fragment,
        target: &Column,
    ) -> Result<Datum, Error> {
        match self.typed_datum(fragment).await? {
            (Datum::Scalar(value), element @ Some(_)) => {
                target.adapt_array(value, element).map(Datum::Scalar)
            }
            (datum, _) => Ok(datum),
        }
    }

    /// Evaluates an expression. Also returns the type of its elements, if it is an array.
    pub(super) async fn typed_datum(
        &mut self,
        fragment: &Fragment,
    ) -> Result<(Datum, Option<DataType>), Error> {
        let (mut datum, element) = match (fragment.only_variable(), fragment.only_call()) {
            (Some(slot), _) => (
                self.frame.slots[slot].clone(),
                self.frame.program.variables[slot].column.element(),
            ),
            (_, Some(call)) => self.call_for_datum(call).await?,
            _ => match self.output(fragment, Wanted::First(2)).await? {
                Output::Value(datum) => (datum, None),
                Output::Array(value, element) => (Datum::Scalar(value), Some(element)),
                Output::Rows(rows) => {
                    let element = rows.columns.first().and_then(Column::element);
                    (Datum::Scalar(single_value(rows)?), element)
                }
            },
        };
        if fragment.kind == FragmentKind::RecordChoice
            && !matches!(datum, Datum::Scalar(Value::Null))
        {
            let chosen = fragment
                .holes
                .iter()
                .find_map(|hole| match (&hole.source, &datum) {
                    (Source::RecordSlot(slot), Datum::Scalar(Value::BigInt(number)))
                        if *slot as i64 == *number =>
                    {
                        Some(*slot)
                    }
                    _ => None,
                });
            datum = self.frame.slots[chosen.ok_or_else(not_a_record)?].clone();
        }
        self.unmeasured_bytes += datum.memory_bytes();
        Ok((datum, element))
    }

    /// Runs a statement.
    pub(super) async fn rows(
        &mut self,
        fragment: &Fragment,
        wanted: Wanted,
    ) -> Result<Rows, Error> {
        let rows = match fragment.only_call() {
            Some(call) => self.call(call).await?,
            None => match self.output(fragment, wanted).await? {
                Output::Rows(rows) => rows,
                Output::Array(value, element) => {
                    let column = Column {
                        declared: Some(DeclaredType::array_of(element)),
                        ..Column::new("?column?", None)
                    };
                    Rows::new(Arc::new([column]), vec![vec![value]])
                }
                Output::Value(datum) => Rows::new(
                    Arc::new([Column::new("?column?", None)]),
                    vec![vec![datum.into_scalar()?]],
                ),
            },
        };
        self.unmeasured_bytes += rows.rows.iter().map(|row| row_bytes(row)).sum::<usize>();
        Ok(rows)
    }

    async fn output(&mut self, fragment: &Fragment, wanted: Wanted) -> Result<Output, Error> {
        let mut inputs = self.inputs(fragment)?;
        // Each round computes the call whose result the expression has needed.
        while fragment.may_be_expression()
            && let Some(expr) = &fragment.bind(&inputs).expr
        {
            let row = RowValues {
                current: &inputs.values,
                ..RowValues::NONE
            };
            let params = self.request_params(fragment)?;
            let outcome = expr.eval(
                &row,
                &EvalContext {
                    params,
                    ..self.env.eval_within(ScanBudget::SMALL)
                },
            );
            match outcome {
                Ok(value) if let Some(element) = expr.root.ty.element() => {
                    return Ok(Output::Array(value, element));
                }
                Ok(value) => return Ok(Output::Value(Datum::Scalar(value))),
                Err(kalam_sql::Error::MissingParameter { index }) => {
                    self.resolve(fragment, &mut inputs, index - 1).await?
                }
                // The planner has its own threads for long computations.
                Err(error) if error.needs_planner() => break,
                Err(error) => return Err(error.into()),
            }
        }
        Box::pin(self.run_as_statement(fragment, inputs, wanted)).await
    }

    /// Reads the variables of a fragment. Its calls are pending.
    pub(super) fn inputs(&mut self, fragment: &Fragment) -> Result<Inputs, Error> {
        for (relation, column) in &fragment.absent_columns {
            if self.has_column(fragment, relation, column) {
                return Err(ambiguous(column));
            }
        }
        let (mut inputs, mut bytes) = (Inputs::default(), 0);
        inputs.zone = self.env.time_zone();
        for (number, hole) in fragment
            .holes
            .iter()
            .enumerate()
            .filter(|(_, hole)| !hole.is_table())
        {
            let start = inputs.values.len();
            match &hole.source {
                Source::Claim(claim) => {
                    inputs.push(number, claim_value(self.env, *claim)?, Some(DataType::Text))
                }
                Source::Setting {
                    name,
                    is_missing_ok,
                } => {
                    let value = self
                        .env
                        .caller
                        .settings
                        .as_ref()
                        .and_then(|settings| settings.get(name));
                    if value.is_none() && !is_missing_ok {
                        return Err(error(
                            "undefined_object",
                            format!("unrecognized configuration parameter \"{name}\""),
                        ));
                    }
                    inputs.push(
                        number,
                        value.cloned().map_or(Value::Null, Value::Text),
                        Some(DataType::Text),
                    );
                }
                Source::Call(call) => {
                    inputs.push_pending(number, self.value_type_of(call)?);
                    let shape = &super::calls::find(self.env, call)?.program.result;
                    if let ([only], false) = (&*shape.columns, shape.is_record) {
                        inputs.note_declared(only);
                    }
                }
                _ => {
                    let decoded = self.frame.arrays.len();
                    let context = self.env.eval();
                    self.frame.read(fragment, number, &context, &mut inputs)?;
                    let added = self.frame.arrays[decoded..].iter();
                    self.unmeasured_bytes += added.map(|array| array.bytes).sum::<usize>();
                }
            }
            bytes += row_bytes(&inputs.values[start..]);
            self.check_memory(bytes)?;
        }
        Ok(inputs)
    }

    /// Looks a column up in a relation that the compiler did not know, or that the body's DDL can have changed.
    fn has_column(&self, fragment: &Fragment, relation: &TableId, column: &str) -> bool {
        let (env, catalog) = (self.env, self.env.catalog());
        if fragment.kind == FragmentKind::CatalogCondition {
            let queries = env.state.catalog_queries.get().and_then(Weak::upgrade);
            return queries.is_some_and(|queries| queries.has_column(relation, column));
        }
        if catalog.is_taken(relation) {
            return kalam_routines::compile::may_have_column(&catalog, relation, column);
        }
        match system::fields_of(env.caller, relation.namespace.as_str(), &relation.name) {
            Some(fields) => fields.iter().any(|field| field.name == column),
            None => {
                *relation.name == *Schedule::BATCH
                    && env.batch.is_some_and(|batch| batch.has_column(column))
            }
        }
    }

    async fn resolve(
        &mut self,
        fragment: &Fragment,
        inputs: &mut Inputs,
        index: usize,
    ) -> Result<(), Error> {
        let call = pending_call(fragment, inputs, index)
            .ok_or(Error::internal("an expression has read a missing input"))?;
        inputs.resolve(index, self.call_for_value(call).await?);
        self.check_memory(row_bytes(&inputs.values))
    }

    /// Returns the result of a call inside an expression, where a record is a JSON object.
    pub(super) async fn call_for_value(&mut self, call: &RoutineCall) -> Result<Value, Error> {
        Ok(match self.call_for_datum(call).await?.0 {
            Datum::Scalar(value) => value,
            Datum::Record(columns, values) => record_to_json(&columns, &values, &self.env.eval())?,
        })
    }

    /// Runs every remaining call once, and then the statement.
    async fn run_as_statement(
        &mut self,
        fragment: &Fragment,
        mut inputs: Inputs,
        wanted: Wanted,
    ) -> Result<Output, Error> {
        for index in 0..inputs.values.len() {
            if let Some(call) = pending_call(fragment, &inputs, index) {
                self.check_can_run_once(fragment, call)?;
                self.resolve(fragment, &mut inputs, index).await?;
            }
        }
        if fragment.kind == FragmentKind::CatalogCondition {
            return self.catalog_condition(fragment, &inputs).await;
        }
        let (mut tables, mut bytes) = (Vec::new(), row_bytes(&inputs.values));
        for hole in &fragment.holes {
            if let (Source::Call(call), true) = (&hole.source, hole.is_table()) {
                let (fields, batch) = to_batch(self.call(call).await?)?;
                bytes += batch.get_array_memory_size();
                self.check_memory(bytes)?;
                tables.push(CteResult::new(&fields, vec![batch])?);
            }
        }
        self.unmeasured_bytes += STATEMENT_BYTES + bytes;
        let (binding, mut params) = (
            fragment.bind(&inputs),
            self.request_params(fragment)?.to_vec(),
        );
        for value in inputs.values {
            params.push(parameter(value)?);
        }
        let prepared = Prepared::of_binding(&binding, self.frame.program.public)?;
        let env = StatementEnv {
            cte_results: &tables,
            ..statement_env(self.env, prepared, &binding.sql, &params)
        };
        if fragment.has_row_calls {
            let rounds = self.run_in_rounds(fragment, env, prepared, wanted);
            return Box::pin(rounds).await.map(Output::Rows);
        }
        self.host.run(env, prepared, wanted).await.map(Output::Rows)
    }

    /// Runs a statement that is not a fragment.
    pub(super) async fn run_text(
        &mut self,
        sql: &str,
        params: &[Json],
        wanted: Wanted,
    ) -> Result<Rows, Error> {
        let mut parsed = kalam_sql::parse_with(sql, params, self.env.catalog().public_schema())?;
        kalam_sql::Error::check_count(parsed.len(), 1, "statements in the string of EXECUTE")?;
        let prepared = Prepared::new(parsed.pop().ok_or(kalam_sql::Error::Empty)?);
        self.host
            .run(
                statement_env(self.env, &prepared, sql, params),
                &prepared,
                wanted,
            )
            .await
    }

    async fn catalog_condition(
        &mut self,
        fragment: &Fragment,
        inputs: &Inputs,
    ) -> Result<Output, Error> {
        let literal = |value: &Value| match parameter(value.clone())? {
            Json::String(text) => Ok(quote::literal(&text)),
            other => Ok(other.to_string()),
        };
        let literals: Vec<String> = inputs
            .values
            .iter()
            .map(literal)
            .collect::<Result<_, Error>>()?;
        let (env, sql) = (
            self.env,
            fragment.to_sql(inputs, |index| literals[index].clone()),
        );
        let catalog = env.state.catalog_queries.get().and_then(Weak::upgrade);
        let catalog = catalog.ok_or_else(|| Error::unsupported("pg_catalog on this server"))?;
        let outcome = env
            .with_deadline(catalog.is_true(env.state, env.caller, &env.namespace, &sql))
            .await?;
        let is_true = outcome.map_err(|error| Error::Forwarded(Box::new(error)))?;
        Ok(Output::Value(Datum::Scalar(Value::Boolean(is_true))))
    }

    pub(super) fn request_params(&self, fragment: &Fragment) -> Result<&[Json], Error> {
        let index = fragment.parameters;
        self.env
            .params
            .get(..index)
            .ok_or_else(|| kalam_sql::Error::MissingParameter { index }.into())
    }
}

/// Returns the environment for a statement of a body. `system.queries` keeps showing the client's statement, because users
/// may not read bodies. Only a statement that commits by itself needs its own text, with which it can be forwarded.
fn statement_env<'e>(
    outer: &StatementEnv<'e>,
    prepared: &'e Prepared,
    sql: &'e str,
    params: &'e [Json],
) -> StatementEnv<'e> {
    let mut env = StatementEnv {
        params,
        cte_results: &[],
        ..outer.clone()
    };
    if env.read_view.is_none() && env.caller.routine.is_none() {
        env.sql = prepared.parsed.text(sql);
    }
    (env.meta.settings.bytes, env.meta.input_rows) = (BytesEncoding::default(), None);
    env
}

fn pending_call<'f>(
    fragment: &'f Fragment,
    inputs: &Inputs,
    index: usize,
) -> Option<&'f RoutineCall> {
    let (hole, input) = inputs.types.get(index)?;
    match &fragment.holes[*hole].source {
        Source::Call(call) if input.is_pending => Some(call),
        _ => None,
    }
}

pub(super) fn single_value(mut rows: Rows) -> Result<Value, Error> {
    if rows.columns.len() > 1 {
        return Err(error("syntax_error", "an expression must have one column"));
    }
    if rows.count > 1 {
        return Err(kalam_sql::Error::SeveralRows.into());
    }
    let value = rows.rows.pop().and_then(|mut row| row.pop());
    Ok(value
        .zip(rows.columns.first())
        .map_or(Value::Null, |(value, column)| column.read(value)))
}

/// Converts rows to Arrow, in which all decimals of a column have the same scale.
pub(super) fn to_batch(rows: Rows) -> Result<(Vec<Field>, RecordBatch), Error> {
    let fields = rows.fields();
    let columns = Column::of_fields(&fields);
    let rows: Result<Vec<_>, _> = rows
        .rows
        .into_iter()
        .map(|row| convert_row(&columns, row, kalam_sql::Zone::UTC))
        .collect();
    let (_, batch) = batch_of(&fields, &rows?)?;
    Ok((fields, batch))
}

fn claim_value(env: &StatementEnv<'_>, claim: Claim) -> Result<Value, Error> {
    // A sign-in procedure that runs as a service has no signed-in user, and therefore no token.
    if env.caller.is_hook && env.caller.role != Role::User {
        return Ok(Value::Null);
    }
    if matches!(claim, Claim::Email) && env.caller.agent.is_some() && env.caller.routine.is_none() {
        return Err(Error::permission_denied(
            "an agent cannot read the user's account",
        ));
    }
    let account = env.state.engine.users().get(&env.caller.user)?;
    let text = match claim {
        Claim::Email => account.as_deref().and_then(|user| user.verified_email()),
        Claim::Role if env.caller.role == Role::User => Some("authenticated"),
        Claim::Role => Some("service_role"),
        Claim::Subject => Some(env.caller.user.as_str()),
    };
    Ok(text.map_or(Value::Null, |text| Value::Text(text.to_owned())))
}
