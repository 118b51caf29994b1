//! The compiler's entry points and its state. The submodules add the grammar of PL/pgSQL and the search for holes.

mod array_reads;
mod blocks;
mod caller_properties;
mod column_scopes;
mod control_flow;
mod cursor;
mod holes;
mod inline_body;
mod raise;
mod row_calls;
mod statements;

use std::sync::Arc;

use kalam_engine::Catalog;
use kalam_link_core::DataType;
use kalam_model::object_name::DEFAULT_NAMESPACE;
use kalam_model::routine::{ArgumentMode, Language, ResultRow, ReturnType, ValueType};
use kalam_model::{ColumnType, DeclaredType, Namespace, RoutineDef, TableDef, TableId, TriggerDef};
use kalam_query_runtime::Error;
use kalam_sql::ast::ObjectName;
use kalam_sql::parse::call::{Call, CallForm, routine_name};
use kalam_sql::{PUBLIC_SCHEMA, PublicSchema};

use crate::conditions::Failure;
use crate::fragment::Slot;
use crate::program::{
    Address, Destination, Instruction, Program, ResultShape, TRIGGER_VARIABLES, Uses, Variable,
    VariableKind,
};
use crate::values::{Column, Columns};
use cursor::Cursor;
pub(crate) use inline_body::InlineBody;
pub use row_calls::{bind_view_calls, row_call, volatile_query};

/// The maximum nesting depth of blocks, loops, conditions and the arguments of calls.
const NESTING_MAX: usize = 32;

/// Compiles the body of a function or procedure.
pub fn routine(catalog: &Catalog, def: &RoutineDef) -> Result<Program, Error> {
    let name = format!("{} {}", def.kind.as_str().to_ascii_lowercase(), def.id);
    let mut compiler = Compiler::new(catalog, Origin::Routine, def.body_namespace(), &def.body);
    compiler.program.public = if def.has_public_alias {
        PublicSchema::Alias
    } else {
        PublicSchema::Literal
    };
    compiler.finish(name, |compiler| {
        compiler.signature(def)?;
        match def.language {
            Language::Sql => compiler.sql_body(),
            Language::PlPgSql => compiler.plpgsql_body(),
        }
    })
}

/// Compiles a client's CALL, SELECT or DO.
pub fn statement(catalog: &Catalog, namespace: &Namespace, call: &Call) -> Result<Program, Error> {
    if call.form == CallForm::Do {
        return Compiler::new(catalog, Origin::Do, namespace, &call.text)
            .finish("DO block".to_owned(), Compiler::plpgsql_body);
    }
    let mut compiler = Compiler::new(catalog, Origin::Client, namespace, "");
    compiler.program.public = PublicSchema::Literal;
    compiler.scopes.clear();
    let (statement, _) = compiler.sql(call.text.clone())?;
    compiler.emit(Instruction::Run(statement, Destination::Result));
    Ok(compiler.program)
}

/// Compiles a DO block that contains DDL.
pub fn do_block(catalog: &Catalog, namespace: &Namespace, body: &str) -> Result<Program, Error> {
    let mut compiler = Compiler::new(catalog, Origin::Do, namespace, body);
    compiler.has_ddl = true;
    compiler.finish("DO block".to_owned(), Compiler::plpgsql_body)
}

/// Returns whether a table or a view has a column, or could have it.
pub fn may_have_column(catalog: &Catalog, relation: &TableId, column: &str) -> bool {
    let compiler = Compiler::new(catalog, Origin::Routine, &relation.namespace, "");
    column_scopes::may_have_column(&compiler, relation, column)
}

/// Compiles the WHEN clause of a trigger to a trigger function that returns a boolean.
pub fn trigger_condition(
    catalog: &Catalog,
    table: &TableDef,
    trigger: &TriggerDef,
) -> Result<Option<Program>, Error> {
    let compile = |condition: &String| {
        let compiler = Compiler::new(catalog, Origin::Routine, &table.id.namespace, "");
        compiler.finish(format!("WHEN of trigger {}", trigger.name), |compiler| {
            compiler.declare_trigger_variables();
            compiler.program.result.columns = Arc::new([Column::typed("when", DataType::Boolean)]);
            let condition = compiler.expression(condition)?;
            compiler.emit(Instruction::Return(Some(condition)));
            Ok(())
        })
    };
    trigger.condition.as_ref().map(compile).transpose()
}

