//! Parses CREATE TABLE. `column` parses each column definition, and `option_list` the WITH clause.

use std::collections::BTreeSet;

use kalam_model::{AccessLevel, TableKind};
use sqlparser::tokenizer::Token;

use super::COLUMNS_MAX;
use super::column::{ParsedColumn, column};
use super::create_table_from::{self, NameList};
use crate::error::Error;
use crate::parse::constraint::{NewConstraint, NewRule, table_constraint};
use crate::parse::option_list;
use crate::statement::{CreateTable, CreateTableFrom, NewColumn, NewOptions, Statement};
use crate::token_reader::TokenReader;

/// Parses the rest of `CREATE [USER | SHARED | STREAM] TABLE`.
pub(crate) fn create_table(
    input: &mut TokenReader<'_>,
    kind: Option<TableKind>,
) -> Result<Statement, Error> {
    let if_exists = input.if_not_exists();
    let table = input.new_table("the name of a table")?;
    let (mut columns, mut names, mut source) = (Columns::default(), None, None);
    if create_table_from::has_query(input) {
        names = Some(NameList::read(input)?);
    } else if let Some(like) = create_table_from::like(input)? {
        source = Some(like);
    } else {
        columns.read(input)?;
    }
    let (kind, options) = kind_and_options(input, kind)?;
    let constraints = std::mem::take(&mut columns.constraints);
    let (columns, primary_key) = match names {
        Some(NameList { names, primary_key }) => {
            source = Some(create_table_from::query(input, names)?);
            (Vec::new(), primary_key)
        }
        None if source.is_some() => (Vec::new(), Vec::new()),
        None => columns.finish()?,
    };
    let create = CreateTable {
        table,
        if_exists,
        kind,
        columns,
        primary_key,
        constraints,
        options,
    };
    Ok(match source {
        None => Statement::CreateTable(Box::new(create)),
        Some(source) => Statement::CreateTableFrom(Box::new(CreateTableFrom { create, source })),
    })
}

/// Parses the optional WITH clause. `kind` is the table type that precedes TABLE, if any.
fn kind_and_options(
    input: &mut TokenReader<'_>,
    kind: Option<TableKind>,
) -> Result<(TableKind, NewOptions), Error> {
    let (written_kind, options) = if input.eat("WITH") {
        option_list::create_options(input)?
    } else {
        (None, NewOptions::default())
    };
    let kind = match (kind, written_kind) {
        (Some(kind), Some(other)) if kind != other => {
            return Err(Error::invalid(format!(
                "CREATE {kind} TABLE contradicts TYPE='{other}'"
            )));
        }
        (kind, written_kind) => kind.or(written_kind).unwrap_or(TableKind::User),
    };
    check_options(kind, &options)?;
    if kind == TableKind::Stream && options.ttl_seconds.is_none() {
        return Err(Error::invalid_with_hint(
            "a STREAM table needs TTL_SECONDS",
            "add WITH (TTL_SECONDS=30)",
        ));
    }
    Ok((kind, options))
}

/// Rejects options that do not apply to the table type. Public because ALTER TABLE does not state the type, so the
/// executor runs this check.
pub fn check_options(kind: TableKind, options: &NewOptions) -> Result<(), Error> {
    let reject = |present: bool, option: &str| match present {
        true => Err(Error::OptionValue {
            option: option.to_owned(),
            reason: format!("it does not apply to a {kind} table"),
        }),
        false => Ok(()),
    };
    let NewOptions {
        storage_id: _,
        flush_policy,
        deleted_retention_hours,
        ttl_seconds,
        access_level,
        write_level: _,
        use_user_storage,
        deletes_on_disconnect,
        retention_seconds,
        owner_column: _,
        owner_check: _,
        on_purge,
    } = options;
    let is_stream = kind == TableKind::Stream;
    reject(ttl_seconds.is_some() && !is_stream, "TTL_SECONDS")?;
    reject(*deletes_on_disconnect && !is_stream, "ON_DISCONNECT")?;
    reject(flush_policy.is_some() && is_stream, "FLUSH_POLICY")?;
    reject(
        retention_seconds.is_some() && is_stream,
        "RETENTION_SECONDS",
    )?;
    reject(on_purge.is_some() && kind != TableKind::Shared, "ON_PURGE")?;
    // In a STREAM table, tombstones expire together with the rows.
    reject(
        deleted_retention_hours.is_some() && is_stream,
        "DELETED_RETENTION_HOURS",
    )?;
    reject(
        *use_user_storage == Some(true) && kind != TableKind::User,
        "USE_USER_STORAGE",
    )?;
    let is_applicable = match (kind, access_level) {
        (TableKind::Shared, _) | (_, None | Some(AccessLevel::Private)) => true,
        (TableKind::Stream, Some(level)) => *level == AccessLevel::Public,
        (TableKind::User, Some(_)) => false,
    };
    reject(!is_applicable, "ACCESS_LEVEL")
}

