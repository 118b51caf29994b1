//! Parses CREATE EXTENSION and DROP EXTENSION.

use crate::error::Error;
use crate::statement::IfExists;
use crate::token_reader::TokenReader;

/// The extension that always exists.
pub const PLPGSQL: &str = "plpgsql";

/// The name, the version and the built-in part of each supported extension. Clients infer features from pgvector's version,
/// and this one has HNSW but only the type `vector`.
pub const EXTENSIONS: [(&str, &str, &str); 6] = [
    (PLPGSQL, "1.0", "the language"),
    (
        "vector",
        "0.5.0",
        "the type vector, its indexes, and the operators <->, <=> and <#>",
    ),
    ("citext", "1.6", "the type citext"),
    ("unaccent", "1.1", "the function unaccent()"),
    (
        "pgcrypto",
        "1.3",
        "digest(), gen_random_bytes() and gen_random_uuid()",
    ),
    ("uuid-ossp", "1.1", "uuid_generate_v4() as a default"),
];

/// The functions that a call can qualify with any schema, because an extension can be created anywhere.
pub(crate) const FUNCTIONS: [&str; 6] = [
    "cosine_distance",
    "digest",
    "gen_random_bytes",
    "gen_random_uuid",
    "inner_product",
    "unaccent",
];

/// The schema in which Supabase creates extensions. Its scripts assume that the schema exists.
pub const SUPABASE_SCHEMA: &str = "extensions";

/// A statement that changes the list of extensions.
#[derive(Clone, Debug, PartialEq)]
pub enum ExtensionStatement {
    Create {
        name: String,
        if_exists: IfExists,
        namespace: Option<String>,
    },
    Drop {
        name: String,
        if_exists: IfExists,
    },
}

/// Parses the rest of CREATE EXTENSION.
pub(super) fn create(input: &mut TokenReader<'_>) -> Result<ExtensionStatement, Error> {
    let if_exists = input.if_not_exists();
    let name = name(input)?;
    input.eat("WITH");
    let namespace = input.after("SCHEMA", |input| input.namespace("the name of a namespace"))?;
    // No supported extension requires another.
    input.eat("CASCADE");
    Ok(ExtensionStatement::Create {
        name,
        if_exists,
        namespace,
    })
}

/// Parses the rest of DROP EXTENSION.
pub(super) fn drop(input: &mut TokenReader<'_>) -> Result<ExtensionStatement, Error> {
    let if_exists = input.if_exists();
    let name = name(input)?;
    if name == PLPGSQL || input.is("CASCADE") {
        return Err(Error::unsupported(
            "DROP EXTENSION with CASCADE or for plpgsql",
        ));
    }
    Ok(ExtensionStatement::Drop { name, if_exists })
}

fn name(input: &mut TokenReader<'_>) -> Result<String, Error> {
    let name = input.parser.parse_identifier();
    Ok(crate::fold(&input.map_parser_error(name)?))
}
