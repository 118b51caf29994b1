//! The plan of a live query that is re-executed: the SELECT with the columns that identify and sort its rows, and the
//! cheapest way to get its next result.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use arrow::datatypes::DataType as ArrowType;
use futures::StreamExt as _;
use kalam_engine::live::{QueryRows, RESULT_BYTES_MAX, RESULT_ROWS_MAX, ResultLayout};
use kalam_engine::{IdGenerator, ReadView};
use kalam_link_core::{DataType, ErrorCode, Value};
use kalam_model::{Change, DeclaredType, Field, HiddenType, Row};
use kalam_query_runtime::Error;
use kalam_query_runtime::output::{arrow_conversion, json_encoding};
use kalam_sql::ast;
use kalam_store::arrow_types::SEQ_COLUMN;
use kalam_store::key_encoding::encode_tuple;
use serde_json::Value as Json;

use super::counters::Counters;
use super::result_columns::unused_name;
use super::row_identity::{self, RowIdentity};
use crate::prepared::direct_plan::DirectPlan;
use crate::read::fallback::Fallback;
use crate::request::statement_env::StatementEnv;

/// The column that numbers the rows with equal keys.
const NUMBER_COLUMN: &str = "_row";

/// A live query, planned for one version of its tables and views.
pub(super) struct LivePlan {
    query: ast::Query,
    direct: DirectPlan,
    layout: Arc<ResultLayout>,
    /// Whether the last column, which is also the last of the key, is [`NUMBER_COLUMN`].
    is_numbered: bool,
    counters: Option<Counters>,
}

/// A query with the description of its result.
struct Described {
    query: ast::Query,
    direct: DirectPlan,
    fields: Vec<Field>,
    /// The columns of lists, structs and maps.
    nested: BTreeSet<usize>,
    /// The columns that clients would sort differently from the server.
    unsortable: BTreeSet<usize>,
}

impl LivePlan {
    pub(super) async fn new(env: &StatementEnv<'_>, query: &ast::Query) -> Result<Self, Error> {
        let original = describe(env, query.clone()).await?;
        check_names(&original.fields)?;
        let selected = original.fields.len();
        let (described, mut identity) = identify(env, original).await?;
        let Described {
            query,
            direct,
            mut fields,
            nested,
            ..
        } = described;
        // Without a key, clients identify a row by `_seq`, which must then be the server's.
        identity.is_numbered |=
            identity.key.is_empty() && fields.iter().any(|field| field.name == SEQ_COLUMN);
        let mut counters = None;
        if identity.is_numbered {
            let names = Vec::from_iter(fields.iter().map(|field| field.name.clone()));
            identity.key.push(fields.len());
            let name = unused_name(NUMBER_COLUMN, &names);
            fields.push(Field::new(name, DataType::Int, fields.len()).not_null());
        } else {
            counters = Counters::compile(&env.catalog(), &env.namespace, &query, &fields);
        }
        Ok(Self {
            query,
            direct,
            layout: Arc::new(ResultLayout {
                fields,
                selected,
                key: identity.key,
                order_by: identity.order_by,
                nested,
            }),
            is_numbered: identity.is_numbered,
            counters,
        })
    }

    /// Executes the query in the read view of `env`.
    pub(super) async fn run(&mut self, env: &StatementEnv<'_>) -> Result<QueryRows, Error> {
        let view = env.read_view();
        if !self.direct.is_current(&view.catalog) {
            // An index was created or dropped.
            self.direct = DirectPlan::compile(&view.catalog, &env.namespace, &self.query);
        }
        let values = (self.direct.run(env, &view).await?).and_then(|rows| rows.values());
        let values = match values {
            Ok(values) => values,
            Err(fallback) => Box::pin(self.fall_back(env, &view, fallback)).await?,
        };
        let bytes = values.iter().map(|row| arrow_conversion::row_bytes(row));
        check_size(values.len(), bytes.sum())?;
        let mut rows = Vec::from_iter(values.into_iter().map(Row));
        if let (true, [key @ .., _]) = (self.is_numbered, self.layout.key.as_slice()) {
            number_equal_keys(&mut rows, key);
        }
        if let Some(counters) = &mut self.counters {
            counters.reset(env, &view, &rows).await?;
        }
        let layout = Arc::clone(&self.layout);
        Ok(QueryRows { layout, rows })
    }

    /// Applies changes to the last result. Returns `None` if the query must be executed instead.
    pub(super) fn update(
        &mut self,
        changes: &[Arc<Change>],
        params: &[Json],
        ids: &IdGenerator,
    ) -> Option<QueryRows> {
        let rows = self.counters.as_mut()?.update(changes, params, ids)?;
        let layout = Arc::clone(&self.layout);
        Some(QueryRows { layout, rows })
    }