/// The column definitions and constraints inside the parentheses of CREATE TABLE.
#[derive(Default)]
struct Columns {
    columns: Vec<NewColumn>,
    primary_key: Vec<String>,
    constraints: Vec<NewConstraint>,
}

impl Columns {
    fn read(&mut self, input: &mut TokenReader<'_>) -> Result<(), Error> {
        if let Some(word @ ("LIKE" | "CLONE")) = input.word(0).as_deref() {
            return Err(Error::unsupported_with_hint(
                format!("CREATE TABLE … {word}"),
                "use CREATE TABLE t (LIKE name), or CREATE TABLE t AS SELECT * FROM name",
            ));
        }
        input.expect_token(&Token::LParen)?;
        input.comma_separated(|input| self.read_element(input))?;
        input.expect_token(&Token::RParen)
    }

    fn read_element(&mut self, input: &mut TokenReader<'_>) -> Result<(), Error> {
        if let Some(constraint) = table_constraint(input)? {
            if let NewRule::PrimaryKey(names) = &constraint.rule {
                set_primary_key(&mut self.primary_key, names.clone())?;
                if constraint.name.is_none() {
                    return Ok(());
                }
            }
            self.constraints.push(constraint);
            return Ok(());
        }
        if let Some(element) = unsupported_element(input) {
            return Err(Error::unsupported(element));
        }
        let ParsedColumn { mut column, is_key } = column(input)?;
        self.constraints.append(&mut column.constraints);
        if is_key {
            set_primary_key(&mut self.primary_key, vec![column.name.clone()])?;
        }
        if self.columns.iter().any(|other| other.name == column.name) {
            return Err(Error::DuplicateColumn {
                column: column.name,
            });
        }
        Error::check_count(self.columns.len() + 1, COLUMNS_MAX, "columns")?;
        self.columns.push(column);
        Ok(())
    }

    fn finish(mut self) -> Result<(Vec<NewColumn>, Vec<String>), Error> {
        let primary_key = self.primary_key;
        let mut seen = BTreeSet::new();
        for name in &primary_key {
            if !seen.insert(name) {
                return Err(Error::invalid(format!(
                    "column '{name}' is specified more than once in PRIMARY KEY"
                )));
            }
            match self.columns.iter_mut().find(|column| column.name == *name) {
                Some(column) => column.nullable = false,
                None => {
                    return Err(Error::UnknownColumn {
                        column: name.clone(),
                    });
                }
            }
        }
        Ok((self.columns, primary_key))
    }
}

/// Sets the columns of the primary key, which a statement can declare only once.
pub(super) fn set_primary_key(key: &mut Vec<String>, names: Vec<String>) -> Result<(), Error> {
    if !key.is_empty() {
        return Err(Error::invalid_with_hint(
            "a table can have only one PRIMARY KEY",
            "for a composite key, use PRIMARY KEY (a, b)",
        ));
    }
    *key = names;
    Ok(())
}

/// Returns the keyword of the unsupported table element that comes next, if any. A column may be named after such a
/// keyword, but is then followed by its type, which is never a parenthesis.
pub(super) fn unsupported_element(input: &TokenReader<'_>) -> Option<&'static str> {
    if input.is("CONSTRAINT") && input.word(2).as_deref() == Some("EXCLUDE") {
        return Some("EXCLUDE");
    }
    let has_list = input.parser.peek_nth_token_ref(1).token == Token::LParen;
    let mut keywords = ["INDEX", "KEY", "EXCLUDE", "LIKE"].into_iter();
    keywords.find(|word| has_list && input.is(word))
}
