//! Compiles an expression or a SQL statement to a fragment, by turning its variables and calls into holes.

use std::collections::BTreeSet;

use kalam_link_core::Value;
use kalam_model::{TableId, TriggerEvent};
use kalam_query_runtime::names::{table_lookup, visibility};
use kalam_query_runtime::{Error, system};
use kalam_sql::functions::VOLATILE_FUNCTIONS;
use kalam_sql::parse::call::{canonical_statement, parse_unchecked};
use kalam_sql::statement::Statement;

use super::caller_properties;
use super::column_scopes::{self, Findings, Meaning, Reference, ReferenceKind};
use super::cursor::Cursor;
use super::row_calls::can_run_in_rounds;
use super::{Compiler, Origin, VariableConflict};
use crate::conditions::error;
use crate::fragment::{
    CallSite, Fragment, FragmentKind, Hole, Inputs, RoutineCall, SELECT, Source,
};

/// The maximum number of calls in a fragment. An expression is compiled again after each of its calls.
pub(super) const CALLS_MAX: usize = 100;

/// The properties of a statement that determine where its rows can go.
#[derive(Default)]
pub(super) struct StatementFacts {
    pub returns_rows: bool,
    pub is_write: bool,
}

impl Compiler<'_> {
    pub(super) fn expression(&mut self, text: &str) -> Result<Fragment, Error> {
        self.expression_as(text, FragmentKind::Expression)
    }

    pub(super) fn record_expression(&mut self, text: &str) -> Result<Fragment, Error> {
        self.expression_as(text, FragmentKind::RecordChoice)
    }

    pub(super) fn condition(&mut self, text: &str) -> Result<Fragment, Error> {
        if self.origin == Origin::Do && catalog_name(&Cursor::new(text)).is_some() {
            return self.fragment(format!("{SELECT}{text}"), FragmentKind::CatalogCondition);
        }
        self.expression(text)
    }

    fn expression_as(&mut self, text: &str, kind: FragmentKind) -> Result<Fragment, Error> {
        let fragment = self.fragment(format!("{SELECT}{text}"), kind)?;
        self.validate(&fragment)?;
        Ok(fragment)
    }

    /// Compiles a query, a write or CALL.
    pub(super) fn sql(&mut self, mut text: String) -> Result<(Fragment, StatementFacts), Error> {
        let starts_with = |text: &str, keyword: &str| {
            text.get(..keyword.len())
                .is_some_and(|own| own.eq_ignore_ascii_case(keyword))
        };
        let is_call = starts_with(&text, "CALL");
        if is_call {
            text.replace_range(.."CALL".len(), SELECT);
        }
        let mut fragment = self.fragment(text, FragmentKind::Statement)?;
        let facts = self.validate(&fragment)?;
        match (
            fragment.kind,
            fragment.holes.first_mut().map(|hole| &mut hole.source),
        ) {
            (FragmentKind::Hole, Some(Source::Call(call))) if is_call => {
                call.site = CallSite::CallStatement
            }
            _ if is_call => {
                return Err(error(
                    "syntax_error",
                    "CALL needs the name of a routine, and its arguments in parentheses",
                ));
            }
            // A client gets the column names and types of a query.
            (FragmentKind::Statement, _)
                if self.origin != Origin::Client && starts_with(&fragment.text, "SELECT") =>
            {
                fragment.kind = FragmentKind::Expression;
            }
            _ => {}
        }
        Ok((fragment, facts))
    }

    /// Makes the line of a syntax error relative to the body.
    pub(super) fn in_body(&self, mut error: kalam_sql::Error) -> Error {
        if let kalam_sql::Error::Syntax { line, .. } = &mut error {
            *line += self.line - 1;
        }
        error.into()
    }

    /// Checks the syntax and the clauses of a body's statement, so that CREATE rejects what could never run.
    fn validate(&mut self, fragment: &Fragment) -> Result<StatementFacts, Error> {
        if self.origin == Origin::Client {
            return Ok(StatementFacts::default());
        }
        let mut inputs = Inputs::default();
        for (number, _) in fragment
            .holes
            .iter()
            .enumerate()
            .filter(|(_, hole)| !hole.is_table())
        {
            inputs.push(number, Value::Null, None);
        }
        let sql = fragment.to_sql(&inputs, |index| format!("${}", index + 1));
        let parsed = kalam_sql::parse_with(&sql, &[], self.program.public)
            .map_err(|error| self.in_body(error))?;
        let mut main = &parsed.first().ok_or(kalam_sql::Error::Empty)?.statement;
        match main {
            Statement::CteWrites(_) if fragment.holes.iter().any(Hole::is_table) => {
                return Err(Error::unsupported(
                    "a function in FROM together with a write in WITH",
                ));
            }
            Statement::CteWrites(writes) => main = writes.parts.last().unwrap_or(main),
            Statement::Truncate { table } => {
                let id = table_lookup::table_id(&self.program.namespace, table);
                self.program
                    .uses
                    .writes
                    .extend(id.map(|id| (id, TriggerEvent::Delete)));
            }
            _ => {}
        }
        let is_write = main.written_table().is_some();
        Ok(StatementFacts {
            returns_rows: !is_write || !main.returning().is_empty(),
            is_write,
        })
    }

    pub(super) fn fragment(
        &mut self,
        text: String,
        mut kind: FragmentKind,
    ) -> Result<Fragment, Error> {
        let text = fill_select_lists(text);
        let mut cursor = Cursor::new(&text);
        let Findings {
            references,
            relations,
            writes,
        } = self.find_references(&cursor, kind)?;
        let may_call_per_row = !self.has_ddl && kind != FragmentKind::CatalogCondition;
        if let Some(rejection) = self.column_argument(&references, &cursor) {
            self.check_functions_exist(&references)?;
            return if may_call_per_row {
                self.with_row_calls(&text, kind)?.ok_or(rejection)
            } else {
                Err(rejection)
            };
        }
        let reads = Vec::from_iter(relations.iter().filter_map(|parts| self.object_id(parts)));
        let views = visibility::views_with_calls(self.catalog, &reads)
            .filter(|_| may_call_per_row && writes.is_empty());
        let mut is_volatile = calls_volatile_function(&cursor);
        for view in views.iter().flatten() {
            is_volatile |= calls_volatile_function(&Cursor::new(&view.query));
            self.program.uses.calls.extend(
                view.written
                    .iter()
                    .flat_map(|written| written.calls.clone()),
            );
        }
        let (mut holes, parameters) = self.holes(&references, kind, &mut cursor)?;
        if let [hole] = &mut holes[..]
            && is_whole_fragment(hole, kind, &cursor)
        {
            kind = FragmentKind::Hole;
            if let Source::RecordSlot(slot) = hole.source {
                hole.source = Source::Variable(slot);
            }
        } else if parameters > 0 && cursor.pieces.len() == 2 {
            kind = FragmentKind::Parameter;
        } else if parameters > 0 && !holes.is_empty() {
            // A compiled expression uses parameters for its pending calls.
            kind = FragmentKind::Statement;
        }
        self.program.uses.is_volatile |= is_volatile;
        Ok(Fragment {
            is_volatile,
            has_row_calls: views.is_some(),
            has_row_source: cursor.contains("FROM") || cursor.contains("UPDATE"),
            text,
            holes,
            kind,
            parameters,
            absent_columns: self.absent_columns(&references),
            bindings: Default::default(),
        })
    }

    /// Compiles a statement in which a call has a column as its argument. Returns `None` if the statement cannot run in rounds.
    fn with_row_calls(
        &mut self,
        text: &str,
        kind: FragmentKind,
    ) -> Result<Option<Fragment>, Error> {
        let mut statement = parse_unchecked(text).map_err(|error| self.in_body(error))?;
        self.bind_row_calls(&mut statement)?;
        if !can_run_in_rounds(&statement) {
            return Ok(None);
        }
        let fragment =
            self.nested(|compiler| compiler.fragment(canonical_statement(statement), kind))?;
        Ok(Some(Fragment {
            has_row_calls: true,
            ..fragment
        }))
    }

    /// Returns the holes of a fragment, and its highest `$n` that is a parameter of the client's request.
    fn holes(
        &mut self,
        references: &[Reference],
        kind: FragmentKind,
        cursor: &mut Cursor<'_>,
    ) -> Result<(Vec<Hole>, usize), Error> {
        let (mut holes, mut parameters) = (Vec::new(), 0);
        for (index, reference) in references.iter().enumerate() {
            let Some(start) = cursor.index_at(reference.location) else {
                continue;
            };
            // A reference before the cursor is in the arguments of a call, or the parser has repeated it.
            if start < cursor.at {
                continue;
            }
            cursor.at = start + 2 * reference.parts.len() - 1;
            let source = match &reference.kind {
                ReferenceKind::Name(meaning) => {
                    self.variable(&reference.parts, meaning, kind, cursor)
                }
                ReferenceKind::Call { site, alias } if kind != FragmentKind::CatalogCondition => {
                    Some(self.call(&reference.parts, *site, alias.clone(), cursor)?)
                }
                ReferenceKind::Call { .. } | ReferenceKind::Cte(_) | ReferenceKind::Aggregate => {
                    None
                }
            };
            if let Some(source) = source {
                let has_name = reference.needs_alias && !matches!(source, Source::Fields(_));
                let array_read = matches!(source, Source::Variable(_) | Source::Field(..))
                    .then(|| self.array_read(start, &references[index + 1..], kind, cursor));
                holes.push(Hole {
                    range: cursor.bytes(start..cursor.at),
                    source,
                    alias: reference.parts.last().filter(|_| has_name).cloned(),
                    array_read: array_read.flatten(),
                });
            } else if let Some(Ok(number)) = reference.parts[0].strip_prefix('$').map(str::parse) {
                if self.origin != Origin::Client {
                    return Err(error(
                        "undefined_parameter",
                        format!("there is no argument ${number}"),
                    ));
                }
                parameters = parameters.max(number);
            }
        }
        Ok((holes, parameters))
    }

    /// Returns what the choice of variables has assumed about the relations whose columns are not known yet.
    fn absent_columns(&self, references: &[Reference]) -> BTreeSet<(TableId, String)> {
        let mut absent = BTreeSet::new();
        for reference in references {
            if self.conflict != VariableConflict::UseVariable
                && let ReferenceKind::Name(Meaning::Variable(late)) = &reference.kind
                && let Some(name) = reference.parts.last()
            {
                absent.extend(late.iter().map(|relation| (relation.clone(), name.clone())));
            }
        }
        absent
    }

    pub(super) fn is_variable(&self, reference: &Reference) -> bool {
        matches!(&reference.kind, ReferenceKind::Name(meaning)
            if meaning.is_variable() || self.conflict == VariableConflict::UseVariable)
            && self.resolve(&reference.parts).is_some()
    }

    /// Parses a fragment, records its tables, and returns its findings. Their references are in the order of the text.
    fn find_references(
        &mut self,
        cursor: &Cursor<'_>,
        kind: FragmentKind,
    ) -> Result<Findings, Error> {
        if cursor.has(0, "TRUNCATE") {
            return Ok(Findings::default());
        }
        // The parser sees `record.*` as `record`.
        let mut text = cursor.text.to_owned();
        for index in (1..cursor.pieces.len()).filter(|index| cursor.has(*index, ". *")) {
            let variable = self
                .resolve(cursor.name_at(index - 1).as_slice())
                .map(|(slot, _)| &self.program.variables[slot]);
            if variable.is_some_and(|variable| variable.is_record()) {
                text.replace_range(cursor.bytes(index..index + 1), " ");
                text.replace_range(cursor.bytes(index + 1..index + 2), " ");
            }
        }
        let statement = parse_unchecked(&text).map_err(|error| self.in_body(error))?;
        let Findings {
            references,
            relations,
            writes,
        } = column_scopes::find(self, cursor, &statement);
        let reads = Vec::from_iter(relations.iter().filter_map(|parts| self.object_id(parts)));
        let system_table = reads
            .iter()
            .find(|id| system::is_reserved(id.namespace.as_str()));
        let forbidden = match self.origin {
            Origin::Routine if cursor.contains("all_users (") => Some("all_users".to_owned()),
            Origin::Routine => system_table
                .map(ToString::to_string)
                .or_else(|| catalog_name(cursor)),
            Origin::Do if kind != FragmentKind::CatalogCondition && system_table.is_none() => {
                catalog_name(cursor)
            }
            Origin::Do | Origin::Client => None,
        };
        if let Some(name) = forbidden {
            let hint = "only a condition in a DO block can read the catalog; write built-in functions and types without `pg_catalog.`";
            return Err(kalam_sql::Error::unsupported_with_hint(
                format!("`{name}` in a body"),
                hint,
            )
            .into());
        }
        let calls = references
            .iter()
            .filter(|one| matches!(one.kind, ReferenceKind::Call { .. }));
        kalam_sql::Error::check_count(
            calls.count(),
            CALLS_MAX,
            "calls of routines in one statement",
        )?;
        let ctes = references
            .iter()
            .filter(|one| matches!(one.kind, ReferenceKind::Cte(_)));
        self.program
            .cte_names
            .extend(ctes.flat_map(|one| one.parts.clone()));
        self.program.uses.reads.extend(reads);
        self.program.uses.writes.extend(writes.iter().cloned());
        Ok(Findings {
            references,
            relations,
            writes,
        })
    }

    /// Returns the source for a name that ends at the cursor, or `None` if it is not a variable.
    fn variable(
        &mut self,
        parts: &[String],
        meaning: &Meaning,
        kind: FragmentKind,
        cursor: &mut Cursor<'_>,
    ) -> Option<Source> {
        let (slot, field) = self.resolve(parts)?;
        match (meaning, self.conflict) {
            (Meaning::Variable(_), _) | (_, VariableConflict::UseVariable) => {}
            (Meaning::Column { .. }, VariableConflict::UseColumn) => return None,
            (Meaning::Column { .. }, VariableConflict::Error) => {
                cursor.eat(". *");
                return Some(Source::Ambiguous(parts.join(".")));
            }
            (Meaning::Undecided { .. }, _) => return Some(Source::Undecided(parts.join("."))),
        }
        let variable = &mut self.program.variables[slot];
        variable.is_used = true;
        if let Some(field) = field {
            return Some(Source::Field(slot, field.clone()));
        }
        if !variable.is_record() {
            return Some(Source::Variable(slot));
        }
        let before = cursor.at.wrapping_sub(2 * parts.len());
        let function = cursor
            .name_at(before.wrapping_sub(1))
            .filter(|_| cursor.has(before, "("));
        let is_argument = function.is_some_and(|name| kalam_sql::functions::find(&name).is_some());
        // Two rows are compared value by value, whereas two records are equal even in their NULLs.
        let is_compared_row = is_in_row_equality(cursor, before.wrapping_sub(1));
        let is_expanded = cursor.eat(". *")
            && (kind == FragmentKind::Statement && !is_argument || is_compared_row);
        let is_result = ["SELECT", "THEN", "ELSE", "(", ","]
            .iter()
            .any(|piece| cursor.has(before, piece))
            && cursor.is_any(&["WHEN", "ELSE", "END", ")", ",", ""]);
        let is_null = cursor.eat("IS NULL");
        Some(if is_null || cursor.eat("IS NOT NULL") {
            Source::NullTest {
                record: slot,
                is_null,
            }
        } else if is_expanded {
            Source::Fields(slot)
        } else if kind == FragmentKind::RecordChoice && is_result && !is_argument {
            Source::RecordSlot(slot)
        } else {
            Source::Variable(slot)
        })
    }

    /// Fails if a client's statement calls an unknown function, which no lookup could replace.
    fn check_functions_exist(&self, references: &[Reference]) -> Result<(), Error> {
        let mut calls = references.iter().filter(|one| {
            matches!(one.kind, ReferenceKind::Call { .. })
                && !["auth", "current_setting"].contains(&&*one.parts[0])
        });
        match calls.find(|call| {
            self.object_id(&call.parts)
                .is_none_or(|id| self.catalog.routine(&id).is_none())
        }) {
            Some(call) if self.origin == Origin::Client => Err(kalam_sql::Error::UnknownFunction {
                function: format!("{:.64}", call.parts.join(".")),
            }
            .into()),
            _ => Ok(()),
        }
    }

    /// Compiles the argument list at the cursor.
    fn call(
        &mut self,
        name: &[String],
        site: CallSite,
        column_name: Option<String>,
        cursor: &mut Cursor<'_>,
    ) -> Result<Source, Error> {
        if site == CallSite::Expression
            && let Some(source) = caller_properties::read(name, cursor)?
        {
            return Ok(source);
        }
        let unknown = || kalam_sql::Error::UnknownFunction {
            function: format!("{:.64}", name.join(".")),
        };
        let routine = self.object_id(name).ok_or_else(unknown)?;
        if self.origin == Origin::Client && self.catalog.routine(&routine).is_none() {
            return Err(unknown().into());
        }
        self.program.uses.calls.insert(routine.clone());
        let mut arguments: Vec<(Option<String>, _)> = Vec::new();
        cursor.expect("(")?;
        while !cursor.eat(")") {
            let is_named = cursor.has(cursor.at + 1, "= >") || cursor.has(cursor.at + 1, ": =");
            let name = cursor.name_at(cursor.at).filter(|_| is_named);
            if is_named {
                cursor.at += 3;
            } else if arguments.last().is_some_and(|(name, _)| name.is_some()) {
                return Err(error(
                    "syntax_error",
                    "a positional argument cannot follow a named argument",
                ));
            }
            let text = cursor.until(&[",", ")"])?;
            arguments.push((name, self.nested(|compiler| compiler.expression(text))?));
            cursor.eat(",");
        }
        Ok(Source::Call(Box::new(RoutineCall {
            routine,
            arguments,
            site,
            column_name,
        })))
    }

    /// Returns the error for a call whose arguments read the statement around it, if there is such a call. It cannot run once,
    /// before the statement.
    fn column_argument(&self, references: &[Reference], cursor: &Cursor<'_>) -> Option<Error> {
        let (reference, call) = references.iter().enumerate().find_map(|(index, call)| {
            matches!(call.kind, ReferenceKind::Call { .. }).then_some(())?;
            let start = cursor.index_at(call.location)?;
            if cursor.has(start.wrapping_sub(1), "LATERAL") {
                return Some((call, call));
            }
            let end = cursor.closing(start + 2 * call.parts.len() - 1)?;
            let mut inside = references[index + 1..]
                .iter()
                .take_while(|one| cursor.index_at(one.location).is_none_or(|at| at < end));
            Some((inside.find(|one| self.is_outside(one, call))?, call))
        })?;
        let (name, function) = (reference.parts.join("."), call.parts.join("."));
        let what = match reference.kind {
            ReferenceKind::Call { .. } => format!("`LATERAL {function}` in this statement"),
            ReferenceKind::Cte(_) => format!(
                "the WITH query `{name}` as an argument of the stored function `{function}` in this statement"
            ),
            ReferenceKind::Aggregate => format!(
                "`{name}` as an argument of the stored function `{function}` in this statement"
            ),
            ReferenceKind::Name(_) => format!(
                "the column `{name}` as an argument of the stored function `{function}` in this statement"
            ),
        };
        Some(
            kalam_sql::Error::unsupported_with_hint(
                what,
                "call the function in a FOR loop, or in a statement that has no write in WITH, and no call in RETURNING or ON CONFLICT",
            )
            .into(),
        )
    }

    /// Returns whether a reference among the arguments of a call denotes something outside the call.
    fn is_outside(&self, reference: &Reference, call: &Reference) -> bool {
        match reference.kind {
            _ if self.is_variable(reference) || reference.parts[0].starts_with('$') => false,
            ReferenceKind::Name(Meaning::Column { depth } | Meaning::Undecided { depth }) => {
                depth <= call.depth
            }
            ReferenceKind::Name(Meaning::Variable(_)) | ReferenceKind::Aggregate => {
                reference.depth <= call.depth
            }
            ReferenceKind::Cte(definition) => definition < call.location,
            ReferenceKind::Call { .. } => false,
        }
    }
}

