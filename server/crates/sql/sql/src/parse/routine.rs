//! Parses the statements that manage functions, procedures and triggers. A routine's body stays a string.

mod definition;
mod trigger;

use kalam_model::DataType as Stored;
use kalam_model::routine::{ArgumentMode, RoutineKind, ValueType};
use kalam_model::{PrivilegeChange, Role};
use sqlparser::ast::DataType;
use sqlparser::tokenizer::Token;

pub use definition::{CreateRoutine, RoutineChange, WrittenReturn};
pub use trigger::CreateTrigger;

use crate::enum_names::written_name;
use crate::error::Error;
use crate::statement::{DropBehavior, IfExists, TableRef};
use crate::token_reader::TokenReader;
use crate::type_names::cast_type;
use crate::{element_type, is_unsized_vector};

/// A statement that manages routines or triggers.
#[derive(Clone, Debug, PartialEq)]
pub enum RoutineStatement {
    Create(CreateRoutine),
    Alter(RoutineList, RoutineChange),
    Drop {
        routines: RoutineList,
        if_exists: IfExists,
        behavior: DropBehavior,
    },
    /// GRANT EXECUTE or REVOKE EXECUTE.
    Privilege {
        change: PrivilegeChange,
        routines: RoutineList,
        roles: Vec<Role>,
    },
    CreateTrigger(CreateTrigger),
    DropTrigger {
        name: String,
        table: TableRef,
        if_exists: IfExists,
    },
}

/// The existing routines that a statement names, each with its argument types if they are written.
#[derive(Clone, Debug, PartialEq)]
pub struct RoutineList {
    pub kind: RoutineKind,
    pub signatures: Vec<(TableRef, Option<Vec<ValueType>>)>,
}

impl RoutineStatement {
    /// Returns the statement's command tag in PostgreSQL.
    #[must_use]
    pub fn command_tag(&self) -> &'static str {
        match self {
            Self::Create(new) if new.kind == RoutineKind::Function => "CREATE FUNCTION",
            Self::Create(_) => "CREATE PROCEDURE",
            Self::Alter(routines, _) if routines.kind == RoutineKind::Function => "ALTER FUNCTION",
            Self::Alter(..) => "ALTER PROCEDURE",
            Self::Drop { routines, .. } if routines.kind == RoutineKind::Function => {
                "DROP FUNCTION"
            }
            Self::Drop { .. } => "DROP PROCEDURE",
            Self::Privilege { change, .. } if *change == PrivilegeChange::Grant => "GRANT",
            Self::Privilege { .. } => "REVOKE",
            Self::CreateTrigger(_) => "CREATE TRIGGER",
            Self::DropTrigger { .. } => "DROP TRIGGER",
        }
    }
}

/// Parses a routine or trigger statement. Returns `None` for any other statement, without consuming a token.
pub(crate) fn statement(input: &mut TokenReader<'_>) -> Result<Option<RoutineStatement>, Error> {
    const STARTS: [&str; 9] = [
        "CREATE",
        "CREATE OR REPLACE",
        "DROP",
        "GRANT EXECUTE ON",
        "GRANT ALL ON",
        "GRANT ALL PRIVILEGES ON",
        "REVOKE EXECUTE ON",
        "REVOKE ALL ON",
        "REVOKE ALL PRIVILEGES ON",
    ];
    for start in STARTS {
        if !input.is(start) {
            continue;
        }
        let object = input.word(start.split(' ').count()).unwrap_or_default();
        let kind = match (start, object.as_str()) {
            (_, "FUNCTION") => Some(RoutineKind::Function),
            (_, "PROCEDURE") => Some(RoutineKind::Procedure),
            ("CREATE" | "CREATE OR REPLACE" | "DROP", "TRIGGER") => None,
            ("CREATE", "CONSTRAINT" | "EVENT") => {
                let hint = "only row triggers exist: use CREATE TRIGGER … FOR EACH ROW";
                return Err(Error::unsupported_with_hint(
                    format!("CREATE {object} TRIGGER"),
                    hint,
                ));
            }
            ("GRANT EXECUTE ON" | "REVOKE EXECUTE ON", _) => {
                let hint = "name each routine after ON FUNCTION or ON PROCEDURE";
                return Err(Error::unsupported_with_hint(
                    format!("{start} {object}"),
                    hint,
                ));
            }
            _ => continue,
        };
        input.expect(start)?;
        input.parser.advance_token();
        return rest(input, start, kind).map(Some);
    }
    Ok(None)
}

/// Parses the rest of `ALTER FUNCTION` or `ALTER PROCEDURE`.
pub(crate) fn alter(
    input: &mut TokenReader<'_>,
    kind: RoutineKind,
) -> Result<RoutineStatement, Error> {
    let signatures = vec![signature(input)?];
    if input.is_at_end() {
        return Err(input.expected("a clause such as SECURITY DEFINER"));
    }
    Ok(RoutineStatement::Alter(
        RoutineList { kind, signatures },
        definition::change(input)?,
    ))
}

