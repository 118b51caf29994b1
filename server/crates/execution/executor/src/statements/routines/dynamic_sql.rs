//! Runs EXECUTE. Its string is compiled as a body with one statement, unless it is DDL in a DO block.

use futures::future::BoxFuture;
use kalam_model::DeclaredType;
use kalam_query_runtime::Error;
use kalam_routines::compile;
use kalam_routines::conditions::error;
use kalam_routines::fragment::Fragment;
use kalam_routines::frame::Frame;
use kalam_routines::program::{Destination, DynamicSql, FIRST_ARGUMENT, FOUND};
use kalam_routines::values::{Column, Datum, Rows};
use kalam_sql::code_pieces;
use kalam_sql::parse::call::is_definition;

use super::host::{Wanted, Writes};
use super::interpreter::Interpreter;

impl Interpreter<'_, '_> {
    pub(super) fn execute_string<'s>(
        &'s mut self,
        text: &'s Fragment,
        parameters: &'s [Fragment],
        destination: &'s Destination,
    ) -> BoxFuture<'s, Result<(), Error>> {
        Box::pin(async move {
            let sql = self.text(Some(text)).await?.ok_or_else(|| {
                error(
                    "null_value_not_allowed",
                    "the string of EXECUTE cannot be null",
                )
            })?;
            let (_, code) = code_pieces(&sql);
            let rows =
                if !matches!(self.host.writes, Writes::Autocommit(_)) || !is_definition(&code) {
                    self.run_dynamic(&sql, parameters, self.wanted(destination))
                        .await?
                } else if self.env.meta.settings.is_postgres_listener
                    && code[..2].join(" ").eq_ignore_ascii_case("CREATE TABLE")
                {
                    // The listener applies `kalam.table_type` only to the statements that it can see.
                    return Err(kalam_sql::Error::unsupported_with_hint(
                        "CREATE TABLE in EXECUTE",
                        "write CREATE SHARED TABLE or CREATE USER TABLE",
                    )
                    .into());
                } else {
                    self.run_text(&sql, &[], Wanted::Count).await?
                };
            let found = self.frame.slots[FOUND].clone();
            self.deliver(rows, destination)?;
            if !matches!(destination, Destination::Result) {
                self.frame.slots[FOUND] = found;
            }
            Ok(())
        })
    }

    async fn run_dynamic(
        &mut self,
        sql: &str,
        parameters: &[Fragment],
        wanted: Wanted,
    ) -> Result<Rows, Error> {
        let (mut columns, mut values) = (Vec::new(), Vec::new());
        for (parameter, number) in parameters.iter().zip(1..) {
            let (value, element) = self.typed_datum(parameter).await?;
            let (name, value) = (format!("${number}"), value.into_scalar()?);
            columns.push(match parameter.only_variable() {
                Some(slot) => Column {
                    name,
                    ..self.frame.program.variables[slot].column.clone()
                },
                None => Column {
                    declared: element.map(DeclaredType::array_of),
                    ..Column::new(&name, None)
                },
            });
            values.push(Datum::Scalar(value));
        }
        let (outer, catalog) = (self.frame.program, self.env.catalog());
        let program = compile::dynamic_statement(&catalog, outer, sql, columns)?;
        // The call was routed and checked on the basis of what its body says.
        let access = self
            .env
            .state
            .routines
            .access(&catalog, program.uses.clone());
        let may_write =
            outer.uses.dynamic_sql == Some(DynamicSql::Writes) && !access.has_writing_definer;
        if !access.writes.is_empty()
            && !may_write
            && !matches!(self.host.writes, Writes::Autocommit(_))
        {
            const HINT: &str = "begin the string with INSERT, UPDATE, DELETE or TRUNCATE in the body itself, and call other routines directly";
            return Err(
                kalam_sql::Error::unsupported_with_hint("this write in EXECUTE", HINT).into(),
            );
        }
        let mut inner = Interpreter::new(self.env, Frame::new(&program), self.host);
        inner.frame.slots.splice(FIRST_ARGUMENT.., values);
        let rows = inner.rows(program.only_statement(), wanted).await;
        self.unmeasured_bytes += inner.unmeasured_bytes;
        rows
    }
}