/// Returns whether the piece at `row` starts one side of `ROW(a.*) = ROW(b.*)`, or of the same with `<>` or `!=`.
fn is_in_row_equality(cursor: &Cursor<'_>, row: usize) -> bool {
    const ROW_PIECES: usize = 6;
    let is_row = |at: usize| cursor.has(at, "ROW (") && cursor.has(at + 3, ". * )");
    ["=", "< >", "! ="].into_iter().any(|operator| {
        let distance = ROW_PIECES + operator.split(' ').count();
        let is_equality = |left: usize| {
            is_row(left) && cursor.has(left + ROW_PIECES, operator) && is_row(left + distance)
        };
        is_equality(row) || is_equality(row.wrapping_sub(distance))
    })
}

pub(super) fn calls_volatile_function(cursor: &Cursor<'_>) -> bool {
    let is_volatile = |name: &str| {
        VOLATILE_FUNCTIONS
            .iter()
            .any(|own| own.eq_ignore_ascii_case(name))
    };
    cursor
        .pieces
        .windows(2)
        .any(|pair| pair[1] == "(" && is_volatile(pair[0]))
}

/// Gives a column to `PERFORM FROM t` and `EXISTS (SELECT FROM t)`, because the parser needs one.
fn fill_select_lists(mut text: String) -> String {
    let cursor = Cursor::new(&text);
    let empty = (0..cursor.pieces.len())
        .rev()
        .filter(|index| cursor.has(*index, "SELECT FROM"));
    for end in Vec::from_iter(empty.map(|index| cursor.bytes(index..index + 1).end)) {
        text.insert_str(end, " 1");
    }
    text
}

