//! Parses CREATE API KEY, DROP API KEY and SHOW API KEYS.

use kalam_functions::coerce::time::parse_date_time;
use kalam_model::{ApiKey, Timestamp};

use crate::error::Error;
use crate::statement::IfExists;
use crate::token_reader::TokenReader;

const NAME_BYTES_MAX: usize = 128;

/// A statement that manages API keys.
#[derive(Clone, Debug, PartialEq)]
pub enum ApiKeyStatement {
    Create {
        name: String,
        user: String,
        expires_at: Option<Timestamp>,
    },
    Drop {
        name: String,
        if_exists: IfExists,
    },
    Show,
}

/// Parses an API key statement. Returns `None` for any other statement.
pub(crate) fn statement(input: &mut TokenReader<'_>) -> Result<Option<ApiKeyStatement>, Error> {
    Ok(Some(if input.eat("CREATE API KEY") {
        let name = name(input)?;
        input.expect("FOR")?;
        ApiKeyStatement::Create {
            name,
            user: input.user()?,
            expires_at: input.after("EXPIRES", time)?,
        }
    } else if input.eat("DROP API KEY") {
        ApiKeyStatement::Drop {
            if_exists: input.if_exists(),
            name: name(input)?,
        }
    } else if input.eat("SHOW API KEYS") {
        ApiKeyStatement::Show
    } else {
        return Ok(None);
    }))
}

fn name(input: &mut TokenReader<'_>) -> Result<String, Error> {
    let name = input.string("the name of a key")?;
    // Names appear in results and in the audit log, so a secret key must not be accepted as a name.
    if name.starts_with(ApiKey::PREFIX) {
        return Err(Error::invalid_with_hint(
            format!("an API key name cannot start with `{}`", ApiKey::PREFIX),
            "that prefix marks the secret key itself; SHOW API KEYS lists the names",
        ));
    }
    if name.trim().is_empty() || name.len() > NAME_BYTES_MAX || name.contains(char::is_control) {
        return Err(Error::invalid(format!(
            "an API key name must have 1 to {NAME_BYTES_MAX} bytes and no control characters"
        )));
    }
    Ok(name)
}

fn time(input: &mut TokenReader<'_>) -> Result<Timestamp, Error> {
    let time = parse_date_time(&input.string("a time")?).ok_or_else(|| {
        Error::invalid("EXPIRES takes a time such as '2030-01-31' or '2030-01-31T12:00:00Z'")
    })?;
    Ok(Timestamp(time.utc_micros()))
}
