//! Runs SET, SHOW, RESET, DISCARD, DEALLOCATE and USE.

use kalam_link_core::quote;
use kalam_model::Role;
use kalam_sql::parse::session::SessionStatement;

use super::Connection;
use super::run_statement::Position;
use crate::listener::query_error;
use crate::listener::rows::Rows;
use crate::protocol::error::sqlstate;
use crate::protocol::settings::{Scope, has_no_effect};
use crate::protocol::types::Column;
use crate::protocol::{Error, Severity, Type};

impl Connection {
    pub(super) async fn run_session_statement(
        &mut self,
        statement: &SessionStatement,
        position: Position,
    ) -> Result<Rows, Error> {
        use SessionStatement as S;
        match statement {
            S::Show(name) => return self.show(name),
            S::Copy(copy) => return self.copy(copy, position).await.map(Rows::affected),
            S::Set {
                name,
                values,
                is_local,
            } => {
                if *is_local {
                    self.warn_outside_block();
                }
                self.set(
                    name,
                    values,
                    if *is_local {
                        Scope::Transaction
                    } else {
                        Scope::Session
                    },
                )?;
                if has_no_effect(name) {
                    let message = format!("parameter \"{name}\" has no effect in KalamDB");
                    self.notify(Severity::Notice, sqlstate::SUCCESS, &message);
                }
                // If this fails, the rollback restores the previous role.
                if name.eq_ignore_ascii_case("role") {
                    self.effective_caller(&[]).await?;
                }
            }
            S::SetDefaultModes(modes) => self.settings.set_default_modes(*modes)?,
            S::ResetAll => self.settings.reset_all()?,
            S::DiscardAll => self.discard_all().await?,
            S::Deallocate(Some(name)) => {
                self.prepared(name)?;
                self.statements.remove(name);
            }
            S::Deallocate(None) => self.statements.clear(),
            S::CloseAll => self.portals.clear(),
            S::NothingToReset => {}
S::SetConstraints => self.notify(Severity::Notice, sqlstate::SUCCESS, "SET CONSTRAINTS has no effect: a DEFERRABLE foreign key is always checked at COMMIT"),
        }
        Ok(Rows::default())
    }

    /// Applies `row_security` to a query or write.
    pub(super) fn check_row_security(&self) -> Result<(), Error> {
        if self.settings.forbids_row_security()
            && (self.caller.role == Role::User || self.role().is_some())
        {
            let message = "row_security is off, but row-level security can apply to this role";
            return Err(Error::new(sqlstate::INSUFFICIENT_PRIVILEGE, message)
                .with_hint("run RESET row_security"));
        }
        Ok(())
    }

    pub(super) fn use_namespace(&mut self, name: &str) -> Result<(), Error> {
        (self.transaction.executor(&self.context))
            .find_namespace(&self.caller, name)
            .map_err(query_error)?;
        self.set("search_path", &[name.to_owned()], Scope::Session)
    }

    pub(super) fn show(&self, name: &str) -> Result<Rows, Error> {
        let (column, value) = (
            |name: &str| Column::new(name, Type::TEXT),
            |text: &str| Some(text.to_owned()),
        );
        if name == "all" {
            let rows = self
                .settings
                .all()
                .map(|(name, setting)| vec![value(name), value(setting)]);
            return Ok(Rows::text(
                vec![column("name"), column("setting")],
                rows.collect(),
                None,
            ));
        }
        let (name, setting) = self.settings.get(name)?;
        Ok(Rows::text(
            vec![column(name)],
            vec![vec![value(setting)]],
            None,
        ))
    }

    fn set(&mut self, name: &str, values: &[String], scope: Scope) -> Result<(), Error> {
        let quote = |value: &String| {
            let needs_quotes = name == "search_path"
                && value
                    .contains(|character: char| character.is_ascii_uppercase() || character == '$')
                && !value.contains([',', '"']);
            if needs_quotes {
                quote::identifier(value)
            } else {
                value.clone()
            }
        };
        let value =
            (!values.is_empty()).then(|| Vec::from_iter(values.iter().map(quote)).join(", "));
        self.settings.set(name, value.as_deref(), scope)
    }

    async fn discard_all(&mut self) -> Result<(), Error> {
        if self.transaction.is_explicit {
            return Err(Error::new(
                sqlstate::ACTIVE_SQL_TRANSACTION,
                "DISCARD ALL cannot run inside a transaction block",
            ));
        }
        self.statements.clear();
        self.portals.clear();
        if let Some(locks) = &self.locks {
            locks.release(|_, _| true).await;
        }
        self.settings.set("role", None, Scope::Session)?;
        self.settings.reset_all()
    }
}