    async fn fall_back(
        &self,
        env: &StatementEnv<'_>,
        view: &ReadView,
        fallback: Fallback,
    ) -> Result<Vec<Vec<Value>>, Error> {
        let fields = &self.layout.fields;
        let fields = &fields[..fields.len() - usize::from(self.is_numbered)];
        let result = (self.direct).fall_back(env, view, &self.query, fallback);
        let mut stream = result.await?.stream;
        let (mut rows, mut bytes) = (Vec::new(), 0);
        while let Some(batch) = stream.next().await {
            let batch = batch?;
            check_size(rows.len() + batch.num_rows(), bytes)?;
            let row_bytes_max = env.state.limits.streamed_row_bytes_max();
            for part in json_encoding::split_batch(batch, row_bytes_max)? {
                for row in arrow_conversion::rows_of(fields, &part)? {
                    bytes += arrow_conversion::row_bytes(&row);
                    rows.push(row);
                }
                check_size(rows.len(), bytes)?;
            }
        }
        Ok(rows)
    }
}

async fn describe(env: &StatementEnv<'_>, query: ast::Query) -> Result<Described, Error> {
    let mut described = Described {
        direct: DirectPlan::compile(&env.catalog(), &env.namespace, &query),
        query,
        fields: Vec::new(),
        nested: BTreeSet::new(),
        unsortable: BTreeSet::new(),
    };
    if let Some(plain) = described.direct.query_for(env.caller)
        && plain.keeps_types(&env.eval())
    {
        described.fields.clone_from(&plain.fields);
        let has_own_order = |field: &&Field| {
            matches!(
                field.declared,
                Some(DeclaredType::Enum(_) | DeclaredType::Interval)
            ) || field.data_type.value_type() == DataType::Json
                || field.hidden == Some(HiddenType::Json)
        };
        described.unsortable.extend(
            plain
                .fields
                .iter()
                .filter(has_own_order)
                .map(|field| field.index),
        );
        return Ok(described);
    }
    let (runner, context) = (&env.state.runner, env.context());
    let planned = runner
        .describe(env.caller, &described.query, &context)
        .await?;
    for (column, field) in planned.schema.fields().iter().enumerate() {
        let arrow = field.data_type();
        if arrow.is_nested() {
            described.nested.insert(column);
        }
        // The type of a column that holds JSON may be TEXT.
        if arrow.is_nested()
            || (planned.sorts_json && arrow.is_string())
            || matches!(planned.fields[column].declared, Some(DeclaredType::Enum(_)))
            || matches!(arrow, ArrowType::Interval(_) | ArrowType::Duration(_))
        {
            described.unsortable.insert(column);
        }
    }
    described.fields = planned.fields;
    Ok(described)
}

/// Returns the query to execute, and the identity of its rows. If clients cannot sort the rows by their values, the
/// rows are identified by their position.
async fn identify(
    env: &StatementEnv<'_>,
    original: Described,
) -> Result<(Described, RowIdentity), Error> {
    let mut query = original.query.clone();
    let identity = row_identity::add_columns(&mut query, &original.fields, &original.direct, env);
    let Some(identity) = identity else {
        return Ok((original, RowIdentity::by_position()));
    };
    let mut extended = None;
    if query != original.query {
        match describe(env, query).await {
            Ok(described) => extended = Some(described),
            // For example, a semi join has no columns of its right table.
            Err(error)
                if matches!(error.code(), ErrorCode::InvalidSql | ErrorCode::Unsupported) =>
            {
                return Ok((original, RowIdentity::by_position()));
            }
            Err(error) => return Err(error),
        }
    }
    let unsortable = &extended.as_ref().unwrap_or(&original).unsortable;
    if (identity.order_by.iter()).any(|term| unsortable.contains(&term.column)) {
        return Ok((original, RowIdentity::by_position()));
    }
    Ok((extended.unwrap_or(original), identity))
}

/// Rejects duplicate column names, because a live row is an object with one field per column.
fn check_names(fields: &[Field]) -> Result<(), Error> {
    let mut names = BTreeSet::new();
    match fields.iter().find(|field| !names.insert(&field.name)) {
        None => Ok(()),
        Some(field) => Err(Error::Sql(kalam_sql::Error::Invalid {
            message: format!(
                "the live query has more than one column named `{}`",
                field.name
            ),
            hint: Some("give each column its own name with AS"),
        })),
    }
}

fn check_size(rows: usize, bytes: usize) -> Result<(), Error> {
    let limit = if rows > RESULT_ROWS_MAX {
        format!("{RESULT_ROWS_MAX} rows")
    } else if bytes > RESULT_BYTES_MAX {
        format!("{RESULT_BYTES_MAX} bytes")
    } else {
        return Ok(());
    };
    Err(Error::Shared {
        kind: None,
        code: ErrorCode::ResultTooLarge,
        message: format!(
            "the result of a live join or aggregate has more than {limit}: add a filter or a LIMIT"
        ),
    })
}

/// Appends to each row the number of earlier rows with the same values in the `key` columns.
fn number_equal_keys(rows: &mut [Row], key: &[usize]) {
    let mut counts: HashMap<Vec<u8>, i32> = HashMap::new();
    for row in rows {
        let values = encode_tuple(key.iter().map(|column| &row.0[*column]));
        let count = counts.entry(values).or_default();
        row.0.push(Value::Int(*count));
        *count += 1;
    }
}
