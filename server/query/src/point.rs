//! Reads and writes by primary key that need no planner: of rows whose keys are named, and of pages in key order.
//!
//! Whatever is not understood here completely is left to the planner, whose answers these equal.

mod page;

use std::sync::Arc;

use kalam_engine::{Catalog, Table};
use kalam_link_core::SeqId;
use kalam_model::{Row, RowKey, Scope, TableKind};
use kalam_sql::ast::{self, GroupByExpr, SelectFlavor, SetExpr, TableFactor};
use kalam_sql::statement::TableRef;
use kalam_sql::{ColumnScope, Effort, EvalContext, Expr, Limit, PointFilter, RowValues};
use kalam_store::{Lookup, Slice, SliceReader, key};

use crate::cache::Prepared;
use crate::call::Call;
use crate::context::Moment;
use crate::dml::plan::{Form, Plan};
use crate::dml::returning::{KnownSeq, Output, mentions_seq};
use crate::dml::work::{Found, SliceId, Work};
use crate::error::Error;
use crate::result::{self, Answer};
use crate::visible::folded;

pub(crate) use page::PageSelect;

/// A filter that names rows by their whole key.
pub(crate) struct KeyFilter {
    key: PointFilter,
    rest: Conditions,
    uses_seq: bool,
}

/// What rows must fulfil besides where they lie.
pub(crate) struct Conditions(Vec<Expr>);

/// A SELECT by key.
pub(crate) struct PointSelect {
    key: KeyFilter,
    output: Output,
    uses_seq: bool,
    /// Must be at least as many rows as keys are named.
    limit: Option<Limit>,
}

impl KeyFilter {
    /// `None` if a scan has to find the rows.
    pub fn compile(
        filter: &ast::Expr,
        table: &Table,
        alias: Option<&str>,
    ) -> Result<Option<Self>, Error> {
        let Some(key) = kalam_sql::primary_key_lookup(filter, &table.def, alias) else {
            return Ok(None);
        };
        let scope = ColumnScope::Table {
            table: &table.def,
            alias,
        };
        let rest = Conditions::compile(&key.rest, &scope)?;
        Ok(rest.map(|rest| Self {
            key,
            rest,
            uses_seq: mentions_seq(filter),
        }))
    }

    /// The keys that are named, each once and in order. `None` if only a comparison by the planner can tell.
    pub fn keys(&self, call: &Call<'_>) -> Result<Option<Vec<RowKey>>, Error> {
        let Some(keys) = self.key.keys(&call.eval())? else {
            return Ok(None);
        };
        Ok(keys
            .iter()
            .map(|values| key::encode_key(&values.iter().collect::<Vec<_>>()))
            .collect())
    }

    /// Whether the row fulfils the rest of the filter. The planner may find out instead if the error
    /// [is for it](kalam_sql::Error::is_for_planner).
    pub fn accepts(&self, found: &Found, context: &EvalContext<'_>) -> Result<bool, Error> {
        let seq = found.seq_for(self.uses_seq)?;
        Ok(self.rest.accept(&found.row, seq, context)?)
    }
}

impl Conditions {
    /// `None` if the planner has to evaluate one of them.
    pub fn compile(parts: &[ast::Expr], scope: &ColumnScope<'_>) -> Result<Option<Self>, Error> {
        let mut compiled = Vec::with_capacity(parts.len());
        for part in parts {
            match kalam_sql::compile(part, scope) {
                Ok(part) => compiled.push(part),
                Err(kalam_sql::Error::NotSimple(_)) => return Ok(None),
                Err(error) => return Err(error.into()),
            }
        }
        Ok(Some(Self(compiled)))
    }

