//! The values of a connection's settings. As in PostgreSQL, a rollback undoes SET, and a commit ends SET LOCAL.

mod definitions;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kalam_model::{Caller, sqlstate};
use kalam_sql::parse::session::parse_duration;
use kalam_sql::parse::transaction::{AccessMode, IsolationLevel, TransactionModes};

use crate::protocol::Severity;
use crate::protocol::error::Error;
use crate::protocol::rows::ResultStyle;
use crate::protocol::time_zone;
use definitions::{DEFINITIONS, LEVELS, TUNING, find, normalize, on_or_off};

/// The settings that the server reports at startup and after a change.
const REPORTED: [&str; 11] = [
    "application_name",
    "client_encoding",
    "DateStyle",
    "default_transaction_read_only",
    "in_hot_standby",
    "integer_datetimes",
    "IntervalStyle",
    "server_encoding",
    "server_version",
    "standard_conforming_strings",
    "TimeZone",
];

/// The maximum total size of the names and values of an application's own settings.
const CUSTOM_BYTES_MAX: usize = 8 << 10;

/// The values that have been set, by name. Every statement looks up a dozen names that are usually absent, which is quicker
/// in a short list than in a map.
#[derive(Clone, Debug, Default)]
struct Values(Arc<StoredValues>);

#[derive(Clone, Debug, Default)]
struct StoredValues {
    known: Vec<(&'static str, String)>,
    custom: Option<Arc<BTreeMap<String, String>>>,
}

impl Values {
    #[inline]
    fn get(&self, name: &str) -> Option<&str> {
        let (_, value) = self.0.known.iter().find(|(known, _)| *known == name)?;
        Some(value)
    }

    fn set(&mut self, name: &'static str, value: Option<String>) {
        let values = &mut Arc::make_mut(&mut self.0).known;
        values.retain(|(known, _)| *known != name);
        values.reserve_exact(value.iter().len());
        values.extend(value.map(|value| (name, value)));
    }

    fn custom(&self, name: &str) -> Option<&str> {
        self.0.custom.as_ref()?.get(name).map(String::as_str)
    }

    fn set_custom(&mut self, name: &str, value: &str) {
        Arc::make_mut(Arc::make_mut(&mut self.0).custom.get_or_insert_default())
            .insert(name.to_owned(), value.to_owned());
    }

    /// Becomes a clone of `other`. Most commits change nothing, and then cost no atomic operation.
    #[inline]
    fn share(&mut self, other: &Self) {
        if !Arc::ptr_eq(&self.0, &other.0) {
            *self = other.clone();
        }
    }
}

/// The lifetime of a setting's value or of an advisory lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    Session,
    Transaction,
}

/// The settings of a connection. A clone is cheap, and serves as a savepoint.
#[derive(Clone, Debug, Default)]
pub(crate) struct Settings {
    /// The values of the startup message, to which RESET returns.
    initial: Values,
    /// The values from before the transaction.
    committed: Values,
    /// The values without the changes of SET LOCAL.
    session: Values,
    current: Values,
    /// The modes that the transaction has chosen.
    modes: TransactionModes,
}

pub(crate) fn exists(name: &str) -> bool {
    find(name).is_ok() || Caller::is_setting(&name.to_ascii_lowercase())
}

pub(crate) fn has_no_effect(name: &str) -> bool {
    TUNING
        .iter()
        .any(|(known, ..)| known.eq_ignore_ascii_case(name))
}

impl Settings {
    /// Reads the settings of a startup message, including `-c name=value` in `options`.
    pub(crate) fn at_startup(mut parameters: BTreeMap<String, String>) -> Result<Self, Error> {
        let options = parameters
            .remove("options")
            .unwrap_or_default()
            .replace("\\ ", "\0");
        for option in options.split_whitespace().filter(|option| *option != "-c") {
            let (name, value) = option
                .split_once('=')
                .ok_or_else(|| Error::unsupported(format!("the option `{option}`")))?;
            let name = name
                .strip_prefix("--")
                .or(name.strip_prefix("-c"))
                .unwrap_or(name);
            parameters.insert(name.replace('-', "_"), value.replace('\0', " "));
        }
        let mut settings = Self::default();
        for (name, value) in &parameters {
            settings.set(name, Some(value), Scope::Session)?;
        }
        settings.commit();
        settings.initial.share(&settings.session);
        Ok(settings)
    }

