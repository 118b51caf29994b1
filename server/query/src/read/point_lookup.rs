//! Reads and writes by primary key that need no planner.
//!
//! Whatever is not understood here completely is left to the planner, whose answers these equal.

use std::sync::Arc;

use kalam_dialect::folded;
use kalam_engine::{Catalog, Table};
use kalam_model::{RowKey, Scope, TableKind};
use kalam_sql::ast::{self, SetExpr, TableFactor};
use kalam_sql::{Effort, EvalContext, Limit};
use kalam_store::Lookup;

use crate::context::read_view::Moment;
use crate::error::Error;
use crate::names::table_lookup;
use crate::output::result::{self, Answer};
use crate::prepared::primary_key_filter::KeyFilter;
use crate::prepared::row_projection::{KnownSeq, Output, mentions_seq};
use crate::prepared::single_table_plan::{Form, Plan, PointSelect};
use crate::prepared::statement_cache::Prepared;
use crate::request::statement_env::Call;
use crate::write_set::policy_checks::Required;
use crate::write_set::{Found, SliceId, Work};

/// A SELECT by key that is about to read its rows.
pub(crate) struct PointRead {
    pub table: Arc<Table>,
    pub scope: Scope,
    pub keys: Vec<RowKey>,
    plan: Arc<Plan>,
}

/// Answers a SELECT by key; `None` leaves it to others, also if the table is missing or hidden.
pub(crate) async fn select(
    call: &Call<'_>,
    moment: &Moment,
    prepared: &Prepared,
    query: &ast::Query,
) -> Result<Option<Answer>, Error> {
    let Some(mut read) = PointRead::open(call, &moment.catalog, prepared, query)? else {
        return Ok(None);
    };
    let reader = call.rights(moment).reader(&read.table, call.now);
    let reader = call.reading(reader).await?;
    // In the order of `_seq`, as every other way gives them. A key that cannot be read fails when its row is read.
    read.keys.sort_by_cached_key(|key| reader.seq_of(key).ok());
    read.answer(call, Source::Stored(&mut Lookup::new(reader)))
        .await
}

/// Where the rows of keys are found.
pub(crate) enum Source<'a> {
    Stored(&'a mut Lookup),
    /// With what a transaction has written so far, as far as the caller may read it.
    Pending(&'a mut Work, SliceId, &'a Required),
}

impl Source<'_> {
    async fn find(&mut self, key: &RowKey, upcoming: &[RowKey]) -> Result<Option<Found>, Error> {
        match self {
            Self::Stored(lookup) => Ok(lookup.by_key(key, upcoming).await?.map(Found::stored)),
            Self::Pending(work, id, required) => {
                let found = work.find(*id, key, upcoming).await?;
                Ok(found.filter(|found| required.admit(&found.row)))
            }
        }
    }
}

impl PointRead {
    /// `None` if the query is not of that form.
    pub fn open(
        call: &Call<'_>,
        catalog: &Catalog,
        prepared: &Prepared,
        query: &ast::Query,
    ) -> Result<Option<Self>, Error> {
        let [id] = prepared.plain_tables(&call.namespace, query) else {
            return Ok(None);
        };
        let Some((table, scope)) = table_lookup::readable(catalog, call.caller, id) else {
            return Ok(None);
        };
        let plan = prepared.plan(table, || Ok(compile(query, table)))?;
        let Form::Select(select) = &plan.form else {
            return Ok(None);
        };
        let Some(keys) = select.key.keys(call)? else {
            return Ok(None);
        };
        if let Some(limit) = select.limit
            && limit
                .rows(call.params)
                .is_none_or(|rows| rows < keys.len() as u64)
        {
            return Ok(None);
        }
        Ok(Some(Self {
            table: Arc::clone(table),
            scope,
            keys,
            plan,
        }))
    }

    /// Filters and encodes the rows of the keys.
    pub async fn answer(
        &self,
        call: &Call<'_>,
        mut source: Source<'_>,
    ) -> Result<Option<Answer>, Error> {
        let Form::Select(select) = &self.plan.form else {
            return Ok(None);
        };
        // One for all rows: they are read on a thread that every request shares.
        let context = call.eval_within(Effort::SMALL);
        let (mut encoded, mut count) = (Vec::with_capacity(256), 0);
        for (index, key) in self.keys.iter().enumerate() {
            let Some(found) = call
                .reading(source.find(key, &self.keys[index + 1..]))
                .await?
            else {
                continue;
            };
            call.check_time()?;
            match select.append(call, &context, &found, &mut encoded) {
                Ok(is_accepted) => count += u64::from(is_accepted),
                // A parameter has a type that only the planner handles, or too much text is compared.
                Err(Error::Sql(error)) if error.is_for_planner() => return Ok(None),
                Err(error) => return Err(error),
            }
            call.room.check(count, encoded.len())?;
        }
        Ok(Some(result::encoded_rows(
            &call.caller.user,
            select.output.columns(),
            encoded,
            count,
        )))
    }
}

impl PointSelect {
    /// Encodes a row if it fulfils the filter, and says whether it does.
    fn append(
        &self,
        call: &Call<'_>,
        context: &EvalContext<'_>,
        found: &Found,
        out: &mut Vec<u8>,
    ) -> Result<bool, Error> {
        let seq = KnownSeq::Known(found.seq_for(self.uses_seq)?);
        let is_accepted = self.key.accepts(found, context)?;
        if is_accepted {
            self.output.append(&found.row, seq, context, call, out)?;
        }
        Ok(is_accepted)
    }
}

/// The compiled form of a plain query of one table.
fn compile(query: &ast::Query, table: &Arc<Table>) -> Plan {
    let select = match query.body.as_ref() {
        SetExpr::Select(select) if table.def.kind != TableKind::Stream => {
            point_select(query, select, table)
        }
        _ => None,
    };
    Plan {
        table: Arc::clone(table),
        form: select.map_or(Form::Search, Form::Select),
    }
}

fn point_select(query: &ast::Query, select: &ast::Select, table: &Table) -> Option<PointSelect> {
    if query.order_by.is_some() {
        return None;
    }
    let limit = match &query.limit_clause {
        Some(clause) => Some(Limit::of(clause)?),
        None => None,
    };
    let alias = alias_of(select);
    // The planner finds the same mistakes and words them for whole queries.
    let key = KeyFilter::compile(select.selection.as_ref()?, table, alias.as_deref()).ok()??;
    let output = Output::compile(&select.projection, table, alias.as_deref()).ok()?;
    output.is_plain(&select.projection).then_some(PointSelect {
        key,
        output,
        uses_seq: mentions_seq(select),
        limit,
    })
}

fn alias_of(select: &ast::Select) -> Option<String> {
    match select.from.first().map(|from| &from.relation) {
        Some(TableFactor::Table { alias, .. }) => alias.as_ref().map(|alias| folded(&alias.name)),
        _ => None,
    }
}
