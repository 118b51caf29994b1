//! Compiles conditions and loops to jumps.

use kalam_link_core::DataType;
use kalam_query_runtime::Error;

use super::{Compiler, Scope};
use crate::program::{Address, Destination, Instruction, Target};
use crate::values::Column;

/// The hidden variable that holds the operand of a CASE statement.
const CASE_OPERAND: &str = "_case";

impl Compiler<'_> {
    pub(super) fn if_statement(&mut self) -> Result<(), Error> {
        let mut exits = Vec::new();
        while exits.is_empty() || self.cursor.eat("ELSIF") || self.cursor.eat("ELSEIF") {
            exits.push(self.branch(str::to_owned)?);
        }
        if self.cursor.eat("ELSE") {
            self.statements()?;
        }
        self.patch(exits);
        self.cursor.expect("END IF")
    }

    pub(super) fn case_statement(&mut self) -> Result<(), Error> {
        let (line, has_operand) = (self.line, !self.cursor.is("WHEN"));
        self.scopes.push(Scope::default());
        if has_operand {
            let operand = self.expression_until(&["WHEN"])?;
            let slot = self.declare_scalar(Column::new(CASE_OPERAND, None));
            self.emit(Instruction::Assign(slot.into(), Some(operand)));
        }
        while self.cursor.eat("WHEN") {
            let exit = self.branch(|text| {
                if has_operand {
                    format!("{CASE_OPERAND} IN ({text})")
                } else {
                    text.to_owned()
                }
            })?;
            self.scope().exits.push(exit);
        }
        if self.cursor.eat("ELSE") {
            self.statements()?;
        } else {
            self.line = line;
            self.emit(Instruction::Fail(
                "case_not_found",
                "no branch of CASE matches, and it has no ELSE",
            ));
        }
        self.close_scope("END CASE")
    }

    /// Compiles `condition THEN statements`, and returns the jump over the other branches.
    fn branch(&mut self, to_condition: impl Fn(&str) -> String) -> Result<Address, Error> {
        self.line = self.cursor.line();
        let text = to_condition(self.cursor.until(&["THEN"])?);
        self.cursor.expect("THEN")?;
        let skip = self.jump_unless(&text)?;
        self.statements()?;
        let exit = self.emit(Instruction::Jump(0));
        self.patch([skip]);
        Ok(exit)
    }

    pub(super) fn jump_unless(&mut self, condition: &str) -> Result<Address, Error> {
        let condition = self.condition(condition)?;
        Ok(self.emit(Instruction::JumpUnless(condition, 0)))
    }

    /// Compiles LOOP, WHILE, FOR or FOREACH.
    pub(super) fn loop_statement(&mut self, label: Option<String>) -> Result<(), Error> {
        self.scopes.push(Scope {
            label,
            ..Scope::default()
        });
        let (line, has_cursor) = (self.line, self.cursor.is_any(&["FOR", "FOREACH"]));
        let test = if has_cursor {
            let targets = if self.cursor.eat("FOR") {
                self.open_cursor()?
            } else {
                self.open_array()?
            };
            Some(self.emit(Instruction::Fetch { targets, end: 0 }))
        } else if self.cursor.eat("WHILE") {
            let condition = self.cursor.until(&["LOOP"])?;
            Some(self.jump_unless(condition)?)
        } else {
            None
        };
        let start = test.unwrap_or(self.next_address());
        self.scope().loop_start = Some(start);
        self.scope().exits.extend(test);
        self.cursor.expect("LOOP")?;
        self.statements()?;
        self.line = line;
        self.emit(Instruction::Jump(start));
        self.close_scope("END LOOP")?;
        if has_cursor {
            self.emit(Instruction::Close(start));
        }
        Ok(())
    }

    /// Compiles `targets IN query` or `name IN [REVERSE] a..b [BY step]`.
    fn open_cursor(&mut self) -> Result<Vec<Target>, Error> {
        let start = self.cursor.at;
        self.cursor.until(&[". .", "LOOP"])?;
        let is_range = self.cursor.is(". .");
        self.cursor.at = start;
        if !is_range {
            let targets = self.targets()?;
            self.cursor.expect("IN")?;
            self.query_until(&["LOOP"], Destination::Cursor)?;
            return Ok(targets);
        }
        let name = self.cursor.name()?;
        self.cursor.expect("IN")?;
        let is_reverse = self.cursor.eat("REVERSE");
        let first = self.expression_until(&[". ."])?;
        self.cursor.expect(". .")?;
        let last = self.expression_until(&["BY", "LOOP"])?;
        let step = if self.cursor.eat("BY") {
            self.expression_until(&["LOOP"])?
        } else {
            self.expression("1")?
        };
        let bounds = Box::new([first, last, step]);
        self.emit(Instruction::OpenRange { bounds, is_reverse });
        Ok(vec![
            self.declare_scalar(Column::typed(&name, DataType::Int))
                .into(),
        ])
    }

    /// Compiles `FOREACH target IN ARRAY expression`.
    fn open_array(&mut self) -> Result<Vec<Target>, Error> {
        self.cursor.expect("FOREACH")?;
        let target = self.target()?;
        if self.cursor.is("SLICE") {
            return Err(Error::unsupported("FOREACH with SLICE"));
        }
        self.cursor.expect("IN ARRAY")?;
        let array = self.expression_until(&["LOOP"])?;
        self.emit(Instruction::OpenArray(array));
        Ok(vec![target])
    }

    /// Compiles the rest of `EXIT` or `CONTINUE [label] [WHEN condition]`.
    pub(super) fn leave(&mut self, keyword: &str) -> Result<(), Error> {
        let label = (!self.cursor.is_any(&["WHEN", ";"]))
            .then(|| self.cursor.name())
            .transpose()?;
        // The outermost scope has the arguments, and is not a block.
        let found = self.scopes.iter().rposition(|scope| match &label {
            Some(_) => scope.label == label && (keyword == "EXIT" || scope.loop_start.is_some()),
            None => scope.loop_start.is_some(),
        });
        let Some(index @ 1..) = found else {
            return Err(self
                .cursor
                .error(format!("{keyword} is not inside a matching loop")));
        };
        let condition = self
            .cursor
            .eat("WHEN")
            .then(|| self.cursor.until(&[]))
            .transpose()?;
        let skip = condition
            .map(|condition| self.jump_unless(condition))
            .transpose()?;
        let jump = self.emit(Instruction::Jump(
            self.scopes[index].loop_start.unwrap_or_default(),
        ));
        if keyword == "EXIT" {
            self.scopes[index].exits.push(jump);
        }
        self.patch(skip);
        Ok(())
    }
}