/// Returns whether a fragment is `SELECT hole [AS name]` or `SELECT * FROM hole [AS name]`.
fn is_whole_fragment(hole: &Hole, kind: FragmentKind, cursor: &Cursor<'_>) -> bool {
    let first_piece = Cursor::new(&cursor.text[..hole.range.start]).pieces.len();
    let rest = Cursor::new(&cursor.text[hole.range.end..]);
    match &hole.source {
        Source::Call(call) => {
            let has_alias =
                call.column_name.is_some() && rest.pieces.len() == 1 + usize::from(rest.is("AS"));
            let is_first = first_piece == 1 || (first_piece == 3 && cursor.has(1, "* FROM"));
            cursor.has(0, "SELECT") && is_first && (rest.is_at_end() || has_alias)
        }
        Source::Variable(_) | Source::RecordSlot(_) => {
            kind != FragmentKind::Statement && first_piece == 1 && rest.is_at_end()
        }
        _ => false,
    }
}

/// Returns a schema, relation or function in the text that only PostgreSQL's catalog has.
fn catalog_name(cursor: &Cursor<'_>) -> Option<String> {
    (0..cursor.pieces.len()).find_map(|index| {
        let name = cursor.name_at(index)?;
        let is_relation = ["FROM", "JOIN"]
            .iter()
            .any(|keyword| cursor.has(index.wrapping_sub(1), keyword));
        let is_catalog = match name.as_str() {
            "pg_catalog" | "information_schema" | "to_regclass" | "to_regtype" | "set_config" => {
                true
            }
            "current_setting" => !cursor.piece(index + 2).contains('.'),
            name => name.starts_with("pg_") && (is_relation || cursor.has(index + 1, "(")),
        };
        is_catalog.then_some(name)
    })
}
