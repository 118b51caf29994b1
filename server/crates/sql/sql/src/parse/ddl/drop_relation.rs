//! Parses DROP TABLE and DROP VIEW.

use kalam_model::TableKind;

use crate::error::Error;
use crate::statement::{DropBehavior, DropList, Statement};
use crate::token_reader::TokenReader;

/// The maximum number of names in one statement. Each is dropped by its own command.
const NAMES_MAX: usize = 1_000;

/// Parses the rest of `DROP [USER | SHARED | STREAM] TABLE`.
pub(crate) fn drop_table(
    input: &mut TokenReader<'_>,
    kind: Option<TableKind>,
) -> Result<Statement, Error> {
    let tables = drop_list(input)?;
    Ok(Statement::DropTable { tables, kind })
}

/// Parses the rest of `DROP VIEW`.
pub(crate) fn drop_view(input: &mut TokenReader<'_>) -> Result<Statement, Error> {
    drop_list(input).map(Statement::DropView)
}

fn drop_list(input: &mut TokenReader<'_>) -> Result<DropList, Error> {
    let if_exists = input.if_exists();
    let names = input.comma_separated(|input| input.table("a name"))?;
    Error::check_count(names.len(), NAMES_MAX, "names in one DROP statement")?;
    let behavior = if input.eat("CASCADE") {
        DropBehavior::Cascade
    } else {
        input.eat("RESTRICT");
        DropBehavior::Restrict
    };
    if input.is("PURGE") {
        return Err(Error::unsupported("PURGE in DROP"));
    }
    Ok(DropList {
        names,
        if_exists,
        behavior,
    })
}