/// Compiles a column default that calls routines.
pub fn column_default(
    catalog: &Catalog,
    namespace: &Namespace,
    sql: &str,
) -> Result<Program, Error> {
    let mut compiler = Compiler::new(catalog, Origin::Routine, namespace, "");
    compiler.scopes.clear();
    let value = compiler.expression(sql)?;
    compiler.emit(Instruction::Run(value, Destination::Result));
    Ok(compiler.program)
}

/// Compiles the string of an EXECUTE in `outer`. The parameters are variables, from [`FIRST_ARGUMENT`](crate::program::FIRST_ARGUMENT) on.
pub fn dynamic_statement(
    catalog: &Catalog,
    outer: &Program,
    sql: &str,
    parameters: Vec<Column>,
) -> Result<Program, Error> {
    kalam_sql::Error::check_count(
        sql.len(),
        RoutineDef::BODY_BYTES_MAX,
        "bytes in the string of EXECUTE",
    )?;
    let mut compiler = Compiler::new(catalog, Origin::Routine, &outer.namespace, sql);
    compiler.program.public = outer.public;
    compiler.scope().names.clear();
    for parameter in parameters {
        compiler.declare_scalar(parameter);
    }
    compiler.expect_sql()?;
    let text = compiler.cursor.until(&[])?;
    compiler.cursor.eat(";");
    if !compiler.cursor.is_at_end() {
        return Err(Error::unsupported(
            "several statements in the string of EXECUTE",
        ));
    }
    let (mut statement, _) = compiler.sql(text.to_owned())?;
    statements::keep_column_names(&mut statement);
    compiler.emit(Instruction::Run(statement, Destination::Result));
    Ok(compiler.program)
}

/// The source of the text that is compiled.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin {
    Routine,
    Do,
    /// A client's CALL or SELECT, which has parameters instead of variables.
    Client,
}

/// The meaning of a name that belongs to both a variable and a column.
#[derive(Clone, Copy, PartialEq, Eq)]
enum VariableConflict {
    Error,
    UseColumn,
    UseVariable,
}

/// A block or a loop, with its variables.
#[derive(Default)]
struct Scope {
    label: Option<String>,
    names: Vec<(String, Slot)>,
    /// The target of CONTINUE, which only a loop has.
    loop_start: Option<Address>,
    /// The jumps to the end.
    exits: Vec<Address>,
}

/// The state of compiling one body.
struct Compiler<'a> {
    catalog: &'a Catalog,
    origin: Origin,
    /// Whether the body can change the catalog before its later statements run.
    has_ddl: bool,
    cursor: Cursor<'a>,
    program: Program,
    scopes: Vec<Scope>,
    conflict: VariableConflict,
    /// The line of the current statement.
    line: u64,
    depth: usize,
    /// The OUT arguments, or the variables of `RETURNS TABLE`.
    output_variables: Vec<Slot>,
}

impl<'a> Compiler<'a> {
    fn new(catalog: &'a Catalog, origin: Origin, namespace: &Namespace, body: &'a str) -> Self {
        let mut compiler = Self {
            catalog,
            origin,
            has_ddl: false,
            cursor: Cursor::new(body),
            program: Program {
                cte_names: Default::default(),
                name: None,
                namespace: namespace.clone(),
                public: catalog.public_schema(),
                reports_public: false,
                variables: Vec::new(),
                defaults: Vec::new(),
                instructions: Vec::new(),
                result: ResultShape::default(),
                uses: Uses::default(),
            },
            scopes: vec![Scope::default()],
            conflict: VariableConflict::Error,
            line: 1,
            depth: 0,
            output_variables: Vec::new(),
        };
        compiler.declare_scalar(Column::typed("found", DataType::Boolean));
        compiler.declare_scalar(Column::typed("_row_count", DataType::BigInt));
        compiler
    }

