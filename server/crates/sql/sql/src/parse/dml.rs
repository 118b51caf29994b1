//! Converts sqlparser's AST of INSERT, UPDATE and DELETE into statements. Every AST field is either used or rejected,
//! so no clause is silently ignored.

mod cte_writes;
mod set_clause;
mod sources;

use std::collections::BTreeSet;

use kalam_model::object_name::IDENTIFIER_BYTES_MAX;
use kalam_model::object_name::check_name;
use sqlparser::ast::{
    self, ConflictTarget, Expr, ObjectName, ObjectNamePart, OnConflictAction, OnInsert, SetExpr,
};
use sqlparser::ast::{TableFactor, TableObject, TableWithJoins, UpdateTableFromKind, With};
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::TokenWithSpan;

use crate::error::Error;
use crate::functions::syntax::without_parentheses;
use crate::limit_clause::Limit;
use crate::parser_dialect::KalamDialect;
use crate::query_allowlist::{
    check_column, check_expr, check_query, check_returning, check_write, reject_if,
};
use crate::statement::{
    Cell, ConflictAction, Delete, Insert, InsertSource, OnConflict, Statement, TableRef, Update,
    WriteLimit,
};
use crate::token_reader::{TokenReader, fold};
use crate::tokenize::Tokens;
use crate::tokenize::standard_syntax::OVERRIDING;
use cte_writes::{convert_cte_writes, has_cte_writes};
use set_clause::convert_assignments;
use sources::{in_scope_of, write_sources};

/// Parses an INSERT, UPDATE or DELETE, starting at the keyword. `parse` is sqlparser's method for that keyword.
pub(crate) fn write<'a>(
    input: &mut TokenReader<'a>,
    parse: fn(&mut Parser<'a>, TokenWithSpan) -> Result<ast::Statement, ParserError>,
) -> Result<Statement, Error> {
    let keyword = input.parser.next_token();
    let parsed = parse(&mut input.parser, keyword);
    let mut write = input.map_parser_error(parsed)?;
    read_returning_after_limit(input, &mut write)?;
    input.alias.tree(&mut write);
    if input.summary.has_parenthesis
        && let Some(call) = super::call::of_write(&mut write, &input.overriding)
    {
        return Ok(call);
    }
    super::assertions::check_statement(input, &write)?;
    convert(None, write)
}

/// Parses a query or a write that starts with WITH.
pub(crate) fn with(input: &mut TokenReader<'_>) -> Result<Statement, Error> {
    let mut query = input.query()?;
    if let SetExpr::Insert(write) | SetExpr::Update(write) | SetExpr::Delete(write) =
        query.body.as_mut()
    {
        read_returning_after_limit(input, write)?;
        input.alias.tree(write);
    } else if !has_cte_writes(&query) {
        if let Some(call) = super::call::of_query(&query, &input.overriding) {
            return Ok(call);
        }
        super::assertions::check_statement(input, &*query)?;
        input.locking_clause = super::transaction::take_locking_clauses(&mut query)?;
        return convert_query(query);
    }
    if let Some(call) = super::call::of_write(&mut *query, &input.overriding) {
        return Ok(call);
    }
    super::assertions::check_statement(input, &*query)?;
    if has_cte_writes(&query)
        && let Some(with) = query.with.take()
    {
        return convert_cte_writes(with, query);
    }
    convert_query(query)
}

/// Converts a query whose body may be a write.
fn convert_query(mut query: Box<ast::Query>) -> Result<Statement, Error> {
    match *query.body {
        SetExpr::Insert(write) | SetExpr::Update(write) | SetExpr::Delete(write) => {
            convert(query.with, write)
        }
        _ => {
            check_query(&mut query)?;
            Ok(Statement::Select(query))
        }
    }
}

fn convert(with: Option<With>, write: ast::Statement) -> Result<Statement, Error> {
    match write {
        ast::Statement::Insert(insert) => convert_insert(with, insert),
        ast::Statement::Update(update) => convert_update(with, update),
        ast::Statement::Delete(delete) => convert_delete(with, delete),
        _ => Err(Error::unsupported("INSERT into a directory")),
    }
}

