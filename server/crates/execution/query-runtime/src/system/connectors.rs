//! `system.connectors`: the sinks, sources and schedules, with their progress and their last errors.

use std::cell::LazyCell;

use kalam_engine::connectors::Activity;
use kalam_model::connector::{ConnectorDef, ConnectorKind, ConnectorState};
use kalam_model::{DataType, Value};
use serde_json::json;

use super::context::SystemContext;
use super::{Rows, SYSTEM, SystemTable, optional_text, optional_time, text, time, unsigned};
use crate::error::Error;

pub(super) const TABLE: SystemTable = SystemTable {
    namespace: SYSTEM,
    name: "connectors",
    columns: &[
        ("connector_id", DataType::Text),
        ("type", DataType::Text),
        ("topic_id", DataType::Text),
        ("table_id", DataType::Text),
        ("endpoint", DataType::Text),
        ("options", DataType::Json),
        ("owner", DataType::Text),
        ("state", DataType::Text),
        ("lag", DataType::BigInt),
        ("oldest_at", DataType::DateTime),
        ("positions", DataType::Json),
        ("processed", DataType::BigInt),
        ("failures", DataType::BigInt),
        ("skipped", DataType::BigInt),
        ("missed", DataType::BigInt),
        ("last_error", DataType::Text),
        ("last_error_at", DataType::DateTime),
        ("created_at", DataType::DateTime),
        ("schedule", DataType::Text),
        ("statement", DataType::Text),
        ("last_tick_at", DataType::DateTime),
    ],
    rows: Rows::All(rows),
};

fn rows(context: &SystemContext<'_>) -> Result<Vec<Vec<Value>>, Error> {
    let activities = LazyCell::new(|| context.engine.connector_activities_on_leader());
    let activity = |def: &ConnectorDef| {
        activities
            .as_ref()
            .map(|all| all.get(&def.number).cloned().unwrap_or_default())
    };
    context
        .engine
        .connectors()?
        .iter()
        .map(|def| row(context, def, activity(def).as_ref()))
        .collect()
}

/// Builds a row. `activity` is `None` if the leader has not responded.
fn row(
    context: &SystemContext<'_>,
    def: &ConnectorDef,
    activity: Option<&Activity>,
) -> Result<Vec<Value>, Error> {
    let progress = context.engine.connector_progress(def, activity)?;
    let table = match def.kind {
        ConnectorKind::KafkaSource { table } => context.catalog.table_by_number(table),
        ConnectorKind::WebhookSink { .. }
        | ConnectorKind::KafkaSink { .. }
        | ConnectorKind::Schedule(_) => None,
    };
    let mut error = activity.and_then(|activity| activity.last_error.clone());
    let state = match (&def.state, activity) {
        (ConnectorState::Stopped { reason, at }, _) => {
            error = Some((reason.clone(), *at));
            "stopped"
        }
        (ConnectorState::Paused, _) => "paused",
        (ConnectorState::Active, None) => "unknown",
        (ConnectorState::Active, Some(activity)) if activity.consecutive_failures > 0 => "retrying",
        (ConnectorState::Active, Some(_)) => "running",
    };
    let (message, failed_at) = error.unzip();
    let schedule = def.schedule();
    Ok(vec![
        text(def.id.to_string()),
        text(def.kind.as_str()),
        optional_text(def.topic().map(ToString::to_string)),
        optional_text(table.map(|table| table.def.id.to_string())),
        optional_text(schedule.is_none().then(|| def.public_endpoint().to_owned())),
        Value::Json(json!(def.options).to_string()),
        text(def.owner.as_str()),
        text(state),
        progress.lag.map_or(Value::Null, unsigned),
        optional_time(progress.oldest_at),
        Value::Json(json!(progress.positions).to_string()),
        activity.map_or(Value::Null, |activity| unsigned(activity.processed)),
        activity.map_or(Value::Null, |activity| unsigned(activity.failures)),
        unsigned(progress.skipped),
        unsigned(progress.missed),
        optional_text(message),
        optional_time(failed_at),
        time(def.created_at),
        optional_text(schedule.and_then(|schedule| Some(schedule.timing.as_ref()?.to_string()))),
        optional_text(schedule.map(|schedule| schedule.statement.clone())),
        optional_time(progress.last_tick),
    ])
}
