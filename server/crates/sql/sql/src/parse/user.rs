//! Parses CREATE USER, ALTER USER and DROP USER, and GRANT and REVOKE for IMPERSONATION.

use kalam_link_core::Role;
use kalam_model::{Impersonation, PrivilegeChange, Quota};
use serde_json::Value as Json;
use sqlparser::tokenizer::Token;

use crate::error::Error;
use crate::statement::{AlterUser, CreateUser, NewAuthentication, Statement};
use crate::token_reader::TokenReader;

/// Parses the rest of `CREATE USER`.
pub(crate) fn create_user(input: &mut TokenReader<'_>) -> Result<Statement, Error> {
    input.redact_errors();
    let if_exists = input.if_not_exists();
    if input.is("WITH") {
        return Err(input.expected("a user name"));
    }
    let user = input.user()?;
    input.eat("WITH");
    let authentication = authentication(input)?;
    let (mut role, mut email, mut impersonation, mut is_email_verified) = (None, None, None, false);
    loop {
        if role.is_none() && input.eat("ROLE") {
            role = Some(read_role(input)?);
        } else if email.is_none() && input.eat("EMAIL") {
            email = Some(read_email(input)?);
            is_email_verified = input.eat("VERIFIED");
        } else if impersonation.is_none()
            && let Some(setting) = read_impersonation(input)
        {
            impersonation = Some(setting);
        } else {
            break;
        }
    }
    let role = role.unwrap_or(Role::User);
    Ok(Statement::CreateUser(CreateUser {
        user,
        if_exists,
        authentication,
        role,
        email,
        is_email_verified,
        impersonation,
    }))
}

fn authentication(input: &mut TokenReader<'_>) -> Result<NewAuthentication, Error> {
    if input.eat("PASSWORD HASH") {
        Ok(NewAuthentication::PasswordHash(input.string("a hash")?))
    } else if input.eat("PASSWORD") {
        Ok(NewAuthentication::Password(input.string("a password")?))
    } else if input.eat("OAUTH") {
        if !matches!(input.token(), Token::SingleQuotedString(_)) {
            return Ok(NewAuthentication::OAuth(None));
        }
        Ok(NewAuthentication::OAuth(Some(read_identity(input)?)))
    } else if input.eat("INTERNAL") {
        Ok(NewAuthentication::Internal)
    } else {
        Err(input.expected("PASSWORD, OAUTH or INTERNAL"))
    }
}

fn read_identity(input: &mut TokenReader<'_>) -> Result<String, Error> {
    let identity = input.string("an identity")?;
    match serde_json::from_str(&identity) {
        Ok(Json::Object(_)) => Ok(identity),
        _ => Err(Error::invalid(
            "the identity after OAUTH is not a JSON object",
        )),
    }
}

fn read_role(input: &mut TokenReader<'_>) -> Result<Role, Error> {
    let expected = "a role: user, service, dba or system";
    let name = match input.token() {
        Token::SingleQuotedString(name) => name,
        Token::Word(word) if word.quote_style.is_none() => &word.value,
        _ => return Err(input.expected(expected)),
    };
    // The error omits the string, because it could be a misplaced password.
    let role = name.parse().map_err(|_| input.expected(expected))?;
    input.parser.advance_token();
    Ok(role)
}

fn read_impersonation(input: &mut TokenReader<'_>) -> Option<Impersonation> {
    if input.eat("ALLOW IMPERSONATION") {
        Some(Impersonation::Allowed)
    } else {
        input
            .eat("DENY IMPERSONATION")
            .then_some(Impersonation::Denied)
    }
}

fn read_email(input: &mut TokenReader<'_>) -> Result<String, Error> {
    // RFC 5321.
    const EMAIL_BYTES_MAX: usize = 254;
    let email = input.string("an e-mail address")?;
    let has_parts = email
        .split_once('@')
        .is_some_and(|(name, host)| !name.is_empty() && !host.is_empty());
    let is_valid = has_parts && !email.chars().any(|c| c.is_control() || c.is_whitespace());
    if is_valid && email.len() <= EMAIL_BYTES_MAX {
        Ok(email)
    } else {
        Err(Error::invalid("invalid e-mail address"))
    }
}

