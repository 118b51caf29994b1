//! CREATE API KEY, DROP API KEY and SHOW API KEYS.

use kalam_model::{ApiKey, Timestamp};

use crate::coerce::time::parse_date_time;
use crate::error::Error;
use crate::statement::IfExists;
use crate::token_reader::Input;

const NAME_BYTES_MAX: usize = 128;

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

/// `None` if the statement is of another kind.
pub(crate) fn statement(input: &mut Input<'_>) -> Result<Option<ApiKeyStatement>, Error> {
    Ok(Some(if input.eat("CREATE API KEY") {
        let name = name(input)?;
        input.expect("FOR")?;
        ApiKeyStatement::Create {
            name,
            user: input.user()?,
            expires_at: input.eat("EXPIRES").then(|| time(input)).transpose()?,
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

fn name(input: &mut Input<'_>) -> Result<String, Error> {
    let name = input.string("the name of a key")?;
    // Names are shown in answers and in the audit log.
    if name.starts_with(ApiKey::PREFIX) {
        return Err(Error::Invalid {
            message: format!("the name of a key cannot begin with `{}`", ApiKey::PREFIX),
            hint: Some("the keys themselves begin like that; SHOW API KEYS has their names"),
        });
    }
    if name.trim().is_empty() || name.len() > NAME_BYTES_MAX || name.contains(char::is_control) {
        return Err(Error::invalid(format!(
            "the name of a key has 1 to {NAME_BYTES_MAX} bytes and no control characters"
        )));
    }
    Ok(name)
}

fn time(input: &mut Input<'_>) -> Result<Timestamp, Error> {
    let time = parse_date_time(&input.string("a time")?).ok_or_else(|| {
        Error::invalid("EXPIRES takes a time such as '2030-01-31' or '2030-01-31T12:00:00Z'")
    })?;
    Ok(Timestamp(time.utc_micros()))
}
