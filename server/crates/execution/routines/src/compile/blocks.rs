//! Compiles bodies and blocks, with their declarations and exception handlers.

use kalam_link_core::DataType;
use kalam_model::routine::ValueType;
use kalam_query_runtime::Error;
use kalam_sql::enum_names::written_name;
use kalam_sql::parse::routine::value_type_of;

use super::{Compiler, Scope, VariableConflict};
use crate::conditions::{OTHERS, error, sqlstate_of};
use crate::program::{
    Address, Destination, HANDLER_VARIABLES, Handler, Instruction, Variable, VariableKind,
};
use crate::values::Column;

impl Compiler<'_> {
    /// Compiles a list of SQL statements, the last of which has the result.
    pub(super) fn sql_body(&mut self) -> Result<(), Error> {
        self.conflict = VariableConflict::UseColumn;
        let mut lacks_result = self.returns_value();
        while !self.cursor.is_at_end() {
            self.line = self.cursor.line();
            self.expect_sql()?;
            let text = self.cursor.until(&[])?;
            while self.cursor.eat(";") {}
            let (statement, facts) = self.sql(text.to_owned())?;
            let is_result = lacks_result && facts.returns_rows && self.cursor.is_at_end();
            lacks_result &= !is_result;
            self.emit(Instruction::Run(
                statement,
                if is_result {
                    Destination::Result
                } else {
                    Destination::Discard
                },
            ));
        }
        if lacks_result {
            return Err(error(
                "invalid_function_definition",
                "the last statement must be a SELECT, or have RETURNING",
            ));
        }
        Ok(())
    }

    pub(super) fn plpgsql_body(&mut self) -> Result<(), Error> {
        if self.cursor.eat("# variable_conflict") {
            self.conflict = match self.cursor.name()?.as_str() {
                "error" => VariableConflict::Error,
                "use_column" => VariableConflict::UseColumn,
                "use_variable" => VariableConflict::UseVariable,
                _ => {
                    return Err(self
                        .cursor
                        .error("expected error, use_column or use_variable"));
                }
            };
        }
        let label = self.label()?;
        self.block(label)?;
        self.line = self.cursor.line();
        self.cursor.eat(";");
        if !self.cursor.is_at_end() {
            return Err(self.cursor.expected("the end of the body"));
        }
        if !self.output_variables.is_empty() && !self.program.result.is_set {
            self.return_outputs()?;
        } else if self.returns_value() && !self.program.result.is_set {
            let message = "control reached the end of the function without RETURN";
            self.emit(Instruction::Fail(
                "function_executed_no_return_statement",
                message,
            ));
        }
        Ok(())
    }

    pub(super) fn returns_value(&self) -> bool {
        self.program.result.is_record || !self.program.result.columns.is_empty()
    }

    /// Consumes an optional `<<label>>`.
    pub(super) fn label(&mut self) -> Result<Option<String>, Error> {
        if !self.cursor.eat("< <") {
            return Ok(None);
        }
        let label = self.cursor.name()?;
        self.cursor.expect("> >").map(|()| Some(label))
    }

    pub(super) fn block(&mut self, label: Option<String>) -> Result<(), Error> {
        self.scopes.push(Scope {
            label,
            ..Scope::default()
        });
        while self.cursor.eat("DECLARE") {
            while !self.cursor.is_any(&["BEGIN", "DECLARE"]) {
                self.declaration()?;
            }
        }
        self.cursor.expect("BEGIN")?;
        // This becomes `Protect` if the block has handlers.
        let start = self.emit(Instruction::Jump(self.next_address() + 1));
        self.statements()?;
        if self.cursor.eat("EXCEPTION") {
            self.handlers(start)?;
        }
        self.close_scope("END")
    }

    /// Consumes the keywords that end a block or a loop, and its repeated label.
    pub(super) fn close_scope(&mut self, keywords: &str) -> Result<(), Error> {
        self.cursor.expect(keywords)?;
        let scope = self.scopes.pop().unwrap_or_default();
        self.cursor.at += usize::from(
            scope.label.is_some() && self.cursor.name_at(self.cursor.at) == scope.label,
        );
        self.patch(scope.exits);
        Ok(())
    }

    fn handlers(&mut self, start: Address) -> Result<(), Error> {
        let (end, mut handlers) = (self.next_address(), Vec::new());
        let [variables, ..] =
            HANDLER_VARIABLES.map(|name| self.declare_scalar(Column::typed(name, DataType::Text)));
        while handlers.is_empty() || self.cursor.is("WHEN") {
            self.line = self.cursor.line();
            self.cursor.expect("WHEN")?;
            let mut conditions = Vec::new();
            while conditions.is_empty() || self.cursor.eat("OR") {
                conditions.push(match self.cursor.eat(OTHERS) {
                    true => OTHERS.to_owned(),
                    false => sqlstate_of(&self.condition_name()?)?.to_owned(),
                });
            }
            self.cursor.expect("THEN")?;
            let exit = self.emit(Instruction::Jump(0));
            self.scope().exits.push(exit);
            handlers.push(Handler {
                conditions,
                start: self.next_address(),
                variables,
            });
            self.statements()?;
        }
        self.program.instructions[start].1 = Instruction::Protect { end, handlers };
        Ok(())
    }

    /// Consumes the name of a condition, or `SQLSTATE 'code'`.
    pub(super) fn condition_name(&mut self) -> Result<String, Error> {
        let name = match self.cursor.eat("SQLSTATE") {
            true => self
                .cursor
                .string()
                .ok_or_else(|| self.cursor.expected("a string"))?,
            false => self.cursor.name()?,
        };
        sqlstate_of(&name)?;
        Ok(name)
    }

    fn declaration(&mut self) -> Result<(), Error> {
        self.line = self.cursor.line();
        let name = self.cursor.name()?;
        if self.scope().names.iter().any(|known| known.0 == name) {
            return Err(self
                .cursor
                .error(format!("variable `{name}` is declared twice")));
        }
        if self.cursor.eat("ALIAS FOR") {
            let slot = self.target()?.slot;
            self.scope().names.push((name, slot));
            return self.cursor.expect(";");
        }
        let is_constant = self.cursor.eat("CONSTANT");
        let mut variable = self.variable_type()?;
        (variable.column.name, variable.is_constant) = (name, is_constant);
        variable.is_not_null = self.cursor.eat("NOT NULL");
        let has_default = self.cursor.eat("DEFAULT") || self.cursor.eat_assignment();
        if variable.is_not_null && !has_default {
            return Err(error(
                "null_value_not_allowed",
                "a NOT NULL variable needs a default",
            ));
        }
        let default = has_default
            .then(|| self.assigned_value(variable.is_record()))
            .transpose()?;
        let slot = self.declare(variable);
        self.emit(Instruction::Assign(slot.into(), default));
        self.cursor.expect(";")
    }

    /// Consumes a type, and returns an unnamed variable of that type.
    fn variable_type(&mut self) -> Result<Variable, Error> {
        const ENDS: [&str; 5] = [";", ":", "=", "DEFAULT", "NOT"];
        if self
            .cursor
            .is_any(&["CURSOR", "SCROLL", "NO SCROLL", "REFCURSOR"])
        {
            return Err(super::statements::unsupported_cursor());
        }
        let (start, path) = (self.cursor.at, self.cursor.path()?);
        let record = |kind| Ok(Variable::new(Column::new("", None), kind));
        if path == ["record"] {
            return record(VariableKind::Record);
        }
        if path == ["file"] && !self.cursor.is("%") {
            return Ok(Variable::new(
                Column::typed("", DataType::File),
                VariableKind::Scalar,
            ));
        }
        if self.cursor.eat("% TYPE") {
            return self.type_of(&path);
        }
        let table = self
            .object_id(&path)
            .ok_or_else(|| self.cursor.expected("a type"))?;
        if self.cursor.eat("% ROWTYPE") {
            return record(VariableKind::Row(self.columns_of(&table)?));
        }
        let is_one_name = self.cursor.is_any(&ENDS);
        self.cursor.at = start;
        let written = self.cursor.until(&ENDS)?;
        match (self.scalar_type(written), self.columns_of(&table)) {
            (Ok(column), _) => Ok(Variable::new(column, VariableKind::Scalar)),
            (_, Ok(columns)) if is_one_name => record(VariableKind::Row(columns)),
            (Err(error), _) => Err(self.in_body(error)),
        }
    }

    /// Resolves `variable%TYPE` or `table.column%TYPE`.
    fn type_of(&self, path: &[String]) -> Result<Variable, Error> {
        if let Some((slot, None)) = self.resolve(path) {
            let other = &self.program.variables[slot];
            return Ok(Variable::new(other.column.clone(), other.kind.clone()));
        }
        let missing = || kalam_sql::Error::UnknownColumn {
            column: path.join("."),
        };
        let (name, table) = path.split_last().ok_or_else(missing)?;
        let columns = self.columns_of(&self.object_id(table).ok_or_else(missing)?)?;
        let column = columns
            .iter()
            .find(|column| column.name == *name)
            .ok_or_else(missing)?;
        Ok(Variable::new(column.clone(), VariableKind::Scalar))
    }

    fn scalar_type(&mut self, text: &str) -> Result<Column, kalam_sql::Error> {
        let written = kalam_sql::parse::call::parse_type(text, self.program.public)?;
        if let Ok(value_type) = value_type_of(&written)
            && value_type.is_extended()
        {
            let mut column = self.typed_column("", &value_type)?;
            // A variable keeps the length and the scale of its elements, unlike an argument.
            if let (Ok(own), Some(_)) = (kalam_sql::defined_type(&written), column.element())
                && column
                    .declared
                    .as_ref()
                    .is_some_and(|own| own.enum_type().is_none())
            {
                column.declared = own.declared;
            }
            return Ok(column);
        }
        if let Some(name) = written_name(&written) {
            return self.typed_column("", &ValueType::Enum(name));
        }
        let resolved = kalam_sql::column_type(&written)?;
        let value_type = if kalam_sql::is_unconstrained_decimal(&written) {
            ValueType::Numeric
        } else {
            ValueType::Fixed(resolved.data_type)
        };
        Ok(Column {
            column_type: Some(kalam_sql::defined_type(&written)?)
                .filter(|own| own.max_chars.is_some() || own.declared.is_some())
                .filter(|own| value_type == ValueType::Fixed(own.data_type)),
            ..Column::new("", Some(value_type))
        })
    }
}
