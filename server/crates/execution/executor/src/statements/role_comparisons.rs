//! Rejects a comparison of CURRENT_USER with the name of a role, in a new routine, trigger or policy.
//!
//! In Supabase, all users share the database role `authenticated`, and `current_user` returns that name. Here it returns the
//! name of an account, so such a guard would never fire. The check reads words, because PL/pgSQL has no syntax tree.

use std::collections::BTreeSet;

use kalam_query_runtime::Error;

const ROLES: [&str; 7] = [
    "anon",
    "authenticated",
    "authenticator",
    "service_role",
    "supabase_admin",
    "supabase_auth_admin",
    "user",
];
const USER_FUNCTIONS: [&str; 3] = ["current_user", "current_role", "session_user"];
const STATEMENT_BOUNDARIES: [&str; 6] = [";", "declare", "begin", "then", "else", "loop"];
const OPERATORS: [&str; 9] = ["=", "<", ">", "!", "~", "in", "is", "like", "ilike"];
const CONDITION_STARTS: [&str; 9] = [
    "if", "elsif", "when", "where", "and", "or", "return", ";", "=",
];

/// The words that can stand between the operands of a comparison and its operator.
const IGNORED: [&str; 15] = [
    "(", ")", "[", "]", "all", "any", "array", "cast", "distinct", "from", "lower", "not",
    "select", "some", "varying",
];

/// Checks the body of a routine, or a condition.
pub(super) fn check(sql: &str) -> Result<(), Error> {
    let sql = sql.to_ascii_lowercase();
    let words = significant_words(&sql);
    let names = user_names(&words);
    let users = (0..words.len()).filter(|at| names.contains(words[*at]));
    for at in users {
        let (before, after) = (&words[..at], &words[at + 1..]);
        let role = if before.last() == Some(&"case") {
            let mut branches = after.windows(2).take_while(|pair| pair[0] != "end");
            branches.find_map(|pair| role_in(pair[1]).filter(|_| pair[0] == "when"))
        } else {
            role_after(after).or_else(|| role_before(before))
        };
        if let Some(role) = role {
            return Err(kalam_sql::Error::invalid_with_hint(
                format!("CURRENT_USER is the name of an account, so it cannot be compared with the role '{role}'"),
                "policies apply only to the role `user`, and other roles bypass them: restrict users with CREATE POLICY, or with REVOKE UPDATE (column) ON table FROM user",
            )
            .into());
        }
    }
    Ok(())
}

/// Returns the [`USER_FUNCTIONS`], and the variables to which the result of one is assigned.
fn user_names<'a>(words: &[&'a str]) -> BTreeSet<&'a str> {
    let mut names: BTreeSet<&'a str> = BTreeSet::from(USER_FUNCTIONS);
    for statement in words.split(|word| STATEMENT_BOUNDARIES.contains(word)) {
        let (variable, user) = match *statement {
            [user, "into", variable]
            | [variable, .., ":", "=", user]
            | [variable, .., "default", user] => (variable, user),
            [variable, .., "=", user] if is_variable(&statement[..statement.len() - 2]) => {
                (variable, user)
            }
            _ => continue,
        };
        if names.contains(user) && !statement.contains(&".") {
            names.insert(variable);
        }
    }
    names
}

/// Returns whether the words before `=` are a variable with an optional type, as in `r CONSTANT varchar(20)`, and no condition.
fn is_variable(words: &[&str]) -> bool {
    words.len() <= 4 && !words.iter().any(|word| CONDITION_STARTS.contains(word))
}

/// Returns the words and symbols without casts, aliases and [`IGNORED`].
fn significant_words(sql: &str) -> Vec<&str> {
    let (mut words, mut pieces) = (Vec::new(), kalam_sql::code_pieces(sql).1.into_iter());
    while let Some(piece) = pieces.next() {
        match piece {
            ":" if words.last() == Some(&":") => {
                words.pop();
                pieces.next();
            }
            "as" => {
                pieces.next();
            }
            _ if IGNORED.contains(&piece) => {}
            _ => words.push(piece),
        }
    }
    words
}

/// Returns the role, if `words` begin with an operator and a string or list that names one.
fn role_after(words: &[&str]) -> Option<&'static str> {
    let start = words
        .iter()
        .position(|word| !OPERATORS.contains(word))
        .filter(|at| *at > 0)?;
    let is_item = |word: &&&str| **word == "," || word.ends_with('\'');
    let (list, rest) = words[start..].split_at(words[start..].iter().take_while(is_item).count());
    list.iter()
        .copied()
        .find_map(role_in)
        .filter(|_| rest.first() != Some(&"|"))
}

/// Returns the role, if `words` end with its name and an operator. In `data ->> 'user' =`, the string is no operand.
fn role_before(words: &[&str]) -> Option<&'static str> {
    let at = words
        .iter()
        .rposition(|word| !OPERATORS.contains(word))
        .filter(|at| at + 1 < words.len())?;
    let is_operand = words[..at]
        .last()
        .is_none_or(|word| CONDITION_STARTS.contains(word));
    role_in(words[at]).filter(|_| is_operand)
}

/// Returns the role that a string names, also as an element of an array.
fn role_in(string: &str) -> Option<&'static str> {
    let text = string.strip_suffix('\'')?.split_once('\'')?.1;
    let mut names = text
        .split(',')
        .map(|name| name.trim_matches(['{', '}', '"', ' ']));
    names.find_map(|name| ROLES.into_iter().find(|role| *role == name))
}
