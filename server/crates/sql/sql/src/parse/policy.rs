//! Parses the statements that manage policies, and GRANT and REVOKE for the UPDATE privilege.

use kalam_model::{PolicyCommand, PrivilegeChange, SqlVersion};
use sqlparser::ast;
use sqlparser::ast::Expr;
use sqlparser::tokenizer::{Span, Token};
use std::ops::ControlFlow;

use super::routine::is_user_role;
use crate::error::Error;
use crate::query_allowlist::check_expr_with_routines;
use crate::statement::{IfExists, TableRef};
use crate::token_reader::{TokenReader, fold};
use crate::walk;

/// The maximum length of a policy name. A quoted name may be a whole sentence.
const NAME_BYTES_MAX: usize = 128;

/// The roles that bypass policies.
const BYPASSING_ROLES: [&str; 3] = ["service", "dba", "system"];

/// Supabase's roles for its own services, whose permissive policies only grant what a service can do anyway.
const SUPABASE_SERVICE_ROLES: [&str; 2] = ["service_role", "supabase_auth_admin"];

/// A statement that manages row-level security policies or column privileges.
#[derive(Clone, Debug, PartialEq)]
pub enum PolicyStatement {
    Create(Box<CreatePolicy>),
    Drop {
        name: String,
        table: TableRef,
        if_exists: IfExists,
    },
    Show {
        table: Option<TableRef>,
    },
    Alter(Box<AlterPolicy>),
    UpdatePrivilege(UpdatePrivilege),
}

/// A parsed CREATE POLICY statement.
#[derive(Clone, Debug, PartialEq)]
pub struct CreatePolicy {
    pub name: String,
    pub if_exists: IfExists,
    pub table: TableRef,
    pub is_restrictive: bool,
    pub command: PolicyCommand,
    /// False if TO names only roles to which no policy applies.
    pub applies_to_users: bool,
    pub using: Option<PolicyClause>,
    pub check: Option<PolicyClause>,
    pub options: Option<SubqueryOptions>,
}

/// A parsed ALTER POLICY statement. The parts of the policy that it omits stay unchanged.
#[derive(Clone, Debug, PartialEq)]
pub struct AlterPolicy {
    pub name: String,
    pub table: TableRef,
    pub new_name: Option<String>,
    pub using: Option<PolicyClause>,
    pub check: Option<PolicyClause>,
    pub options: Option<SubqueryOptions>,
}

/// A USING or WITH CHECK clause.
#[derive(Clone, Debug, PartialEq)]
pub struct PolicyClause {
    pub condition: Expr,
    pub sql_version: SqlVersion,
}

/// The WITH clause of a policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SubqueryOptions {
    pub mode: SubqueryMode,
    /// Whether other policies must not hide a row from a negated subquery.
    pub protects_negations: bool,
}

/// The value of `security_invoker`, which decides the rows that a policy's subqueries see.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubqueryMode {
    Bypass,
    Invoker,
    Auto,
}

/// A parsed GRANT UPDATE or REVOKE UPDATE statement for the role `user`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpdatePrivilege {
    pub change: PrivilegeChange,
    pub table: TableRef,
    /// Empty if the statement applies to the whole table.
    pub columns: Vec<String>,
}

/// Checks that a policy has the clauses that its command needs. The arguments `using` and `check` are its clauses.
pub fn check_clauses<T>(
    command: PolicyCommand,
    is_restrictive: bool,
    using: Option<&T>,
    check: Option<&T>,
) -> Result<(), Error> {
    let problem = match (command, using, check) {
        (PolicyCommand::Insert, Some(_), _) | (PolicyCommand::Insert, _, None) => {
            "a policy FOR INSERT needs WITH CHECK (…) and cannot have USING"
        }
        (PolicyCommand::Insert, ..) => return Ok(()),
        (PolicyCommand::All | PolicyCommand::Update, None, Some(_)) if is_restrictive => {
            return Ok(());
        }
        (_, None, _) => "the policy needs USING (…), which selects the rows that it applies to",
        (PolicyCommand::Select | PolicyCommand::Delete, _, Some(_)) => {
            "a policy FOR SELECT or DELETE cannot have WITH CHECK, because no row is written"
        }
        _ => return Ok(()),
    };
    Err(Error::invalid(problem))
}