    /// Runs `compile`, and adds the line in the body to its error.
    fn finish(
        mut self,
        name: String,
        compile: impl FnOnce(&mut Self) -> Result<(), Error>,
    ) -> Result<Program, Error> {
        let Err(error) = compile(&mut self) else {
            self.program.name = Some(name);
            return Ok(self.program);
        };
        let line = match &error {
            Error::Sql(kalam_sql::Error::Syntax { line, .. }) => *line,
            _ => self.line,
        };
        let mut failure = Failure::at(error, &name, line);
        let reason = failure.error.fields.reason.take();
        failure.error.message = format!(
            "{} (line {line} of the body)",
            reason.as_ref().unwrap_or(&failure.error.message)
        );
        Err(failure.into())
    }

    /// Declares the arguments and the result.
    fn signature(&mut self, def: &RoutineDef) -> Result<(), Error> {
        let defaults = def.arguments.iter().map(|argument| {
            argument
                .default
                .as_ref()
                .map(|sql| self.expression(sql))
                .transpose()
        });
        self.program.defaults = defaults.collect::<Result<_, _>>()?;
        self.scope().label = Some(def.id.name.to_string());
        let mut numbers = 1..;
        for argument in &def.arguments {
            let name = argument.name.clone().unwrap_or_default();
            let slot = self.declare_scalar(self.typed_column(&name, &argument.value_type)?);
            if def.language == Language::Sql && argument.mode == ArgumentMode::Out {
                // The last statement has the result, so the argument is not a variable.
                self.scope().names.pop();
                continue;
            }
            self.scope()
                .names
                .extend(numbers.next().map(|number| (format!("${number}"), slot)));
            self.output_variables
                .extend((!argument.mode.is_in()).then_some(slot));
        }
        let row = match &def.returns {
            ReturnType::Void => return Ok(()),
            ReturnType::Trigger => {
                self.declare_trigger_variables();
                // A body that tests for the real name of the default namespace must keep working.
                let has_string = |name: &str| {
                    let mut strings = self.cursor.pieces.iter();
                    strings.any(|piece| piece.split(['\'', '.']).take(2).eq(["", name]))
                };
                self.program.reports_public = def.has_public_alias
                    && (has_string(PUBLIC_SCHEMA) || !has_string(DEFAULT_NAMESPACE));
                self.program.result.is_record = true;
                return Ok(());
            }
            ReturnType::One(row) | ReturnType::Set(row) => row,
        };
        let result = self.result_shape(def, row)?;
        if matches!(row, ResultRow::Columns(_))
            && !def.has_outputs()
            && def.language == Language::PlPgSql
        {
            for column in &*result.columns {
                let slot = self.declare_scalar(column.clone());
                self.output_variables.push(slot);
            }
        }
        self.program.result = result;
        Ok(())
    }

    fn result_shape(&self, def: &RoutineDef, row: &ResultRow) -> Result<ResultShape, Error> {
        let columns: Columns = match row {
            ResultRow::Scalar(value_type) => {
                let output = def.arguments.iter().find(|one| !one.mode.is_in());
                let name = output
                    .and_then(|one| one.name.as_deref())
                    .unwrap_or(&def.id.name);
                Arc::new([self.typed_column(name, value_type)?])
            }
            ResultRow::Table(table) => self.columns_of(table)?,
            ResultRow::Columns(list) => list
                .iter()
                .map(|(name, value_type)| self.typed_column(name, value_type))
                .collect::<Result<_, _>>()?,
        };
        Ok(ResultShape {
            columns,
            is_record: !matches!(row, ResultRow::Scalar(_)),
            is_set: matches!(def.returns, ReturnType::Set(_)),
        })
    }

    fn typed_column(&self, name: &str, value_type: &ValueType) -> Result<Column, kalam_sql::Error> {
        let declared = match value_type {
            ValueType::Fixed(_) | ValueType::Numeric => None,
            ValueType::Enum(id) => Some(DeclaredType::Enum(
                self.catalog.resolve_enum(id, &self.program.namespace)?,
            )),
            ValueType::Interval => Some(DeclaredType::Interval),
            ValueType::Vector => Some(DeclaredType::Vector),
            ValueType::Array(element) => {
                let data_type = match **element {
                    ValueType::Fixed(data_type) => data_type,
                    ValueType::Numeric => kalam_sql::unconstrained_decimal(None, None),
                    _ => DataType::Text,
                };
                let declared = self.typed_column(name, element)?.declared;
                Some(DeclaredType::array_of(ColumnType {
                    declared,
                    ..data_type.into()
                }))
            }
        };
        Ok(Column {
            declared,
            ..Column::new(name, Some(value_type.clone()))
        })
    }

