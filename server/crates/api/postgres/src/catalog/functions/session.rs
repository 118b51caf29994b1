//! Functions on the connection: its identity, settings and advisory locks.

use kalam_sql::Zone;

use super::{Call, Definition};
use crate::catalog::relations::DATABASE;
use crate::catalog::relations::system_relations::PG_CATALOG;
use crate::catalog::value::Value;
use crate::catalog::{LockKey, LockRequest, Result, cast, reject_if};
use crate::protocol::error::sqlstate;
use crate::protocol::rewrite::VERSION;
use crate::protocol::settings::Scope;
use crate::protocol::values::time::{self, DAY_MICROS};
use crate::protocol::{Error, Type, time_zone};

/// The functions that the ordinary executor also has.
pub(super) const SHARED_FUNCTIONS: &[Definition] = &[
    ("current_user current_role user() name", |call| {
        Ok(call.run.schema.caller.user.as_str().into())
    }),
    ("now current_timestamp() timestamptz", |call| {
        Ok(time::format_in(call.run.session.now().0, zone(call)).into())
    }),
    ("current_date() date", |call| {
        let local = zone(call).to_local(call.run.session.now().0).ok();
        let days = local.map(|local| local.div_euclid(DAY_MICROS));
        Ok(days.and_then(|days| time::format(days, &Type::DATE)).into())
    }),
];

pub(super) const FUNCTIONS: &[Definition] = &[
    ("version() text", |_| Ok(VERSION.into())),
    ("current_database current_catalog() name", |_| {
        Ok(DATABASE.into())
    }),
    ("session_user() name", |call| {
        Ok(call.run.schema.session_user.as_str().into())
    }),
    ("current_schema() name", |call| {
        Ok(call.run.schema.current_name().into())
    }),
    ("current_schemas(bool) name[]", |call| {
        let implicit = call[0].is_true().then_some(PG_CATALOG);
        Ok(Value::array(
            implicit.into_iter().chain([call.run.schema.current_name()]),
        ))
    }),
    ("pg_backend_pid() int4", |call| {
        Ok(call.run.session.backend_pid().into())
    }),
    ("pg_is_in_recovery() bool", |_| Ok(false.into())),
    ("pg_my_temp_schema() oid", |_| Ok(0.into())),
    ("pg_is_other_temp_schema(oid) bool", |_| Ok(false.into())),
    ("pg_client_encoding() name", |_| Ok("UTF8".into())),
    (
        "current_setting(text, bool?) text volatile",
        current_setting,
    ),
    (
        "set_config(text, text, bool) text effect nullable",
        set_config,
    ),
    (
        "pg_advisory_lock pg_advisory_xact_lock(int8) void effect",
        advisory_lock,
    ),
    (
        "pg_advisory_lock pg_advisory_xact_lock(int4, int4) void effect",
        advisory_lock,
    ),
    (
        "pg_try_advisory_lock pg_try_advisory_xact_lock pg_advisory_unlock(int8) bool effect",
        advisory_lock,
    ),
    (
        "pg_try_advisory_lock pg_try_advisory_xact_lock pg_advisory_unlock(int4, int4) bool effect",
        advisory_lock,
    ),
    ("pg_advisory_unlock_all() void effect", advisory_lock),
];

fn zone(call: &Call<'_, '_>) -> Zone {
    let name = call.run.session.setting("TimeZone");
    name.as_deref()
        .and_then(time_zone::parse)
        .unwrap_or_default()
}

fn current_setting(call: &mut Call<'_, '_>) -> Result<Value> {
    let (name, is_missing_ok) = (call[0].text(), call[1].is_true());
    match call.run.session.setting(name) {
        // SQLAlchemy compares this setting with the access method that `pg_am` shows for tables.
        None if name == "default_table_access_method" => Ok("heap".into()),
        None if !is_missing_ok => {
            let message = format!("unrecognized configuration parameter \"{name}\"");
            Err(Error::new(sqlstate::UNDEFINED_OBJECT, message))
        }
        value => Ok(value.into()),
    }
}

fn set_config(call: &mut Call<'_, '_>) -> Result<Value> {
    reject_if(
        call.arguments.contains(&Value::Null),
        "a NULL argument of set_config()",
    )?;
    let (name, value) = (call.arguments[0].text(), call.arguments[1].text());
    let scope = if call[2].is_true() {
        Scope::Transaction
    } else {
        Scope::Session
    };
    call.run.session.set_setting(name, value, scope)?;
    Ok(call.run.session.setting(name).into())
}

fn advisory_lock(call: &mut Call<'_, '_>) -> Result<Value> {
    let half = |value: &Value| {
        cast::in_range(Some(value.int()), &Type::INT4).map(|half| half.int() as i32)
    };
    let key = match call.arguments {
        [first, second] => LockKey::Pair(half(first)?, half(second)?),
        _ => LockKey::Single(call[0].int()),
    };
    let request = match call.name {
        "pg_advisory_lock" => LockRequest::Lock(key, Scope::Session),
        "pg_advisory_xact_lock" => LockRequest::Lock(key, Scope::Transaction),
        "pg_try_advisory_lock" => LockRequest::TryLock(key, Scope::Session),
        "pg_try_advisory_xact_lock" => LockRequest::TryLock(key, Scope::Transaction),
        "pg_advisory_unlock" => LockRequest::Unlock(key),
        _ => LockRequest::UnlockAll,
    };
    call.run.session.check_interrupt()?;
    let is_done = call.run.session.advisory_lock(request)?;
    Ok(match request {
        LockRequest::Lock(..) | LockRequest::UnlockAll => "".into(),
        LockRequest::TryLock(..) | LockRequest::Unlock(_) => is_done.into(),
    })
}
