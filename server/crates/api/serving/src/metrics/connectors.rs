//! The metrics of connectors. Only the node that runs them reports them.

use kalam_engine::connectors::{Activity, ConnectorProgress};
use kalam_engine::{Engine, Error};
use kalam_model::Timestamp;
use kalam_model::connector::{ConnectorDef, ConnectorState};

use super::text_format::{labels, write_series};

/// The state of one connector at the time of a scrape.
struct Sample {
    def: ConnectorDef,
    activity: Activity,
    progress: ConnectorProgress,
}

pub(super) fn render(engine: &Engine) -> Result<String, Error> {
    let (mut samples, mut text) = (Vec::new(), String::new());
    for def in engine
        .connectors()?
        .into_iter()
        .filter(|_| engine.runs_jobs())
    {
        let activity = engine
            .connector_activities()
            .get(&def.number)
            .cloned()
            .unwrap_or_default();
        samples.push(Sample {
            progress: engine.connector_progress(&def, Some(&activity))?,
            def,
            activity,
        });
    }
    let mut write = |name: &str, help: &str, value: fn(&Sample) -> Option<u64>| {
        let series = samples.iter().filter_map(|sample| {
            Some((
                labels(&[
                    ("connector", &sample.def.id.to_string()),
                    ("type", sample.def.kind.as_str()),
                ]),
                value(sample)?,
            ))
        });
        write_series(&mut text, name, help, series);
    };
    write(
        "kalamdb_connector_stopped",
        "1 while a connector is stopped and waits for an administrator",
        |sample| Some(matches!(sample.def.state, ConnectorState::Stopped { .. }).into()),
    );
    write(
        "kalamdb_connector_lag_messages",
        "Messages that a sink has not delivered, or offsets that a source has not read",
        |sample| sample.progress.lag,
    );
    write(
        "kalamdb_connector_lag_seconds",
        "Age of the oldest undelivered message, unless it waits for a schedule's tick",
        |sample| {
            let age =
                |at: Timestamp| Timestamp::now().unix_ms().saturating_sub(at.unix_ms()) / 1_000;
            // Messages that wait for a tick are not late.
            let timing = sample.def.schedule().and_then(|one| one.timing.as_ref());
            sample
                .def
                .topic()
                .filter(|_| timing.is_none())
                .map(|_| sample.progress.oldest_at.map_or(0, age))
        },
    );
    write(
        "kalamdb_connector_processed_total",
        "Messages delivered, or records written",
        |sample| Some(sample.activity.processed),
    );
    write(
        "kalamdb_connector_failures_total",
        "Failed requests, connections and writes",
        |sample| Some(sample.activity.failures),
    );
    write(
        "kalamdb_connector_skipped_total",
        "Messages or records that a connector has skipped",
        |sample| Some(sample.progress.skipped),
    );
    write(
        "kalamdb_connector_missed_total",
        "Messages that expired or were cleared before a sink delivered them",
        |sample| Some(sample.progress.missed),
    );
    Ok(text)
}