    fn declare_trigger_variables(&mut self) {
        for name in ["new", "old"] {
            self.declare(Variable::new(Column::new(name, None), VariableKind::Record));
        }
        for name in TRIGGER_VARIABLES {
            self.declare_scalar(Column::typed(name, DataType::Text));
        }
    }

    fn declare_scalar(&mut self, column: Column) -> Slot {
        self.declare(Variable::new(column, VariableKind::Scalar))
    }

    fn declare(&mut self, variable: Variable) -> Slot {
        let slot = self.program.variables.len();
        self.scope()
            .names
            .push((variable.column.name.clone(), slot));
        self.program.variables.push(variable);
        slot
    }

    /// Resolves `[label.]variable[.field]`, innermost scope first.
    fn resolve<'n>(&self, parts: &'n [String]) -> Option<(Slot, Option<&'n String>)> {
        self.scopes.iter().rev().find_map(|scope| {
            let find = |parts: &'n [String]| {
                let (_, slot) = scope
                    .names
                    .iter()
                    .rfind(|(name, _)| Some(name) == parts.first())?;
                let is_field = parts.len() == 2 && self.program.variables[*slot].is_record();
                (parts.len() == 1 || is_field).then(|| (*slot, parts.get(1)))
            };
            find(parts).or_else(|| {
                find(
                    parts
                        .get(1..)
                        .filter(|_| scope.label.as_ref() == parts.first())?,
                )
            })
        })
    }

    fn scope(&mut self) -> &mut Scope {
        self.scopes
            .last_mut()
            .expect("a body's outermost scope is never closed")
    }

    /// Resolves `[namespace.]name`.
    fn object_id(&self, parts: &[String]) -> Option<TableId> {
        match parts {
            [name] => TableId::new(self.program.namespace.clone(), name).ok(),
            [namespace, name] => TableId::new(
                Namespace::new(self.program.public.resolve(namespace)).ok()?,
                name,
            )
            .ok(),
            _ => None,
        }
    }

    /// Returns whether a function name denotes a routine. An existing routine takes precedence over a built-in function.
    fn is_routine(&self, name: &ObjectName) -> bool {
        routine_name(name).is_some()
            || self
                .object_id(&column_scopes::parts_of(name))
                .is_some_and(|id| self.catalog.routine(&id).is_some())
    }

    fn columns_of(&self, table: &TableId) -> Result<Columns, Error> {
        let missing = || Error::TableNotFound {
            name: table.to_string(),
            hint: None,
        };
        Ok(Column::of_table(
            &self.catalog.table(table).ok_or_else(missing)?.def,
        ))
    }

    fn nested<T>(
        &mut self,
        compile: impl FnOnce(&mut Self) -> Result<T, Error>,
    ) -> Result<T, Error> {
        if self.depth == NESTING_MAX {
            return Err(kalam_sql::Error::TooDeep { max: NESTING_MAX }.into());
        }
        self.depth += 1;
        let compiled = compile(self);
        self.depth -= 1;
        compiled
    }

    fn next_address(&self) -> Address {
        self.program.instructions.len()
    }

    fn emit(&mut self, instruction: Instruction) -> Address {
        self.program.instructions.push((self.line, instruction));
        self.next_address() - 1
    }

    /// Makes the next instruction the target of these jumps.
    fn patch(&mut self, jumps: impl IntoIterator<Item = Address>) {
        let next = self.next_address();
        for jump in jumps {
            if let Instruction::Jump(end)
            | Instruction::JumpUnless(_, end)
            | Instruction::Fetch { end, .. } = &mut self.program.instructions[jump].1
            {
                *end = next;
            }
        }
    }
}