/// Parses the type of an argument or a result.
pub(crate) fn value_type(input: &mut TokenReader<'_>) -> Result<ValueType, Error> {
    value_type_of(&input.data_type()?)
}

/// Converts the written type of an argument, a result or a variable.
pub fn value_type_of(written: &DataType) -> Result<ValueType, Error> {
    if let Some(element) = element_type(written) {
        return match value_type_of(element)? {
            own if own.is_extended()
                || matches!(own, ValueType::Fixed(Stored::Embedding(_) | Stored::File)) =>
            {
                Err(Error::unsupported_with_hint(
                    format!("an array of {own}"),
                    "use JSON",
                ))
            }
            own => Ok(ValueType::Array(Box::new(own))),
        };
    }
    Ok(match (written, cast_type(written), written_name(written)) {
        (
            DataType::Interval {
                fields: None,
                precision: None,
            },
            ..,
        ) => ValueType::Interval,
        _ if is_unsized_vector(written) => ValueType::Vector,
        (_, Err(_), Some(name)) => ValueType::Enum(name),
        (_, Ok(Stored::Decimal { .. }), _) => ValueType::Numeric,
        (_, stored, _) => ValueType::Fixed(stored?),
    })
}

/// Returns whether a name means the role `user`. `authenticated` is its name in Supabase.
pub(super) fn is_user_role(name: &str) -> bool {
    matches!(name, "user" | "authenticated")
}

/// Parses a statement after its object type. `kind` is `None` for a trigger.
fn rest(
    input: &mut TokenReader<'_>,
    start: &str,
    kind: Option<RoutineKind>,
) -> Result<RoutineStatement, Error> {
    let replaces = start == "CREATE OR REPLACE";
    Ok(match (start.split(' ').next(), kind) {
        (Some("DROP"), None) => {
            let (if_exists, name) = (input.if_exists(), input.name("the name of a trigger")?);
            input.expect("ON")?;
            let table = input.table("the name of a table")?;
            // Nothing depends on a trigger, so CASCADE and RESTRICT do the same.
            drop_behavior(input);
            RoutineStatement::DropTrigger {
                name,
                table,
                if_exists,
            }
        }
        (_, None) => RoutineStatement::CreateTrigger(trigger::create(input, replaces)?),
        (Some("DROP"), Some(kind)) => RoutineStatement::Drop {
            if_exists: input.if_exists(),
            routines: routine_list(input, kind)?,
            behavior: drop_behavior(input),
        },
        (Some("GRANT"), Some(kind)) => privilege(input, kind, PrivilegeChange::Grant)?,
        (Some("REVOKE"), Some(kind)) => privilege(input, kind, PrivilegeChange::Revoke)?,
        (_, Some(kind)) => RoutineStatement::Create(definition::create(input, kind, replaces)?),
    })
}

fn drop_behavior(input: &mut TokenReader<'_>) -> DropBehavior {
    if !input.eat("RESTRICT") && input.eat("CASCADE") {
        DropBehavior::Cascade
    } else {
        DropBehavior::Restrict
    }
}

fn routine_list(input: &mut TokenReader<'_>, kind: RoutineKind) -> Result<RoutineList, Error> {
    let signatures = input.comma_separated(signature)?;
    Ok(RoutineList { kind, signatures })
}

/// Parses the name of a routine, and its argument types if they follow.
pub(super) fn signature(
    input: &mut TokenReader<'_>,
) -> Result<(TableRef, Option<Vec<ValueType>>), Error> {
    let name = input.table("the name of a routine")?;
    if *input.token() != Token::LParen {
        return Ok((name, None));
    }
    let arguments = definition::arguments(input)?.into_iter();
    let inputs = arguments.filter(|one| one.mode != ArgumentMode::Out);
    Ok((name, Some(inputs.map(|one| one.value_type).collect())))
}

fn privilege(
    input: &mut TokenReader<'_>,
    kind: RoutineKind,
    change: PrivilegeChange,
) -> Result<RoutineStatement, Error> {
    let (routines, revokes) = (
        routine_list(input, kind)?,
        change == PrivilegeChange::Revoke,
    );
    input.expect(if revokes { "FROM" } else { "TO" })?;
    let roles = input.comma_separated(|input| match input.name("a role")?.as_str() {
        name if is_user_role(name) => Ok(Some(Role::User)),
        "service" | "service_role" => Ok(Some(Role::Service)),
        // Neither ever has a grant, and PostgreSQL also keeps the grants of other roles.
        "public" | "anon" if revokes => Ok(None),
        name => Err(Error::unsupported_with_hint(
            format!("the EXECUTE privilege for `{name}`"),
            "name the role `user`, which covers everyone who has signed in, or `service`; administrators need no grant",
        )),
    })?;
    let roles = roles.into_iter().flatten().collect();
    Ok(RoutineStatement::Privilege {
        change,
        routines,
        roles,
    })
}