fn convert_insert(mut with: Option<With>, mut insert: ast::Insert) -> Result<Statement, Error> {
    let is_overriding = |clause: &mut Vec<Expr>| matches!(&clause[..], [Expr::Value(only)] if matches!(&only.value, ast::Value::SingleQuotedString(text) if text == OVERRIDING));
    let overrides_identity = insert.partitioned.take_if(is_overriding).is_some();
    check_insert(&insert)?;
    if with.is_some() {
        check_write(&mut with, &mut insert)?;
    }
    let ast::Insert {
        table,
        table_alias,
        columns,
        source,
        on,
        returning,
        ..
    } = insert;
    let TableObject::TableName(table) = table else {
        return Err(Error::unsupported(
            "INSERT into something that is not a table",
        ));
    };
    let columns = columns
        .iter()
        .map(column_name)
        .collect::<Result<Vec<_>, _>>()?;
    check_distinct(&columns)?;
    let table = table_ref(&table)?;
    let source = source.map(|source| convert_source(source, columns.len()));
    let source = match source.transpose()? {
        Some(InsertSource::Query(query)) => InsertSource::Query(in_scope_of(with.take(), query)),
        Some(values) => values,
        // DEFAULT VALUES. The columns after the first get their defaults too.
        None => InsertSource::Values(vec![vec![Cell::Default]]),
    };
    Ok(Statement::Insert(Box::new(Insert {
        with,
        table,
        alias: table_alias.map(insert_alias).transpose()?,
        source,
        columns,
        overrides_identity,
        conflict: on.map(convert_conflict).transpose()?,
        returning: convert_returning(returning)?,
    })))
}

fn insert_alias(alias: ast::TableAliasWithoutColumns) -> Result<String, Error> {
    let name = fold(&alias.alias);
    check_name(&name)?;
    if name == "excluded" {
        return Err(Error::invalid(
            "the alias `excluded` is reserved for the row that ON CONFLICT excludes",
        ));
    }
    Ok(name)
}

/// Rejects the INSERT clauses that KalamDB does not support.
fn check_insert(insert: &ast::Insert) -> Result<(), Error> {
    let ast::Insert {
        insert_token: _,
        optimizer_hints,
        or,
        ignore,
        into,
        table: _,
        table_alias,
        columns: _,
        overwrite,
        source: _,
        assignments,
        partitioned,
        after_columns,
        has_table_keyword,
        on: _,
        returning: _,
        output,
        replace_into,
        priority,
        insert_alias,
        settings,
        format_clause,
        multi_table_insert_type,
        multi_table_into_clauses,
        multi_table_when_clauses,
        multi_table_else_clause,
    } = insert;
    reject_if(!optimizer_hints.is_empty(), "an optimizer hint")?;
    if or.is_some() || *replace_into {
        return Err(Error::unsupported_with_hint("INSERT OR …", UPSERT_HINT));
    }
    reject_if(*ignore, "INSERT IGNORE")?;
    reject_if(*overwrite, "INSERT OVERWRITE")?;
    if !*into {
        return Err(Error::invalid("INSERT needs INTO"));
    }
    reject_if(*has_table_keyword, "TABLE after INSERT INTO")?;
    reject_if(
        table_alias.as_ref().is_some_and(|alias| !alias.explicit) || insert_alias.is_some(),
        "an alias without AS in INSERT",
    )?;
    reject_if(!assignments.is_empty(), "INSERT … SET")?;
    reject_if(
        partitioned.is_some() || !after_columns.is_empty(),
        "PARTITION",
    )?;
    reject_if(output.is_some(), "OUTPUT")?;
    reject_if(priority.is_some(), "a priority modifier in INSERT")?;
    reject_if(settings.is_some(), "SETTINGS")?;
    reject_if(format_clause.is_some(), "FORMAT")?;
    reject_if(
        multi_table_insert_type.is_some()
            || !multi_table_into_clauses.is_empty()
            || !multi_table_when_clauses.is_empty()
            || multi_table_else_clause.is_some(),
        "INSERT into several tables",
    )
}

const UPSERT_HINT: &str = "use INSERT … ON CONFLICT (key) DO UPDATE SET … or DO NOTHING";

