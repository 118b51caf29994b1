//! The compiled form of a body. Control flow is expressed as jumps, so that only calls make the interpreter recurse.

use std::collections::BTreeSet;

use kalam_link_core::diagnostics::Severity;
use kalam_model::{Namespace, TableId, TriggerEvent};
use kalam_sql::PublicSchema;

use crate::fragment::{Fragment, Slot};
use crate::values::{Column, Columns};

/// The slots that every program has.
pub const FOUND: Slot = 0;
pub const ROW_COUNT: Slot = 1;

/// The slot of the first argument. A trigger function has NEW, OLD and the [`TRIGGER_VARIABLES`] instead of arguments.
pub const FIRST_ARGUMENT: Slot = 2;
pub const NEW: Slot = FIRST_ARGUMENT;
pub const OLD: Slot = NEW + 1;
pub const TRIGGER_VARIABLES: [&str; 6] = [
    "tg_op",
    "tg_table_name",
    "tg_table_schema",
    "tg_name",
    "tg_when",
    "tg_level",
];

/// The variables of an exception handler. GET STACKED DIAGNOSTICS reads those that begin with an underscore.
pub const HANDLER_VARIABLES: [&str; 5] = [
    "sqlstate",
    "sqlerrm",
    "_pg_exception_detail",
    "_pg_exception_hint",
    "_constraint_name",
];

/// The position of an instruction in its program.
pub type Address = usize;

/// A compiled body, or a client's statement that calls routines. It holds no user, scope or time (I8).
pub struct Program {
    /// The name in errors, such as `function app.f`. A client's CALL or SELECT has none.
    pub name: Option<String>,
    pub namespace: Namespace,
    pub public: PublicSchema,
    /// Whether TG_TABLE_SCHEMA is `public` for a table of the default namespace.
    pub reports_public: bool,
    pub variables: Vec<Variable>,
    /// The default of each argument, including the OUT arguments.
    pub defaults: Vec<Option<Fragment>>,
    /// Each instruction with its 1-based line in the body.
    pub instructions: Vec<(u64, Instruction)>,
    pub result: ResultShape,
    pub uses: Uses,
    /// The WITH queries that the body reads. `uses` lists them as if they were tables.
    pub cte_names: BTreeSet<String>,
}

/// A variable or an argument.
pub struct Variable {
    pub column: Column,
    pub kind: VariableKind,
    pub is_constant: bool,
    pub is_not_null: bool,
    /// Whether the body mentions the variable. A trigger does not set the others.
    pub is_used: bool,
}

/// The values that a variable holds.
#[derive(Clone)]
pub enum VariableKind {
    Scalar,
    /// `record`, which takes the columns of each row that is assigned to it.
    Record,
    /// `table%ROWTYPE`.
    Row(Columns),
}

/// The result of a program.
#[derive(Clone, Default)]
pub struct ResultShape {
    /// Empty for a void or trigger function.
    pub columns: Columns,
    pub is_record: bool,
    pub is_set: bool,
}

/// The objects that a body names.
#[derive(Clone, Default)]
pub struct Uses {
    pub reads: BTreeSet<TableId>,
    pub writes: BTreeSet<(TableId, TriggerEvent)>,
    pub calls: BTreeSet<TableId>,
    /// Whether it calls a built-in function such as `random()`.
    pub is_volatile: bool,
    /// The effect of its EXECUTE statements, which can name any table.
    pub dynamic_sql: Option<DynamicSql>,
}

/// The access that the strings of EXECUTE have.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum DynamicSql {
    Reads,
    /// The body has a string with the keyword of a write.
    Writes,
}

/// A variable, or a field of a record, that is assigned.
pub struct Target {
    pub slot: Slot,
    pub field: Option<String>,
}

/// One step of a program.
pub enum Instruction {
    /// Assigns a value, or NULL.
    Assign(Target, Option<Fragment>),
    /// Assigns the second value to the element of an array whose position is the first.
    AssignElement(Target, Box<[Fragment; 2]>),
    Run(Fragment, Destination),
    /// Runs DDL in a DO block.
    Define(String),
    /// Runs the statement in a string. The other fragments are its parameters.
    Execute(Fragment, Vec<Fragment>, Destination),
    Jump(Address),
    JumpUnless(Fragment, Address),
    /// Opens a cursor over integers for the next instruction.
    OpenRange {
        bounds: Box<[Fragment; 3]>,
        is_reverse: bool,
    },
    /// Opens a cursor over the elements of an array for the next instruction.
    OpenArray(Fragment),
    /// Assigns the next row of the cursor that the previous instruction has opened, or jumps to `end`.
    Fetch {
        targets: Vec<Target>,
        end: Address,
    },
    /// Closes the cursor of the `Fetch` at this address, and sets FOUND.
    Close(Address),
    /// Creates a savepoint, which lasts until control leaves the instructions before `end`.
    Protect {
        end: Address,
        handlers: Vec<Handler>,
    },
    Raise(Box<Raise>),
    /// Raises the error of the handler whose variables begin at this slot again.
    Reraise(Slot),
    /// Fails with a condition and a message.
    Fail(&'static str, &'static str),
    /// Adds a row to a set: either one record, or one value for each column.
    ReturnNext(Vec<Fragment>),
    Return(Option<Fragment>),
}

/// The use of a statement's rows.
pub enum Destination {
    Discard,
    Into {
        targets: Vec<Target>,
        rows: ExpectedRows,
    },
    /// A cursor for the next instruction.
    Cursor,
    /// The result of the program.
    Result,
}

/// The number of rows that INTO accepts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ExpectedRows {
    Any,
    AtMostOne,
    ExactlyOne,
}

/// A WHEN clause of an exception block.
pub struct Handler {
    pub conditions: Vec<String>,
    pub start: Address,
    /// The slot of the first of the [`HANDLER_VARIABLES`].
    pub variables: Slot,
}

/// A RAISE statement.
#[derive(Default)]
pub struct Raise {
    pub level: Level,
    /// The parts of the message before, between and after its arguments.
    pub format: Vec<String>,
    pub arguments: Vec<Fragment>,
    pub condition: Option<Fragment>,
    pub detail: Option<Fragment>,
    pub hint: Option<Fragment>,
}

/// The level of a RAISE statement.
#[derive(Clone, Copy, Default)]
pub enum Level {
    #[default]
    Exception,
    Notice(Severity),
    /// DEBUG and LOG, which clients do not receive.
    Log,
}

impl Program {
    /// Returns the statement of a column default or of an EXECUTE.
    pub fn only_statement(&self) -> &Fragment {
        self.client_statement()
            .expect("the program has one statement and no name")
    }

    /// Returns the statement of a client's CALL or SELECT.
    pub fn client_statement(&self) -> Option<&Fragment> {
        match (&self.name, &self.instructions[..]) {
            (None, [(_, Instruction::Run(statement, _))]) => Some(statement),
            _ => None,
        }
    }
}

impl Variable {
    pub(crate) const fn new(column: Column, kind: VariableKind) -> Self {
        Self {
            column,
            kind,
            is_constant: false,
            is_not_null: false,
            is_used: false,
        }
    }

    pub(crate) const fn is_record(&self) -> bool {
        !matches!(self.kind, VariableKind::Scalar)
    }
}

impl From<Slot> for Target {
    fn from(slot: Slot) -> Self {
        Self { slot, field: None }
    }
}