/// Parses the rest of `ALTER USER`.
pub(crate) fn alter_user(input: &mut TokenReader<'_>) -> Result<Statement, Error> {
    input.redact_errors();
    let user = input.user()?;
    if let Some(setting) = read_impersonation(input) {
        let change = AlterUser::Impersonation(setting);
        return Ok(Statement::AlterUser { user, change });
    }
    if input.is("SET KALAM") || input.is("RESET") {
        let change = read_setting(input)?;
        return Ok(Statement::AlterUser { user, change });
    }
    // PostgreSQL's syntax is `[WITH] PASSWORD`, without SET.
    if !input.eat("WITH") && !input.is("PASSWORD") {
        input.expect("SET")?;
    }
    let change = if input.eat("PASSWORD") {
        AlterUser::Password(input.string("a password")?)
    } else if input.eat("OAUTH") {
        AlterUser::OAuth(read_identity(input)?)
    } else if input.eat("ROLE") {
        AlterUser::Role(read_role(input)?)
    } else if input.eat("EMAIL") {
        AlterUser::Email(read_email(input)?)
    } else if input.eat("STORAGE") {
        AlterUser::Storage(crate::parse::cold_tier::id(input)?)
    } else if input.eat("QUOTA") {
        AlterUser::Quota(read_quota(input)?)
    } else {
        return Err(input.expected("PASSWORD, OAUTH, ROLE, EMAIL, STORAGE, QUOTA or a setting"));
    };
    Ok(Statement::AlterUser { user, change })
}

/// Parses `GRANT IMPERSONATION TO name` or `REVOKE IMPERSONATION FROM name`.
pub(crate) fn impersonation_grant(input: &mut TokenReader<'_>) -> Result<Statement, Error> {
    let change = if input.eat("GRANT IMPERSONATION") {
        input.expect("TO")?;
        PrivilegeChange::Grant
    } else {
        input.expect("REVOKE IMPERSONATION FROM")?;
        PrivilegeChange::Revoke
    };
    Ok(Statement::AlterUser {
        user: input.user()?,
        change: AlterUser::ImpersonationGrant(change),
    })
}

/// Parses `SET kalam.name { = | TO } value` or `RESET kalam.name`.
fn read_setting(input: &mut TokenReader<'_>) -> Result<AlterUser, Error> {
    let resets = input.is("RESET");
    input.parser.advance_token();
    let has_prefix = input.eat("KALAM") && input.eat_token(&Token::Period);
    let is_table_type = has_prefix && input.eat("TABLE_TYPE");
    let (allowed, expected) = if is_table_type {
        (&["user", "shared"][..], "'user', 'shared' or DEFAULT")
    } else if has_prefix && input.eat("USER_ROWS") {
        (&["own", "all"][..], "'own', 'all' or DEFAULT")
    } else {
        return Err(input.expected("kalam.table_type or kalam.user_rows"));
    };
    if !resets && !input.eat("TO") {
        input.expect_token(&Token::Eq)?;
    }
    let mut value = None;
    if !resets && !input.eat("DEFAULT") {
        let written = match input.token() {
            Token::Word(word) => word.value.to_ascii_lowercase(),
            Token::SingleQuotedString(name) => name.to_ascii_lowercase(),
            _ => String::new(),
        };
        if !allowed.contains(&written.as_str()) {
            return Err(input.expected(expected));
        }
        input.parser.advance_token();
        value = Some(written);
    }
    Ok(if is_table_type {
        AlterUser::TableType(value)
    } else {
        AlterUser::UserRows(value.and_then(|name| kalam_model::UserRowsSetting::named(&name)))
    })
}

/// Parses the value of SET QUOTA. Returns `None` for DEFAULT.
fn read_quota(input: &mut TokenReader<'_>) -> Result<Option<Quota>, Error> {
    if input.eat("DEFAULT") {
        return Ok(None);
    }
    if input.eat("UNLIMITED") {
        return Ok(Some(Quota::Unlimited));
    }
    let bytes = match input.token() {
        Token::Number(size, false) | Token::SingleQuotedString(size) => parse_size(size),
        _ => None,
    };
    let expected = "a number of bytes, a size such as '500 MB', UNLIMITED or DEFAULT";
    let bytes = bytes.ok_or_else(|| input.expected(expected))?;
    input.parser.advance_token();
    Ok(Some(Quota::Bytes(bytes)))
}

/// Parses a whole number with an optional unit. As in PostgreSQL, the units are powers of 1,024.
fn parse_size(size: &str) -> Option<u64> {
    let size = size.trim();
    let unit = size.trim_start_matches(|c: char| c.is_ascii_digit());
    let number: i64 = size[..size.len() - unit.len()].parse().ok()?;
    let shift = match unit.trim_start().to_ascii_uppercase().as_str() {
        "" | "B" | "BYTES" => 0,
        "KB" | "KIB" => 10,
        "MB" | "MIB" => 20,
        "GB" | "GIB" => 30,
        "TB" | "TIB" => 40,
        _ => return None,
    };
    u64::try_from(number.checked_mul(1_i64 << shift)?).ok()
}

/// Parses the rest of `DROP USER`.
pub(crate) fn drop_user(input: &mut TokenReader<'_>) -> Result<Statement, Error> {
    let if_exists = input.if_exists();
    Ok(Statement::DropUser {
        user: input.user()?,
        if_exists,
        purges: input.eat("PURGE"),
    })
}
