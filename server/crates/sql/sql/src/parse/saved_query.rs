//! Parses SAVE QUERY, DROP SAVED QUERY and CLEAR QUERY HISTORY.

use crate::error::Error;
use crate::statement::IfExists;
use crate::token_reader::TokenReader;

const NAME_CHARS_MAX: usize = 200;

/// A statement that manages saved queries and the query history.
#[derive(Clone, Debug, PartialEq)]
pub enum SavedQueryStatement {
    /// Saves a query under `name`, or in the history if it has no name.
    Save {
        name: Option<String>,
        text: String,
        parameters: Option<String>,
    },
    Drop {
        name: String,
        if_exists: IfExists,
    },
    ClearHistory,
}

/// Parses a saved query statement. Returns `None` for any other statement.
pub(crate) fn statement(input: &mut TokenReader<'_>) -> Result<Option<SavedQueryStatement>, Error> {
    Ok(Some(if input.eat("SAVE QUERY") {
        let name = if input.eat("TO HISTORY") {
            None
        } else {
            Some(name(input)?)
        };
        input.expect("AS")?;
        SavedQueryStatement::Save {
            name,
            text: input.string("the text of the query")?,
            parameters: input.after("PARAMETERS", parameters)?,
        }
    } else if input.eat("DROP SAVED QUERY") {
        SavedQueryStatement::Drop {
            if_exists: input.if_exists(),
            name: name(input)?,
        }
    } else if input.eat("CLEAR QUERY HISTORY") {
        SavedQueryStatement::ClearHistory
    } else {
        return Ok(None);
    }))
}

fn name(input: &mut TokenReader<'_>) -> Result<String, Error> {
    let name = input.string("the name of a query")?;
    if name.trim().is_empty() || name.chars().count() > NAME_CHARS_MAX {
        return Err(Error::invalid(format!(
            "a query name must have 1 to {NAME_CHARS_MAX} characters"
        )));
    }
    Ok(name)
}

fn parameters(input: &mut TokenReader<'_>) -> Result<String, Error> {
    let text = input.string("a JSON array")?;
    match serde_json::from_str(&text) {
        Ok(serde_json::Value::Array(_)) => Ok(text),
        _ => Err(Error::invalid("PARAMETERS is not a JSON array")),
    }
}