/// Parses a policy statement. Returns `None` for any other statement, without consuming a token.
pub(crate) fn statement(input: &mut TokenReader<'_>) -> Result<Option<PolicyStatement>, Error> {
    Ok(Some(if input.eat("CREATE POLICY") {
        PolicyStatement::Create(Box::new(create(input)?))
    } else if input.eat("ALTER POLICY") {
        PolicyStatement::Alter(Box::new(alter(input)?))
    } else if input.eat("GRANT UPDATE") {
        PolicyStatement::UpdatePrivilege(update_privilege(input, PrivilegeChange::Grant)?)
    } else if input.eat("REVOKE UPDATE") {
        PolicyStatement::UpdatePrivilege(update_privilege(input, PrivilegeChange::Revoke)?)
    } else if input.eat("DROP POLICY") {
        let (if_exists, name) = (input.if_exists(), name(input)?);
        PolicyStatement::Drop {
            name,
            table: table(input)?,
            if_exists,
        }
    } else if input.eat("SHOW POLICIES") {
        PolicyStatement::Show {
            table: input.shown_table()?,
        }
    } else {
        return Ok(None);
    }))
}

fn create(input: &mut TokenReader<'_>) -> Result<CreatePolicy, Error> {
    let (if_exists, name, table) = (input.if_not_exists(), name(input)?, table(input)?);
    let is_restrictive = !input.eat("AS PERMISSIVE") && input.eat("AS RESTRICTIVE");
    let command = command(input)?;
    let applies_to_users = applies_to_users(input, "CREATE", is_restrictive)?;
    let (using, check) = (clause(input, "USING")?, clause(input, "WITH CHECK")?);
    let options = input.after("WITH", subquery_options)?;
    input.expect_end()?;
    check_clauses(command, is_restrictive, using.as_ref(), check.as_ref())?;
    Ok(CreatePolicy {
        name,
        if_exists,
        table,
        is_restrictive,
        command,
        applies_to_users,
        using,
        check,
        options,
    })
}

fn alter(input: &mut TokenReader<'_>) -> Result<AlterPolicy, Error> {
    let mut statement = AlterPolicy {
        name: name(input)?,
        table: table(input)?,
        new_name: None,
        using: None,
        check: None,
        options: None,
    };
    if input.eat("RENAME TO") {
        statement.new_name = Some(name(input)?);
        return Ok(statement);
    }
    if !applies_to_users(input, "ALTER", false)? {
        return Err(Error::unsupported_with_hint(
            "ALTER POLICY … TO without the role `user`",
            "drop the policy, because it would apply to no caller",
        ));
    }
    statement.using = clause(input, "USING")?;
    statement.check = clause(input, "WITH CHECK")?;
    statement.options = input.after("WITH", subquery_options)?;
    if statement.using.is_none() && statement.check.is_none() && statement.options.is_none() {
        return Err(input.expected("USING, WITH CHECK, WITH (…) or RENAME TO"));
    }
    Ok(statement)
}

/// Parses `(security_invoker = true | false | auto [, protect_negations = true])`.
fn subquery_options(input: &mut TokenReader<'_>) -> Result<SubqueryOptions, Error> {
    input.expect_token(&Token::LParen)?;
    input.expect("security_invoker")?;
    input.expect_token(&Token::Eq)?;
    let mode = match input.word(0).as_deref() {
        Some("TRUE") => SubqueryMode::Invoker,
        Some("FALSE") => SubqueryMode::Bypass,
        Some("AUTO") => SubqueryMode::Auto,
        _ => return Err(input.expected("true, false or auto")),
    };
    input.parser.advance_token();
    let protects_negations = input.eat_token(&Token::Comma);
    if protects_negations {
        input.expect("protect_negations")?;
        input.expect_token(&Token::Eq)?;
        input.expect("TRUE")?;
    }
    input.expect_token(&Token::RParen)?;
    Ok(SubqueryOptions {
        mode,
        protects_negations,
    })
}