/// Converts the VALUES list or query of an INSERT. `columns` is 0 if the statement has no column list.
fn convert_source(mut source: Box<ast::Query>, columns: usize) -> Result<InsertSource, Error> {
    check_query(&mut source)?;
    let is_plain =
        source.with.is_none() && source.order_by.is_none() && source.limit_clause.is_none();
    if !is_plain || !matches!(*source.body, SetExpr::Values(_)) {
        return Ok(InsertSource::Query(source));
    }
    let SetExpr::Values(values) = *source.body else {
        return Err(Error::unsupported("this source of INSERT"));
    };
    let width = match (columns, values.rows.first()) {
        (0, Some(row)) => row.content.len(),
        (columns, _) => columns,
    };
    let mut rows = Vec::with_capacity(values.rows.len());
    for (index, row) in values.rows.into_iter().enumerate() {
        let found = row.content.len();
        if found != width {
            return Err(Error::invalid(format!(
                "row {} of VALUES has {found} value(s), expected {width}",
                index + 1
            )));
        }
        rows.push(row.content.into_iter().map(cell).collect());
    }
    Ok(InsertSource::Values(rows))
}

/// Converts an assigned value. sqlparser parses a bare `DEFAULT` as a column name, so it is recognized here.
fn cell(expr: Expr) -> Cell {
    match expr {
        Expr::Identifier(name)
            if name.quote_style.is_none() && name.value.eq_ignore_ascii_case("default") =>
        {
            Cell::Default
        }
        expr => Cell::Expr(expr),
    }
}

fn convert_conflict(on: OnInsert) -> Result<OnConflict, Error> {
    let OnInsert::OnConflict(ast::OnConflict {
        conflict_target,
        action,
    }) = on
    else {
        return Err(Error::unsupported_with_hint(
            "ON DUPLICATE KEY UPDATE",
            UPSERT_HINT,
        ));
    };
    let (mut target, mut constraint) = (Vec::new(), None);
    let (mut expressions, mut predicate) = (Vec::new(), None);
    match conflict_target {
        None => {}
        Some(ConflictTarget::Columns(columns)) => {
            for column in &columns {
                target.push(simple_column(std::slice::from_ref(column))?);
            }
        }
        Some(ConflictTarget::OnConstraint(ref name))
            if let [ObjectNamePart::Identifier(text)] = &name.0[..]
                && text.quote_style == Some('\'') =>
        {
            let (keys, condition) = index_target(&text.value)?;
            predicate = condition;
            for key in keys {
                match without_parentheses(&key) {
                    Expr::Identifier(column) => target.push(fold(column)),
                    _ => expressions.push(key),
                }
            }
        }
        Some(ConflictTarget::OnConstraint(name)) => match identifiers(&name)?.as_slice() {
            [name] => {
                let name = constraint.insert(crate::fold(name));
                name.truncate(name.floor_char_boundary(IDENTIFIER_BYTES_MAX));
            }
            _ => {
                return Err(Error::invalid(
                    "the name of a constraint cannot be qualified",
                ));
            }
        },
    }
    check_distinct(&target)?;
    let action = match action {
        OnConflictAction::DoNothing => ConflictAction::Nothing,
        OnConflictAction::DoUpdate(ast::DoUpdate {
            assignments,
            mut selection,
        }) => {
            if target.is_empty() && expressions.is_empty() && constraint.is_none() {
                return Err(Error::invalid(
                    "ON CONFLICT DO UPDATE needs the key columns: ON CONFLICT (key)",
                ));
            }
            selection.as_mut().map_or(Ok(()), check_expr)?;
            ConflictAction::Update {
                assignments: convert_assignments(assignments)?,
                filter: selection,
            }
        }
    };
    Ok(OnConflict {
        target,
        expressions,
        predicate,
        constraint,
        action,
    })
}

/// Parses the keys and the predicate of a conflict target that the tokenizer has put into a string.
fn index_target(text: &str) -> Result<(Vec<Expr>, Option<Expr>), Error> {
    const TARGET_BYTES_MAX: usize = 16 << 10;
    Error::check_count(text.len(), TARGET_BYTES_MAX, "bytes in a conflict target")?;
    let dialect = KalamDialect::default();
    let mut input = TokenReader::new(&dialect, Tokens::read(&dialect, text)?.list);
    let mut read = || {
        let keys = input.parenthesized_list(TokenReader::expr)?;
        let predicate = input.after("WHERE", TokenReader::expr)?;
        input.expect_end().map(|()| (keys, predicate))
    };
    // The position of a syntax error would be one in the string.
    read().map_err(|error| match error {
        Error::Syntax { message, .. } => Error::invalid(format!("in ON CONFLICT: {message}")),
        other => other,
    })
}

