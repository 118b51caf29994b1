//! Recognizes the calls that return a property of the caller: Supabase's claims, and the settings of a connection.

use kalam_model::Caller;
use kalam_query_runtime::Error;

use super::cursor::Cursor;
use crate::fragment::{Claim, Source};

pub(super) const CURRENT_SETTING: &str = "current_setting";

/// Reads the rest of `auth.email()`, `auth.role()`, `auth.jwt() ->> 'claim'` or `current_setting('name')`.
pub(super) fn read(function: &[String], cursor: &mut Cursor<'_>) -> Result<Option<Source>, Error> {
    let start = cursor.at;
    let claim = match function {
        [only] if only == CURRENT_SETTING => {
            return setting(cursor).map(Some).ok_or_else(unsupported_setting);
        }
        [auth, name] if auth == "auth" && name == "jwt" && cursor.eat("( )") => {
            selected_claim(cursor)
        }
        [auth, name] if auth == "auth" && name != "sub" && cursor.eat("( )") => Claim::named(name),
        _ => None,
    };
    if claim.is_none() {
        cursor.at = start;
    }
    Ok(claim.map(Source::Claim))
}

fn setting(cursor: &mut Cursor<'_>) -> Option<Source> {
    cursor.eat("(").then_some(())?;
    let name = cursor.string()?.to_ascii_lowercase();
    cursor.eat(": : text");
    let is_missing_ok = cursor.eat(", true");
    cursor.eat(", false");
    cursor.eat(")").then_some(())?;
    if name == Claim::ALL_SETTING && (cursor.eat(": : json") || cursor.eat(": : jsonb")) {
        return selected_claim(cursor).map(Source::Claim);
    }
    match name.strip_prefix(Claim::SETTING_PREFIX) {
        Some(claim) => Claim::named(claim).map(Source::Claim),
        None => Caller::is_setting(&name).then_some(Source::Setting {
            name,
            is_missing_ok,
        }),
    }
}

fn selected_claim(cursor: &mut Cursor<'_>) -> Option<Claim> {
    cursor.eat("- > >").then_some(())?;
    Claim::named(&cursor.string()?)
}

fn unsupported_setting() -> Error {
    const HINT: &str = "pass the name of your own setting as a literal, such as 'app.tenant'; the claims are sub, email and role";
    kalam_sql::Error::unsupported_with_hint("this call of current_setting", HINT).into()
}
