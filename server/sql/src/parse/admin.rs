//! Parses user management statements, SHOW, DESCRIBE and KILL LIVE QUERY, and recognizes the statements that the server
//! rejects as unsupported or obsolete.

use kalam_link_core::Role;
use kalam_link_core::statements::parameter_number;
use kalam_model::Impersonation;
use serde_json::Value as Json;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use crate::error::Error;
use crate::statement::{AlterUser, CreateUser, NewAuthentication, Statement};
use crate::token_reader::TokenReader;

/// Replaces each parameter with a string literal in statements about users, API keys, saved queries and topic messages.
pub(crate) fn bind_text_params(tokens: &mut [TokenWithSpan], params: &[Json]) -> Result<(), Error> {
    let is = |at: usize, expected: &str| matches!(tokens.get(at).map(|token| &token.token), Some(Token::Word(word)) if word.quote_style.is_none() && word.value.eq_ignore_ascii_case(expected));
    let begins = |words: &str| words.split(' ').enumerate().all(|(at, word)| is(at, word));
    let forms = [
        "CREATE USER",
        "ALTER USER",
        "DROP USER",
        "RESTORE USER",
        "CREATE API KEY",
        "DROP API KEY",
        "SAVE QUERY",
        "DROP SAVED QUERY",
        "CONSUME",
        "ACK",
        "NACK",
        "KEEP",
    ];
    if is(2, "TABLE") || !forms.into_iter().any(begins) {
        return Ok(());
    }
    for token in tokens {
        if let Token::Placeholder(name) = &token.token
            && let Some(index) = parameter_number(name)
        {
            let given = params
                .get(index - 1)
                .ok_or(Error::MissingParameter { index })?;
            let text = given.as_str().ok_or_else(|| Error::Parameter {
                index,
                source: Box::new(Error::invalid("expected a string")),
            })?;
            token.token = Token::SingleQuotedString(text.to_owned());
        }
    }
    Ok(())
}

/// Parses the rest of `CREATE USER`.
pub(crate) fn create_user(input: &mut TokenReader<'_>) -> Result<Statement, Error> {
    input.redact_errors();
    if input.is("IF NOT EXISTS") {
        return Err(Error::unsupported("IF NOT EXISTS in CREATE USER"));
    }
    if input.is("WITH") {
        return Err(input.expected("a user name"));
    }
    let user = input.user()?;
    input.eat("WITH");
    let authentication = authentication(input)?;
    let (mut role, mut email, mut impersonation) = (None, None, None);
    loop {
        if role.is_none() && input.eat("ROLE") {
            role = Some(read_role(input)?);
        } else if email.is_none() && input.eat("EMAIL") {
            email = Some(read_email(input)?);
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
        authentication,
        role,
        email,
        impersonation,
    }))
}

fn authentication(input: &mut TokenReader<'_>) -> Result<NewAuthentication, Error> {
    if input.eat("PASSWORD") {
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
    } else {
        return Err(input.expected("PASSWORD, OAUTH, ROLE, EMAIL or STORAGE"));
    };
    Ok(Statement::AlterUser { user, change })
}

/// Parses the rest of `DROP USER`.
pub(crate) fn drop_user(input: &mut TokenReader<'_>) -> Result<Statement, Error> {
    let if_exists = input.if_exists();
    Ok(Statement::DropUser {
        user: input.user()?,
        if_exists,
    })
}

/// Parses the rest of `SHOW`.
pub(crate) fn show(input: &mut TokenReader<'_>) -> Result<Statement, Error> {
    if input.eat("NAMESPACES") {
        Ok(Statement::ShowNamespaces)
    } else if input.eat("TABLES") {
        let mut namespace = None;
        if input.eat("IN") {
            namespace = Some(namespace_name(input)?);
        }
        Ok(Statement::ShowTables { namespace })
    } else if input.eat("STATS") {
        input.expect("FOR TABLE")?;
        Ok(Statement::ShowStats {
            table: input.table("the name of a table")?,
        })
    } else {
        let known = ["BACKUPS"];
        match known.into_iter().find(|words| input.eat(words)) {
            Some(what) => unsupported(input, &format!("SHOW {what}")),
            None => Err(input
                .expected("NAMESPACES, TABLES, INDEXES, STORAGES, MANIFEST or STATS FOR TABLE")),
        }
    }
}