fn convert_returning(
    returning: Option<Vec<ast::SelectItem>>,
) -> Result<Vec<ast::SelectItem>, Error> {
    let mut items = returning.unwrap_or_default();
    check_returning(&mut items)?;
    Ok(items)
}

fn convert_update(mut with: Option<With>, mut update: ast::Update) -> Result<Statement, Error> {
    if with.is_some() || update.from.is_some() {
        check_write(&mut with, &mut update)?;
    }
    let ast::Update {
        update_token: _,
        optimizer_hints,
        table,
        assignments,
        from,
        mut selection,
        returning,
        output,
        or,
        order_by,
        limit,
    } = update;
    reject_if(!optimizer_hints.is_empty(), "an optimizer hint")?;
    let from = match from {
        None => Vec::new(),
        Some(UpdateTableFromKind::AfterSet(from)) => from,
        Some(UpdateTableFromKind::BeforeSet(_)) => {
            return Err(Error::invalid("FROM must come after SET in UPDATE"));
        }
    };
    reject_if(output.is_some(), "OUTPUT")?;
    reject_if(or.is_some(), "UPDATE OR …")?;
    selection.as_mut().map_or(Ok(()), check_expr)?;
    let (table, alias) = target(table, "UPDATE")?;
    Ok(Statement::Update(Box::new(Update {
        sources: write_sources(with, from, &table, alias.as_deref())?,
        table,
        alias,
        limit: convert_limit(order_by, limit, "UPDATE")?,
        assignments: convert_assignments(assignments)?,
        filter: selection,
        returning: convert_returning(returning)?,
    })))
}

fn convert_delete(mut with: Option<With>, mut delete: ast::Delete) -> Result<Statement, Error> {
    if with.is_some() || delete.using.is_some() {
        check_write(&mut with, &mut delete)?;
    }
    let ast::Delete {
        delete_token: _,
        optimizer_hints,
        tables,
        from,
        using,
        mut selection,
        returning,
        output,
        order_by,
        limit,
    } = delete;
    reject_if(!optimizer_hints.is_empty(), "an optimizer hint")?;
    reject_if(!tables.is_empty(), "DELETE from several tables")?;
    reject_if(output.is_some(), "OUTPUT")?;
    selection.as_mut().map_or(Ok(()), check_expr)?;
    let (ast::FromTable::WithFromKeyword(mut from) | ast::FromTable::WithoutKeyword(mut from)) =
        from;
    let table = match (from.pop(), from.is_empty()) {
        (Some(table), true) => table,
        _ => return Err(Error::unsupported("DELETE from several tables")),
    };
    let (table, alias) = target(table, "DELETE")?;
    Ok(Statement::Delete(Box::new(Delete {
        sources: write_sources(with, using.unwrap_or_default(), &table, alias.as_deref())?,
        table,
        alias,
        filter: selection,
        limit: convert_limit(order_by, limit, "DELETE")?,
        returning: convert_returning(returning)?,
    })))
}

fn convert_limit(
    mut order_by: Vec<ast::OrderByExpr>,
    limit: Option<Expr>,
    statement: &str,
) -> Result<Option<WriteLimit>, Error> {
    let Some(limit) = limit else {
        reject_if(
            !order_by.is_empty(),
            &format!("ORDER BY without LIMIT in {statement}"),
        )?;
        return Ok(None);
    };
    for term in &mut order_by {
        reject_if(term.with_fill.is_some(), "WITH FILL")?;
        // In a query, a number is the position of a result column.
        if matches!(term.expr, Expr::Value(_)) {
            return Err(Error::invalid(format!(
                "ORDER BY in {statement} needs a column or an expression, not a constant"
            )));
        }
        check_expr(&mut term.expr)?;
    }
    let rows = Limit::read(&limit)?.ok_or_else(|| {
        Error::invalid(format!(
            "LIMIT in {statement} must be a non-negative integer or a parameter"
        ))
    })?;
    Ok(Some(WriteLimit { order_by, rows }))
}

