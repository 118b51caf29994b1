//! Dispatches the statements of PL/pgSQL, and compiles assignments, RETURN and SQL with INTO.

use kalam_query_runtime::Error;
use kalam_sql::functions::VOLATILE_FUNCTIONS;
use kalam_sql::parse::call::is_definition;

use super::{Compiler, Origin, Scope};
use crate::conditions::error;
use crate::fragment::{Fragment, FragmentKind, SELECT, Slot};
use crate::program::DynamicSql;
use crate::program::{Destination, ExpectedRows, Instruction, Target};

const SQL_KEYWORDS: [&str; 9] = [
    "SELECT", "WITH", "VALUES", "(", "INSERT", "UPDATE", "DELETE", "TRUNCATE", "CALL",
];

impl Compiler<'_> {
    /// Compiles the statements of a block, a branch or a loop.
    pub(super) fn statements(&mut self) -> Result<(), Error> {
        while !self
            .cursor
            .is_any(&["END", "ELSE", "ELSIF", "ELSEIF", "WHEN", "EXCEPTION", ""])
        {
            self.line = self.cursor.line();
            self.nested(Self::statement)?;
            self.cursor.expect(";")?;
        }
        Ok(())
    }

    fn statement(&mut self) -> Result<(), Error> {
        let label = self.label()?;
        if self.cursor.is_any(&["LOOP", "WHILE", "FOR", "FOREACH"]) {
            return self.loop_statement(label);
        }
        if label.is_some() || self.cursor.is_any(&["DECLARE", "BEGIN"]) {
            return self.block(label);
        }
        let start = self.cursor.at;
        let is_assignment =
            self.cursor.path().is_ok() && (self.cursor.is("[") || self.cursor.eat_assignment());
        self.cursor.at = start;
        if is_assignment {
            return self.assignment();
        }
        self.cursor.at += 1;
        match self.cursor.piece(start).to_ascii_uppercase().as_str() {
            "NULL" => Ok(()),
            "IF" => self.if_statement(),
            "CASE" => self.case_statement(),
            keyword @ ("EXIT" | "CONTINUE") => self.leave(keyword),
            "RETURN" => self.return_statement(),
            "RAISE" => self.raise(),
            "ASSERT" => self.assert(),
            "GET" => self.get_diagnostics(),
            "EXECUTE" if !self.cursor.is("AS") => self.execute(Destination::Discard),
            "PERFORM" => {
                let text = format!("{SELECT}{}", self.cursor.until(&[])?);
                let (query, _) = self.sql(text)?;
                self.emit(Instruction::Run(query, Destination::Discard));
                Ok(())
            }
            _ => {
                self.cursor.at = start;
                self.sql_statement()
            }
        }
    }

    /// Compiles the rest of `EXECUTE string [INTO [STRICT] targets] [USING values]`.
    fn execute(&mut self, mut destination: Destination) -> Result<(), Error> {
        let strings = self
            .cursor
            .pieces
            .iter()
            .filter(|piece| piece.ends_with(['\'', '$']));
        let words = Vec::from_iter(
            strings.flat_map(|text| text.split(|c: char| !c.is_alphanumeric() && c != '_')),
        );
        let mentions = |names: &[&str]| {
            words
                .iter()
                .any(|word| names.iter().any(|name| name.eq_ignore_ascii_case(word)))
        };
        let writes = mentions(&["INSERT", "UPDATE", "DELETE", "TRUNCATE"]);
        self.program.uses.dynamic_sql = Some(if writes {
            DynamicSql::Writes
        } else {
            DynamicSql::Reads
        });
        self.program.uses.is_volatile |= mentions(&VOLATILE_FUNCTIONS);
        let (text, mut parameters) = (
            self.expression_until(&["INTO", "USING", "LOOP"])?,
            Vec::new(),
        );
        loop {
            if matches!(destination, Destination::Discard) && self.cursor.eat("INTO") {
                let rows = if self.cursor.eat("STRICT") {
                    ExpectedRows::ExactlyOne
                } else {
                    ExpectedRows::Any
                };
                destination = Destination::Into {
                    targets: self.targets()?,
                    rows,
                };
            } else if self
                .cursor
                .eat(if parameters.is_empty() { "USING" } else { "," })
            {
                parameters.push(self.expression_until(&[",", "INTO", "LOOP"])?);
            } else {
                self.emit(Instruction::Execute(text, parameters, destination));
                return Ok(());
            }
        }
    }

    fn assignment(&mut self) -> Result<(), Error> {
        let target = self.target()?;
        if self.cursor.eat("[") {
            return self.element_assignment(target);
        }
        self.cursor.eat_assignment();
        let value = self.assigned_value(
            target.field.is_none() && self.program.variables[target.slot].is_record(),
        )?;
        self.emit(Instruction::Assign(target, Some(value)));
        Ok(())
    }

    /// Compiles the rest of `array[position] := value`.
    fn element_assignment(&mut self, target: Target) -> Result<(), Error> {
        let position = self.expression_until(&["]"])?;
        self.cursor.expect("]")?;
        if !self.cursor.eat_assignment() {
            return Err(self.cursor.expected(":="));
        }
        let operands = Box::new([position, self.assigned_value(false)?]);
        self.emit(Instruction::AssignElement(target, operands));
        Ok(())
    }

    /// Compiles the rest of a statement as a record or a scalar.
    pub(super) fn assigned_value(&mut self, is_record: bool) -> Result<Fragment, Error> {
        let text = self.cursor.until(&[])?;
        if is_record {
            self.record_expression(text)
        } else {
            self.expression(text)
        }
    }

    pub(super) fn expression_until(&mut self, ends: &[&str]) -> Result<Fragment, Error> {
        let text = self.cursor.until(ends)?;
        self.expression(text)
    }

    pub(super) fn target(&mut self) -> Result<Target, Error> {
        let path = self.cursor.path()?;
        let unknown = || {
            self.cursor
                .error(format!("`{}` is not a variable", path.join(".")))
        };
        let (slot, field) = self.resolve(&path).ok_or_else(unknown)?;
        let variable = &mut self.program.variables[slot];
        if variable.is_constant {
            return Err(error(
                "error_in_assignment",
                format!("variable `{}` is declared CONSTANT", variable.column.name),
            ));
        }
        variable.is_used = true;
        Ok(Target {
            slot,
            field: field.cloned(),
        })
    }

    pub(super) fn targets(&mut self) -> Result<Vec<Target>, Error> {
        let mut targets = vec![self.target()?];
        while self.cursor.eat(",") {
            targets.push(self.target()?);
        }
        Ok(targets)
    }

    fn return_statement(&mut self) -> Result<(), Error> {
        let (is_set, is_record) = (self.program.result.is_set, self.program.result.is_record);
        let instruction = if is_set && self.cursor.eat("QUERY") {
            return self.query_until(&[], Destination::Result);
        } else if is_set && self.cursor.eat("NEXT") {
            if !self.output_variables.is_empty() {
                return self.return_outputs();
            }
            Instruction::ReturnNext(vec![self.assigned_value(is_record)?])
        } else if self.cursor.is_any(&["QUERY", "NEXT"]) {
            return Err(error(
                "datatype_mismatch",
                "RETURN NEXT and RETURN QUERY need RETURNS SETOF or RETURNS TABLE",
            ));
        } else if !self.output_variables.is_empty() && !is_set && self.cursor.is(";") {
            self.return_outputs()?;
            Instruction::Return(None)
        } else if self.returns_value() && !is_set && self.output_variables.is_empty() {
            Instruction::Return(Some(self.assigned_value(is_record)?))
        } else if self.cursor.is(";") {
            Instruction::Return(None)
        } else {
            return Err(error(
                "datatype_mismatch",
                "RETURN cannot have a value in a routine that returns nothing or a set, or has OUT arguments",
            ));
        };
        self.emit(instruction);
        Ok(())
    }

    /// Adds the current values of the output variables to the result.
    pub(super) fn return_outputs(&mut self) -> Result<(), Error> {
        let slots = self.output_variables.clone().into_iter();
        let values = slots
            .map(|slot| self.output_variable(slot))
            .collect::<Result<_, _>>()?;
        self.emit(Instruction::ReturnNext(values));
        Ok(())
    }

    /// Compiles a read of an output variable, whose name an inner variable can hide.
    fn output_variable(&mut self, slot: Slot) -> Result<Fragment, Error> {
        self.scopes.push(Scope {
            names: vec![("_output".to_owned(), slot)],
            ..Scope::default()
        });
        let fragment = self.expression("_output");
        self.scopes.pop();
        fragment
    }

    /// Compiles a statement that must return rows.
    pub(super) fn query_until(
        &mut self,
        ends: &[&str],
        destination: Destination,
    ) -> Result<(), Error> {
        self.line = self.cursor.line();
        if self.cursor.eat("EXECUTE") {
            return self.execute(destination);
        }
        self.expect_sql()?;
        let text = self.cursor.until(ends)?;
        let (mut query, facts) = self.sql(text.to_owned())?;
        if let Destination::Cursor = destination {
            keep_column_names(&mut query);
        }
        if !facts.returns_rows {
            return Err(self.cursor.expected("RETURNING"));
        }
        self.emit(Instruction::Run(query, destination));
        Ok(())
    }

    fn sql_statement(&mut self) -> Result<(), Error> {
        let start = self.cursor.at;
        if self.origin == Origin::Do && is_definition(&self.cursor.pieces[start..]) {
            let text = self.cursor.until(&[])?;
            kalam_sql::parse(text).map_err(|error| self.in_body(error))?;
            self.emit(Instruction::Define(text.to_owned()));
            return Ok(());
        }
        self.expect_sql()?;
        let (text, into) = self.take_into()?;
        let (mut statement, facts) = self.sql(text)?;
        let is_record = |target: &Target| {
            target.field.is_none() && self.program.variables[target.slot].is_record()
        };
        if into.iter().flat_map(|(targets, _)| targets).any(is_record) {
            keep_column_names(&mut statement);
        }
        let instruction = match into {
            Some((targets, rows)) if facts.returns_rows => {
                let rows = if facts.is_write && rows == ExpectedRows::Any {
                    ExpectedRows::AtMostOne
                } else {
                    rows
                };
                Instruction::Run(statement, Destination::Into { targets, rows })
            }
            None if !facts.returns_rows || self.cursor.has(start, "CALL") => {
                Instruction::Run(statement, Destination::Discard)
            }
            // PostgreSQL accepts such a body too, and fails only if the statement runs.
            Some(_) => {
                Instruction::Fail("syntax_error", "INTO needs a statement that returns rows")
            }
            None => Instruction::Fail(
                "syntax_error",
                "the query has no destination for its rows: add INTO, or use PERFORM",
            ),
        };
        self.emit(instruction);
        Ok(())
    }

    /// Consumes a statement, and returns its text without `INTO [STRICT] targets`, which can be anywhere in it.
    fn take_into(&mut self) -> Result<(String, Option<IntoClause>), Error> {
        let (start, body) = (self.cursor.at, self.cursor.text);
        self.cursor.until(&["INTO"])?;
        if self.cursor.has(self.cursor.at - 1, "INSERT") && self.cursor.eat("INTO") {
            self.cursor.until(&["INTO"])?;
        }
        let before = self.cursor.bytes(start..self.cursor.at);
        if !self.cursor.eat("INTO") {
            return Ok((body[before].to_owned(), None));
        }
        let rows = if self.cursor.eat("STRICT") {
            ExpectedRows::ExactlyOne
        } else {
            ExpectedRows::Any
        };
        let targets = self.targets()?;
        let clause = before.end..self.cursor.bytes(start..self.cursor.at).end;
        if !self.cursor.is(";") {
            self.cursor.until(&[])?;
        }
        let after = &body[clause.end..self.cursor.bytes(start..self.cursor.at).end];
        let line_breaks = String::from_iter(body[clause].matches('\n'));
        Ok((
            format!("{} {line_breaks}{after}", &body[before]),
            Some((targets, rows)),
        ))
    }

    /// Fails unless a query, a write or CALL is next.
    pub(super) fn expect_sql(&self) -> Result<(), Error> {
        let keyword = self.cursor.piece(self.cursor.at).to_ascii_uppercase();
        let hint = match keyword.as_str() {
            _ if self.cursor.is_any(&SQL_KEYWORDS) => return Ok(()),
            "OPEN" | "FETCH" | "MOVE" | "CLOSE" => return Err(unsupported_cursor()),
            "EXECUTE" => "write the statement itself, which runs for the caller",
            "COMMIT" | "ROLLBACK" | "SAVEPOINT" => {
                "a call is atomic: use RAISE EXCEPTION to roll it back"
            }
            "LOCK" => "a call is serializable, and needs no locks",
            "NOTIFY" => "insert a row into a STREAM table, and subscribe to it",
            "MERGE" => "use INSERT … ON CONFLICT",
            "SET" | "RESET" => "a body has no settings",
            _ if is_definition(&self.cursor.pieces[self.cursor.at..]) => "use DDL in a DO block",
            _ => return Err(self.cursor.expected("a statement")),
        };
        Err(kalam_sql::Error::unsupported_with_hint(format!("{keyword} in a body"), hint).into())
    }
}

type IntoClause = (Vec<Target>, ExpectedRows);

/// Makes a SELECT run as a query, because the result of an expression has no name.
pub(super) fn keep_column_names(select: &mut Fragment) {
    if select.kind == FragmentKind::Expression {
        select.kind = FragmentKind::Statement;
    }
}

pub(super) fn unsupported_cursor() -> Error {
    kalam_sql::Error::unsupported_with_hint("a cursor", "use FOR record IN SELECT … LOOP").into()
}