/// Parses `[NAMESPACE] ns`.
pub(crate) fn namespace_name(input: &mut TokenReader<'_>) -> Result<String, Error> {
    if matches!(input.parser.peek_nth_token_ref(1).token, Token::Word(_)) {
        input.eat("NAMESPACE");
    }
    input.name("the name of a namespace")
}

/// Parses the rest of `DESCRIBE` or `DESC`.
pub(crate) fn describe(input: &mut TokenReader<'_>) -> Result<Statement, Error> {
    if matches!(input.parser.peek_nth_token_ref(1).token, Token::Word(_))
        && !input.is("TABLE HISTORY")
    {
        input.eat("TABLE");
    }
    let table = input.table("the name of a table")?;
    Ok(Statement::Describe {
        table,
        history: input.eat("HISTORY"),
    })
}

/// Parses the rest of `KILL LIVE QUERY`.
pub(crate) fn kill_live_query(input: &mut TokenReader<'_>) -> Result<Statement, Error> {
    Ok(Statement::KillLiveQuery {
        id: input.string("the id of a live query")?,
    })
}

/// Skips the rest of a statement that this server does not implement, and returns [`Statement::Unsupported`].
pub(crate) fn unsupported(input: &mut TokenReader<'_>, what: &str) -> Result<Statement, Error> {
    while !input.is_at_end() {
        input.parser.advance_token();
    }
    Ok(Statement::Unsupported {
        what: what.to_owned(),
    })
}

/// Recognizes KalamDB statements that are not implemented yet. Returns `None` for any other statement.
pub(crate) fn unimplemented_statement(
    input: &mut TokenReader<'_>,
) -> Option<Result<Statement, Error>> {
    const FORMS: [&str; 13] = [
        "BACKUP DATABASE",
        "RESTORE DATABASE",
        "EXPORT USER DATA",
        "CLUSTER STATUS",
        "CLUSTER LIST",
        "CLUSTER JOIN",
        "CLUSTER LEAVE",
        "CLUSTER SNAPSHOT",
        "CLUSTER TRANSFER LEADER",
        "CLUSTER STEPDOWN",
        "CLUSTER TRIGGER ELECTION",
        "CLUSTER REBALANCE",
        "SHOW BACKUPS",
    ];
    let form = FORMS.into_iter().find(|form| input.is(form))?;
    Some(unsupported(input, form))
}

/// Rejects statements from earlier KalamDB versions, with a hint that names the replacement.
pub(crate) fn reject_obsolete(input: &TokenReader<'_>) -> Result<(), Error> {
    let replaced = |what, hint| Err(Error::Replaced { what, hint });
    if input.is("CLUSTER PURGE") {
        return replaced(
            "CLUSTER PURGE",
            "logs are purged after each snapshot: use CLUSTER SNAPSHOT to create one",
        );
    }
    if input.is("CLUSTER CLEAR") {
        return replaced(
            "CLUSTER CLEAR",
            "old snapshots are deleted automatically: use CLUSTER SNAPSHOT to create a new one",
        );
    }
    if input.is("FLUSH TABLE") {
        return replaced("FLUSH TABLE", "use STORAGE FLUSH TABLE ns.t");
    }
    if input.is("FLUSH ALL") {
        return replaced("FLUSH ALL TABLES", "use STORAGE FLUSH ALL [IN ns]");
    }
    Ok(())
}

/// The first keywords of other databases' statements. They fail with UNSUPPORTED instead of a syntax error.
pub(crate) const UNSUPPORTED_KEYWORDS: [&str; 48] = [
    "ANALYZE",
    "ATTACH",
    "CALL",
    "CHECKPOINT",
    "CLOSE",
    "COMMENT",
    "COPY",
    "DEALLOCATE",
    "DECLARE",
    "DENY",
    "DETACH",
    "DISCARD",
    "DO",
    "END",
    "EXEC",
    "EXECUTE",
    "EXPORT",
    "FETCH",
    "FLUSH",
    "GRANT",
    "IMPORT",
    "INSTALL",
    "KILL",
    "LISTEN",
    "LOAD",
    "LOCK",
    "MERGE",
    "MOVE",
    "MSCK",
    "NOTIFY",
    "OPTIMIZE",
    "PRAGMA",
    "PREPARE",
    "REFRESH",
    "REINDEX",
    "RELEASE",
    "RENAME",
    "REPLACE",
    "RESET",
    "REVOKE",
    "SAVEPOINT",
    "SET",
    "TABLE",
    "TRUNCATE",
    "UNCACHE",
    "UNLISTEN",
    "UNLOAD",
    "VACUUM",
];
