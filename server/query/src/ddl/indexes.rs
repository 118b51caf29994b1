//! CREATE INDEX, DROP INDEX and SHOW INDEXES.

use kalam_engine::Table;
use kalam_model::name::IDENTIFIER_BYTES_MAX;
use kalam_model::{Action, DataType, IndexColumn, IndexDef, IndexNumber, IndexState, TableKind};
use kalam_sql::index::{CreateIndex, IndexStatement};
use kalam_sql::statement::{IfExists, TableRef};

use crate::call::Call;
use crate::ddl::{require, tables};
use crate::dml::plan;
use crate::error::Error;
use crate::resolve;
use crate::result::{self, Answer};
use crate::system::indexes;

const COLUMNS_MAX: usize = 16;

/// Of one table. Every write pays for each.
const INDEXES_MAX: usize = 32;

pub(crate) async fn run(call: &Call<'_>, statement: &IndexStatement) -> Result<Answer, Error> {
    match statement {
        IndexStatement::Create(statement) => create(call, statement).await,
        IndexStatement::Drop { index, if_exists } => remove(call, index, *if_exists).await,
        IndexStatement::Show { table } => show(call, table.as_ref()),
    }
}

/// Answers when the index is ready, whoever began it.
async fn create(call: &Call<'_>, statement: &CreateIndex) -> Result<Answer, Error> {
    require(call, Action::ChangeTable)?;
    let (engine, table) = (
        &call.inner.engine,
        tables::changeable(call, &statement.table)?,
    );
    let index = definition(call, &table, statement)?;
    let namespace = &table.def.id.namespace;
    let full_name = format!("{namespace}.{}", index.name);
    match engine.create_index(&table, index).await {
        Ok(job) => {
            call.audit("CREATE_INDEX", &full_name, "begun").await?;
            call.completion(&job).await?;
            Ok(call.message(format!("Index '{full_name}' created successfully")))
        }
        Err(kalam_engine::Error::Exists { name, .. })
            if statement.if_exists == IfExists::Ignore =>
        {
            if let Some((table, index)) = engine.catalog().index(namespace, &name)
                && index.state == IndexState::Building
            {
                call.completion(&engine.index_job(table, index)?).await?;
            }
            Ok(call.message(format!("Index '{full_name}' already exists")))
        }
        Err(error) => Err(error.into()),
    }
}

fn definition(call: &Call<'_>, table: &Table, statement: &CreateIndex) -> Result<IndexDef, Error> {
    let def = &table.def;
    if def.kind == TableKind::Stream {
        return Err(Error::WrongKind {
            name: def.id.to_string(),
            actual: def.kind.as_str(),
            expected: "USER or SHARED",
        });
    }
    let name = statement
        .name
        .clone()
        .map_or_else(|| default_name(table, statement), Ok)?;
    if statement.columns.len() > COLUMNS_MAX {
        return Err(Error::definition(
            name,
            format!("an index has at most {COLUMNS_MAX} columns"),
        ));
    }
    if table
        .indexes
        .iter()
        .filter(|index| index.name != name)
        .count()
        >= INDEXES_MAX
    {
        return Err(Error::definition(
            name,
            format!("a table has at most {INDEXES_MAX} indexes"),
        ));
    }
    let mut index = IndexDef {
        number: IndexNumber(0),
        table: def.number,
        name,
        columns: Vec::new(),
        is_unique: statement.is_unique,
        state: IndexState::Building,
        created_at: call.now,
    };
    for named in &statement.columns {
        let column = &def.columns[plan::column(&named.name, table)?];
        if matches!(column.data_type, DataType::Json | DataType::Embedding(_)) {
            return Err(Error::definition(
                index.name,
                format!(
                    "column '{}' of type {} cannot be indexed",
                    column.name, column.data_type
                ),
            ));
        }
        if index.has_column(column.id) {
            return Err(Error::ColumnTwice {
                column: column.name.clone(),
            });
        }
        index.columns.push(IndexColumn {
            id: column.id,
            is_descending: named.is_descending,
        });
    }
    Ok(index)
}

/// As in PostgreSQL, `messages_room_id_idx`, and with `_key` if it is unique. It is never cut or numbered, so that IF NOT EXISTS
/// finds the index that the same statement made.
fn default_name(table: &Table, statement: &CreateIndex) -> Result<String, Error> {
    let columns =
        Vec::from_iter(statement.columns.iter().map(|column| column.name.as_str())).join("_");
    let name = format!(
        "{}_{columns}_{}",
        table.def.id.name,
        if statement.is_unique { "key" } else { "idx" }
    );
    if name.len() > IDENTIFIER_BYTES_MAX {
        return Err(Error::definition(
            &table.def.id,
            "the index needs a name: one made of its columns would be too long",
        ));
    }
    Ok(name)
}

async fn remove(
    call: &Call<'_>,
    reference: &TableRef,
    if_exists: IfExists,
) -> Result<Answer, Error> {
    require(call, Action::ChangeTable)?;
    let (catalog, namespace) = (
        call.catalog(),
        reference
            .namespace
            .as_deref()
            .unwrap_or(call.namespace.as_str()),
    );
    let name = format!("{namespace}.{}", reference.name);
    let mut suggestion = None;
    for table in catalog
        .tables()
        .filter(|table| call.caller.sees(&table.def))
    {
        let Some(index) = table
            .indexes
            .iter()
            .find(|index| index.name == reference.name)
        else {
            continue;
        };
        if table.def.id.namespace.as_str() != namespace {
            suggestion = Some(format!("{}.{}", table.def.id.namespace, index.name));
            continue;
        }
        match call.inner.engine.drop_index(index).await {
            Err(kalam_engine::Error::IndexNotFound(_)) => break,
            dropped => dropped?,
        }
        call.audit("DROP_INDEX", &name, "success").await?;
        return Ok(call.message(format!("Index '{name}' dropped successfully")));
    }
    match if_exists {
        IfExists::Ignore => Ok(call.message(format!("Index '{name}' not found"))),
        IfExists::Fail => Err(Error::IndexNotFound { name, suggestion }),
    }
}

/// Of one table, or of all that the caller may see.
fn show(call: &Call<'_>, reference: Option<&TableRef>) -> Result<Answer, Error> {
    let catalog = call.catalog();
    let rows = match reference {
        Some(reference) => indexes::rows_of(&*resolve::visible_table(
            &catalog,
            call.caller,
            &call.namespace,
            reference,
        )?),
        None => indexes::visible_rows(&catalog, call.caller),
    };
    Ok(result::rows(
        &call.caller.user,
        result::fields(indexes::COLUMNS),
        &rows,
    ))
}