    /// Returns the name of a setting in its usual spelling, and its value.
    pub(crate) fn get<'a>(&'a self, name: &'a str) -> Result<(&'a str, &'a str), Error> {
        if self.custom().is_some()
            && let Some(value) = self.current.custom(&name.to_ascii_lowercase())
        {
            return Ok((name, value));
        }
        let &(name, default, _) = find(name)?;
        Ok((
            name,
            match name {
                "transaction_isolation" => level_name(self.isolation()),
                "transaction_read_only" => on_or_off(self.is_read_only()),
                _ => self.value(name).unwrap_or(default),
            },
        ))
    }

    /// Returns the application's own settings.
    pub(crate) fn custom(&self) -> Option<&Arc<BTreeMap<String, String>>> {
        self.current.0.custom.as_ref()
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = (&str, &str)> {
        DEFINITIONS
            .iter()
            .chain(TUNING)
            .filter_map(|(name, ..)| self.get(name).ok())
    }

    /// Changes a setting. `None` resets it.
    pub(crate) fn set(
        &mut self,
        name: &str,
        value: Option<&str>,
        scope: Scope,
    ) -> Result<(), Error> {
        let definition @ (name, ..) = match (find(name), name.to_ascii_lowercase()) {
            (Err(_), lower) if Caller::is_setting(&lower) => {
                return self.set_custom(&lower, value, scope);
            }
            (found, _) => found?,
        };
        let value = match value {
            Some(value) => Some(normalize(definition, value)?),
            None => self.initial.get(name).map(str::to_owned),
        };
        if scope == Scope::Session {
            self.session.set(name, value.clone());
        }
        self.current.set(name, value);
        Ok(())
    }

    fn set_custom(&mut self, name: &str, value: Option<&str>, scope: Scope) -> Result<(), Error> {
        let value = value
            .or(self.initial.custom(name))
            .unwrap_or_default()
            .to_owned();
        let others = self
            .custom()
            .into_iter()
            .flat_map(|all| all.iter())
            .filter(|(other, _)| *other != name);
        if others
            .map(|(name, value)| name.len() + value.len())
            .sum::<usize>()
            + name.len()
            + value.len()
            > CUSTOM_BYTES_MAX
        {
            return Err(Error::new(
                sqlstate::PROGRAM_LIMIT_EXCEEDED,
                format!("custom settings are limited to {CUSTOM_BYTES_MAX} bytes"),
            ));
        }
        // As in PostgreSQL, a setting that has existed is empty after its transaction.
        for values in [&mut self.committed, &mut self.session]
            .into_iter()
            .filter(|values| values.custom(name).is_none())
        {
            values.set_custom(name, "");
        }
        if scope == Scope::Session {
            self.session.set_custom(name, &value);
        }
        self.current.set_custom(name, &value);
        Ok(())
    }

    /// Runs RESET ALL, which keeps the role.
    pub(crate) fn reset_all(&mut self) -> Result<(), Error> {
        for name in self.custom().cloned().unwrap_or_default().keys() {
            self.set_custom(name, None, Scope::Session)?;
        }
        let mut names = DEFINITIONS
            .iter()
            .chain(TUNING)
            .map(|(name, ..)| *name)
            .filter(|name| *name != "role");
        names.try_for_each(|name| self.set(name, None, Scope::Session))
    }

    pub(crate) fn set_default_modes(&mut self, modes: TransactionModes) -> Result<(), Error> {
        if let Some(level) = modes.isolation {
            self.set(
                "default_transaction_isolation",
                Some(level_name(level)),
                Scope::Session,
            )?;
        }
        if let Some(access) = modes.access {
            self.set(
                "default_transaction_read_only",
                Some(on_or_off(access == AccessMode::ReadOnly)),
                Scope::Session,
            )?;
        }
        Ok(())
    }

    /// Changes the modes of the current transaction.
    pub(crate) fn set_modes(&mut self, modes: TransactionModes) {
        self.modes.isolation = modes.isolation.or(self.modes.isolation);
        self.modes.access = modes.access.or(self.modes.access);
    }

    pub(crate) fn commit(&mut self) {
        self.committed.share(&self.session);
        self.roll_back();
    }

    pub(crate) fn roll_back(&mut self) {
        self.session.share(&self.committed);
        self.current.share(&self.committed);
        self.modes = TransactionModes::default();
    }

    /// Returns whether no value has changed since `earlier` was cloned.
    pub(crate) fn has_values_of(&self, earlier: &Self) -> bool {
        Arc::ptr_eq(&earlier.current.0, &self.current.0)
    }

    /// Returns the reported settings that differ from those that the client knows.
    pub(crate) fn to_report(&self, known: Option<&Self>) -> Vec<(&str, &str)> {
        let changed = REPORTED
            .into_iter()
            .filter(|name| known.is_none_or(|known| known.value(name) != self.value(name)));
        changed.filter_map(|name| self.get(name).ok()).collect()
    }

    pub(crate) fn time_zone(&self) -> kalam_sql::Zone {
        (self.value("TimeZone").and_then(time_zone::parse)).unwrap_or_default()
    }

    pub(crate) fn result_style(&self) -> ResultStyle {
        ResultStyle {
            has_iso_intervals: self.value("IntervalStyle") == Some("iso_8601"),
            zone: self.time_zone(),
        }
    }

    /// Returns whether a role writes per-user tables with the permissions of a service, as in EXECUTE AS USER.
    pub(crate) fn has_service_writes(&self) -> bool {
        self.value("kalam.service_writes") == Some("on")
    }

    /// Returns whether the client prefers an error to a result that policies have filtered.
    pub(crate) fn forbids_row_security(&self) -> bool {
        self.value("row_security") == Some("off")
    }

    /// Returns the level of the current transaction. A new default applies from the next transaction.
    pub(crate) fn isolation(&self) -> IsolationLevel {
        let default = self
            .committed
            .get("default_transaction_isolation")
            .and_then(|default| LEVELS.into_iter().find(|(_, name)| *name == default));
        self.modes
            .isolation
            .unwrap_or(default.map_or(IsolationLevel::ReadCommitted, |(level, _)| level))
    }

    pub(crate) fn is_read_only(&self) -> bool {
        let default = self
            .committed
            .get("default_transaction_read_only")
            .is_some_and(|value| value == "on");
        self.modes
            .access
            .map_or(default, |access| access == AccessMode::ReadOnly)
    }

    /// Returns the user whom statements impersonate. Unlike in PostgreSQL, the string `none` is an ordinary name, because a
    /// user could choose it to get the permissions of a service.
    pub(crate) fn role(&self) -> Option<&str> {
        self.value("role")
    }

    /// Returns the schemas that the client has set. Without any, the default namespace applies, as over HTTP.
    pub(crate) fn search_path(&self) -> impl Iterator<Item = String> {
        let names = self
            .value("search_path")
            .unwrap_or_default()
            .split(',')
            .map(str::trim);
        let fold = |name: &str| {
            if name.starts_with('"') {
                name.trim_matches('"').to_owned()
            } else {
                name.to_ascii_lowercase()
            }
        };
        names
            .map(fold)
            .filter(|name| !matches!(name.as_str(), "" | "$user" | "pg_catalog"))
    }

    /// Returns a timeout, unless it is turned off.
    pub(crate) fn timeout(&self, name: &str) -> Option<Duration> {
        self.value(name)
            .and_then(parse_duration)
            .filter(|timeout| !timeout.is_zero())
    }

    /// Returns the default table type, if the client or its account has chosen one.
    pub(crate) fn numeric_scale(&self) -> Option<&str> {
        self.value("kalam.numeric_scale")
            .filter(|scale| *scale != "10")
    }

    pub(crate) fn user_rows(&self) -> Option<kalam_model::UserRowsSetting> {
        kalam_model::UserRowsSetting::named(self.value("kalam.user_rows")?)
    }

    pub(crate) fn table_type(&self) -> Option<&str> {
        self.value("kalam.table_type")
    }

    /// Applies the account's table type to a new connection. The startup message takes precedence.
    pub(crate) fn inherit_table_type(&mut self, name: &str) {
        if self.initial.get("kalam.table_type").is_none() {
            self.initial.set("kalam.table_type", Some(name.to_owned()));
        }
        self.session.share(&self.initial);
        self.commit();
    }

    /// Returns whether the client wants notices of this severity.
    pub(crate) fn shows(&self, severity: Severity) -> bool {
        !matches!(
            (self.value("client_min_messages"), severity),
            (Some("error"), _) | (Some("warning"), Severity::Notice)
        )
    }

    #[inline]
    fn value(&self, name: &str) -> Option<&str> {
        self.current.get(name)
    }
}

fn level_name(level: IsolationLevel) -> &'static str {
    LEVELS[level as usize].1
}