/// Parses the optional list of roles, and returns whether it includes the role to which policies apply. Rejects a
/// role that the policy is meant to limit, but cannot.
fn applies_to_users(
    input: &mut TokenReader<'_>,
    verb: &str,
    is_restrictive: bool,
) -> Result<bool, Error> {
    let Some(roles) = input.after("TO", |input| input.comma_separated(TokenReader::user))? else {
        return Ok(true);
    };
    let has_users = |role: &String| is_user_role(role) || role == "public";
    // No caller has Supabase's role `anon`, because every caller signs in.
    for role in roles
        .iter()
        .filter(|role| !has_users(role) && *role != "anon")
    {
        let is_supabase_service = SUPABASE_SERVICE_ROLES.contains(&role.as_str());
        if is_supabase_service && !is_restrictive {
            continue;
        }
        let hint = if is_supabase_service || BYPASSING_ROLES.contains(&role.as_str()) {
            "that role bypasses row-level security: to limit an account, give it the role `user`"
        } else {
            "policies apply to the role `user`: to single out an account, compare CURRENT_USER() with its name"
        };
        return Err(Error::unsupported_with_hint(
            format!("TO {role} in {verb} POLICY"),
            hint,
        ));
    }
    Ok(roles.iter().any(has_users))
}

/// Parses the rest of `GRANT UPDATE` or `REVOKE UPDATE`.
fn update_privilege(
    input: &mut TokenReader<'_>,
    change: PrivilegeChange,
) -> Result<UpdatePrivilege, Error> {
    let columns = input.optional_column_list()?;
    if *input.token() == Token::Comma {
        return Err(Error::unsupported_with_hint(
            "a privilege other than UPDATE",
            "control the other commands with CREATE POLICY",
        ));
    }
    input.expect("ON")?;
    input.eat("TABLE");
    let table = input.table("the name of a table")?;
    input.expect(match change {
        PrivilegeChange::Grant => "TO",
        PrivilegeChange::Revoke => "FROM",
    })?;
    if !is_user_role(&input.name("the role `user`")?) {
        return Err(Error::unsupported_with_hint(
            "a privilege for a role other than `user`",
            "name the role `user`: all other roles may update every column",
        ));
    }
    Ok(UpdatePrivilege {
        change,
        table,
        columns,
    })
}

pub(super) fn name(input: &mut TokenReader<'_>) -> Result<String, Error> {
    let name = match input.token() {
        Token::Word(word) if !input.is("ON") => fold(&word.to_ident(Span::empty())),
        _ => return Err(input.expected("the name of a policy")),
    };
    if name.is_empty() || name.len() > NAME_BYTES_MAX || name.contains(char::is_control) {
        return Err(Error::invalid(format!(
            "a policy name must have 1 to {NAME_BYTES_MAX} bytes and no control characters"
        )));
    }
    input.parser.advance_token();
    Ok(name)
}

fn table(input: &mut TokenReader<'_>) -> Result<TableRef, Error> {
    input.expect("ON")?;
    input.table("the name of a table")
}

fn command(input: &mut TokenReader<'_>) -> Result<PolicyCommand, Error> {
    if !input.eat("FOR") {
        return Ok(PolicyCommand::All);
    }
    let command = input.word(0).and_then(|word| word.parse().ok());
    let command = command.ok_or_else(|| input.expected("ALL, SELECT, INSERT, UPDATE or DELETE"))?;
    input.parser.advance_token();
    Ok(command)
}

fn clause(input: &mut TokenReader<'_>, words: &str) -> Result<Option<PolicyClause>, Error> {
    if !input.eat(words) {
        return Ok(None);
    }
    input.expect_token(&Token::LParen)?;
    let mut condition = input.expr()?;
    input.expect_token(&Token::RParen)?;
    check_expr_with_routines(&mut condition)?;
    let sql_version = input.sql_version()?;
    Ok(Some(PolicyClause {
        condition,
        sql_version,
    }))
}

/// Replaces each `auth.email()` in a row filter with the caller's verified address.
#[must_use]
pub fn with_email(mut filter: Expr, email: Option<&str>) -> Expr {
    let _: ControlFlow<()> = walk::expressions_mut(&mut filter, |expr| {
        if is_email(expr) {
            let value = Expr::value(email.map_or(ast::Value::Null, |email| {
                ast::Value::SingleQuotedString(email.to_owned())
            }));
            *expr = Expr::Cast {
                kind: ast::CastKind::Cast,
                expr: Box::new(value),
                data_type: ast::DataType::Text,
                format: None,
            };
        }
        ControlFlow::Continue(())
    });
    filter
}

#[must_use]
pub fn is_email(expr: &Expr) -> bool {
    matches!(expr, Expr::Function(call) if call.to_string().replace('"', "").eq_ignore_ascii_case("auth.email()"))
}