/// Parses a RETURNING clause after the ORDER BY and LIMIT of an UPDATE or DELETE, where MariaDB and CockroachDB have it.
/// sqlparser expects it before them, as SQLite does.
pub(super) fn read_returning_after_limit(
    input: &mut TokenReader<'_>,
    write: &mut ast::Statement,
) -> Result<(), Error> {
    if let ast::Statement::Update(ast::Update { returning, .. })
    | ast::Statement::Delete(ast::Delete { returning, .. }) = write
        && returning.is_none()
        && input.eat("RETURNING")
    {
        *returning = Some(input.comma_separated(|input| {
            let item = input.parser.parse_select_item();
            input.map_parser_error(item)
        })?);
    }
    Ok(())
}

/// Returns the single target table of a statement, and its alias.
pub(crate) fn target(
    table: TableWithJoins,
    statement: &str,
) -> Result<(TableRef, Option<String>), Error> {
    reject_if(!table.joins.is_empty(), &format!("JOIN in {statement}"))?;
    let TableFactor::Table {
        name,
        alias,
        args,
        with_hints,
        version,
        with_ordinality,
        partitions,
        json_path,
        sample,
        index_hints,
    } = table.relation
    else {
        return Err(Error::invalid(format!(
            "{statement} needs the name of a table"
        )));
    };
    if args.is_some() && super::all_users::is_all_users(&name) {
        return Err(Error::unsupported_with_hint(
            format!("`all_users` as the table of {statement}"),
            "all_users only reads, and cannot be live: change all users' rows with EXECUTE FOR ALL USERS (…), and follow their changes with a topic",
        ));
    }
    reject_if(args.is_some(), &format!("a table function in {statement}"))?;
    reject_if(
        !with_hints.is_empty() || !index_hints.is_empty(),
        "a table hint",
    )?;
    reject_if(version.is_some(), "a table version")?;
    reject_if(with_ordinality, "WITH ORDINALITY")?;
    reject_if(!partitions.is_empty(), "PARTITION")?;
    reject_if(json_path.is_some(), "a JSON path after a table name")?;
    reject_if(sample.is_some(), "TABLESAMPLE")?;
    let alias = match alias {
        None => None,
        Some(alias) => {
            reject_if(
                !alias.columns.is_empty() || alias.at.is_some(),
                &format!("column aliases in {statement}"),
            )?;
            Some(fold(&alias.name))
        }
    };
    Ok((table_ref(&name)?, alias))
}

fn identifiers(name: &ObjectName) -> Result<Vec<ast::Ident>, Error> {
    name.0
        .iter()
        .map(|part| match part {
            ObjectNamePart::Identifier(ident) if ident.quote_style != Some('\'') => {
                check_name(&ident.value)?;
                Ok(ident.clone())
            }
            _ => Err(Error::invalid("expected a name")),
        })
        .collect()
}

fn table_ref(name: &ObjectName) -> Result<TableRef, Error> {
    match identifiers(name)?.as_slice() {
        [table] => Ok(TableRef {
            namespace: None,
            name: fold(table),
        }),
        [namespace, table] => Ok(TableRef {
            namespace: Some(fold(namespace)),
            name: fold(table),
        }),
        _ => Err(Error::invalid(format!(
            "`{name}` has too many parts: expected namespace.table"
        ))),
    }
}

fn column_name(name: &ObjectName) -> Result<String, Error> {
    simple_column(&identifiers(name)?)
}

fn simple_column(parts: &[ast::Ident]) -> Result<String, Error> {
    check_column(parts)?;
    match parts {
        [column] => {
            check_name(&column.value)?;
            Ok(fold(column))
        }
        _ => Err(Error::invalid(
            "a column name cannot be qualified with a table here",
        )),
    }
}

pub(super) fn check_distinct(columns: &[String]) -> Result<(), Error> {
    let mut seen = BTreeSet::new();
    match columns.iter().find(|column| !seen.insert(*column)) {
        Some(column) => Err(Error::DuplicateColumn {
            column: column.clone(),
        }),
        None => Ok(()),
    }
}