    pub fn accept(
        &self,
        row: &Row,
        seq: SeqId,
        context: &EvalContext<'_>,
    ) -> Result<bool, kalam_sql::Error> {
        let values = RowValues::new(&row.0, seq);
        for part in &self.0 {
            if !part.is_true(&values, context)? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// A table that the caller may read, with the compiled query.
struct Target {
    table: Arc<Table>,
    scope: Scope,
    plan: Arc<Plan>,
}

/// A SELECT by key that is about to read its rows.
pub(crate) struct PointRead {
    pub table: Arc<Table>,
    pub scope: Scope,
    pub keys: Vec<RowKey>,
    plan: Arc<Plan>,
}

/// Answers a SELECT by key, or of a page in key order; `None` leaves it to the planner, also if the table is missing or
/// hidden.
pub(crate) async fn select(
    call: &Call<'_>,
    prepared: &Prepared,
    query: &ast::Query,
) -> Result<Option<Answer>, Error> {
    if prepared.point_table(query).is_none() {
        return Ok(None);
    }
    let Moment { snapshot, catalog } = call.moment();
    let Some(target) = Target::open(call, &catalog, prepared, query)? else {
        return Ok(None);
    };
    let slice = Slice::new(target.table.def.number, &target.scope);
    let reader = SliceReader::new(&snapshot, &target.table.layouts, slice, call.now);
    if let Form::Page(page) = &target.plan.form {
        return Box::pin(page.answer(call, &reader)).await;
    }
    let Some(read) = PointRead::new(call, target)? else {
        return Ok(None);
    };
    read.answer(call, Source::Stored(&mut Lookup::new(reader)))
        .await
}

/// Where the rows of keys are found.
pub(crate) enum Source<'a> {
    Stored(&'a mut Lookup),
    /// With what a transaction has written so far.
    Pending(&'a mut Work, SliceId),
}

impl Source<'_> {
    async fn find(&mut self, key: &RowKey, upcoming: &[RowKey]) -> Result<Option<Found>, Error> {
        match self {
            Self::Stored(lookup) => Ok(lookup.by_key(key, upcoming).await?.map(Found::stored)),
            Self::Pending(work, id) => work.find(*id, key, upcoming).await,
        }
    }
}

impl Target {
    fn open(
        call: &Call<'_>,
        catalog: &Catalog,
        prepared: &Prepared,
        query: &ast::Query,
    ) -> Result<Option<Self>, Error> {
        let Some(reference) = prepared.point_table(query) else {
            return Ok(None);
        };
        let Some(table) = prepared
            .table_id(&call.namespace, reference)
            .and_then(|id| catalog.table(id))
        else {
            return Ok(None);
        };
        let Ok(scope) = call.caller.may_read(&table.def) else {
            return Ok(None);
        };
        Ok(Some(Self {
            table: Arc::clone(table),
            scope,
            plan: prepared.plan(table, || compile(query, table))?,
        }))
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
        match Target::open(call, catalog, prepared, query)? {
            Some(target) => Self::new(call, target),
            None => Ok(None),
        }
    }

    fn new(call: &Call<'_>, target: Target) -> Result<Option<Self>, Error> {
        let Form::Select(select) = &target.plan.form else {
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
        let Target { table, scope, plan } = target;
        Ok(Some(Self {
            table,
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
        let mut rows = Rows::new(call, &select.key.rest, &select.output, 256);
        for (index, key) in self.keys.iter().enumerate() {
            let Some(found) = call
                .reading(source.find(key, &self.keys[index + 1..]))
                .await?
            else {
                continue;
            };
            let seq = found.seq_for(select.uses_seq)?;
            if rows.add(&found.row, seq)?.is_none() {
                return Ok(None);
            }
        }
        Ok(Some(rows.answer()))
    }
}

/// The answer, row by row.
struct Rows<'a, 'c> {
    call: &'a Call<'c>,
    /// One for all rows: they are read on a thread that every request shares.
    context: EvalContext<'c>,
    conditions: &'a Conditions,
    output: &'a Output,
    encoded: Vec<u8>,
    count: u64,
}

impl<'a, 'c> Rows<'a, 'c> {
    fn new(
        call: &'a Call<'c>,
        conditions: &'a Conditions,
        output: &'a Output,
        bytes: usize,
    ) -> Self {
        Self {
            call,
            context: call.eval_within(Effort::SMALL),
            conditions,
            output,
            encoded: Vec::with_capacity(bytes),
            count: 0,
        }
    }

    /// Adds a row if it fulfils the conditions, and says whether it does. `None` leaves the query to the planner: a
    /// parameter turned out to have a type that only it handles, or too much text is compared.
    fn add(&mut self, row: &Row, seq: SeqId) -> Result<Option<bool>, Error> {
        self.call.check_time()?;
        match self.append(row, seq) {
            Ok(accepted) => {
                self.count += u64::from(accepted);
                self.call.room.check(self.count, self.encoded.len())?;
                Ok(Some(accepted))
            }
            Err(Error::Sql(error)) if error.is_for_planner() => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn append(&mut self, row: &Row, seq: SeqId) -> Result<bool, Error> {
        let accepted = self.conditions.accept(row, seq, &self.context)?;
        if accepted {
            let (seq, room) = (KnownSeq::Known(seq), &self.call.room);
            self.output
                .append(row, seq, &self.context, room, &mut self.encoded)?;
        }
        Ok(accepted)
    }

    fn answer(self) -> Answer {
        let columns = self.output.columns();
        result::encoded_rows(&self.call.caller.user, columns, self.encoded, self.count)
    }
}

/// The compiled form of a query for which [`table_of`] named the table.
pub(crate) fn compile(query: &ast::Query, table: &Arc<Table>) -> Result<Plan, Error> {
    let form = match query.body.as_ref() {
        SetExpr::Select(select) if table.def.kind != TableKind::Stream => {
            if let Some(select) = point_select(query, select, table) {
                Form::Select(select)
            } else if let Some(page) = PageSelect::compile(query, select, table) {
                Form::Page(page)
            } else {
                Form::Planned
            }
        }
        _ => Form::Planned,
    };
    Ok(Plan {
        table: Arc::clone(table),
        form,
    })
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

/// The one table of a query that has nothing but a projection, a filter, an order and a limit.
pub(crate) fn table_of(query: &ast::Query) -> Option<TableRef> {
    let ast::Query {
        with: None,
        body,
        order_by: _,
        limit_clause: _,
        fetch: None,
        locks,
        for_clause: None,
        settings: None,
        format_clause: None,
        pipe_operators,
    } = query
    else {
        return None;
    };
    let SetExpr::Select(select) = body.as_ref() else {
        return None;
    };
    if !locks.is_empty() || !pipe_operators.is_empty() {
        return None;
    }
    let ast::Select {
        select_token: _,
        optimizer_hints,
        distinct: None,
        select_modifiers: None,
        top: None,
        top_before_distinct: _,
        projection: _,
        exclude: None,
        into: None,
        from,
        lateral_views,
        prewhere: None,
        selection: _,
        connect_by,
        group_by: GroupByExpr::Expressions(groups, modifiers),
        cluster_by,
        distribute_by,
        sort_by,
        having: None,
        named_window,
        qualify: None,
        window_before_qualify: _,
        value_table_mode: None,
        flavor: SelectFlavor::Standard,
    } = select.as_ref()
    else {
        return None;
    };
    let plain = optimizer_hints.is_empty()
        && lateral_views.is_empty()
        && connect_by.is_empty()
        && groups.is_empty()
        && modifiers.is_empty()
        && cluster_by.is_empty()
        && distribute_by.is_empty()
        && sort_by.is_empty()
        && named_window.is_empty();
    let [from] = from.as_slice() else { return None };
    if !plain || !from.joins.is_empty() {
        return None;
    }
    plain_table(&from.relation)
}

fn plain_table(relation: &TableFactor) -> Option<TableRef> {
    let TableFactor::Table {
        name,
        alias,
        args: None,
        with_hints,
        version: None,
        with_ordinality: false,
        partitions,
        json_path: None,
        sample: None,
        index_hints,
    } = relation
    else {
        return None;
    };
    let renames = alias
        .as_ref()
        .is_some_and(|alias| !alias.columns.is_empty() || alias.at.is_some());
    if renames || !with_hints.is_empty() || !partitions.is_empty() || !index_hints.is_empty() {
        return None;
    }
    let parts = name
        .0
        .iter()
        .map(|part| part.as_ident().map(folded))
        .collect::<Option<Vec<_>>>()?;
    match <[String; 2]>::try_from(parts) {
        Ok([namespace, name]) => Some(TableRef {
            namespace: Some(namespace),
            name,
        }),
        Err(parts) => {
            let [name] = <[String; 1]>::try_from(parts).ok()?;
            Some(TableRef {
                namespace: None,
                name,
            })
        }
    }
}
