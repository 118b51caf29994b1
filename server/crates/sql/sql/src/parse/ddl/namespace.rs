//! Parses CREATE, ALTER and DROP NAMESPACE. SCHEMA is a synonym.

use kalam_model::Namespace;

use crate::error::Error;
use crate::statement::{IfExists, Statement};
use crate::token_reader::TokenReader;

/// Parses the rest of `CREATE NAMESPACE`.
pub(crate) fn create_namespace(input: &mut TokenReader<'_>) -> Result<Statement, Error> {
    let if_exists = input.if_not_exists();
    // Migration tools make sure that `public` exists. An empty namespace with that name would hide their tables.
    let name = match if_exists {
        IfExists::Ignore => input.namespace("the name of a namespace")?,
        IfExists::Fail => input.name("the name of a namespace")?,
    };
    Namespace::new_for_user(&name)?;
    if input.is("AUTHORIZATION") {
        return Err(Error::unsupported_with_hint(
            "AUTHORIZATION",
            "remove the clause: a namespace has no owner",
        ));
    }
    Ok(Statement::CreateNamespace { name, if_exists })
}

/// Parses the rest of `ALTER NAMESPACE`.
pub(crate) fn alter_namespace(input: &mut TokenReader<'_>) -> Result<Statement, Error> {
    let name = input.namespace("the name of a namespace")?;
    input.expect("SET")?;
    input.expect("DESCRIPTION")?;
    if input.eat("NULL") {
        return Ok(Statement::AlterNamespace {
            name,
            description: None,
        });
    }
    let description = Some(input.string("a description")?);
    Ok(Statement::AlterNamespace { name, description })
}

/// Parses the rest of `DROP NAMESPACE`.
pub(crate) fn drop_namespace(input: &mut TokenReader<'_>) -> Result<Statement, Error> {
    let if_exists = input.if_exists();
    let name = input.name("the name of a namespace")?;
    let cascade = !input.eat("RESTRICT") && input.eat("CASCADE");
    Ok(Statement::DropNamespace {
        name,
        if_exists,
        cascade,
    })
}
