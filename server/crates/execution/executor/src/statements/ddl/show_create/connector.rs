//! Writes the CREATE statement of a connector, without its secrets.

use kalam_engine::Catalog;
use kalam_link_core::quote::literal;
use kalam_model::connector::{ConnectorDef, ConnectorKind};

use kalam_sql::sql_text::qualified;

/// Returns `None` if the catalog lacks the source's table.
pub(super) fn statement(catalog: &Catalog, def: &ConnectorDef) -> Option<String> {
    let (name, endpoint) = (qualified(&def.id), literal(&def.endpoint));
    let mut options = Vec::from_iter(
        def.options
            .iter()
            .map(|(name, value)| format!("{name} = {}", literal(value))),
    );
    let (head, secret) = match &def.kind {
        ConnectorKind::Schedule(schedule) => {
            let mut clauses = vec![name];
            clauses.extend(schedule.timing.as_ref().map(ToString::to_string));
            clauses.extend(
                def.topic()
                    .map(|id| format!("FROM TOPIC {}", qualified(id))),
            );
            clauses.extend((!options.is_empty()).then(|| format!("WITH ({})", options.join(", "))));
            return Some(format!(
                "CREATE SCHEDULE {} AS\n{};",
                clauses.join(" "),
                schedule.statement
            ));
        }
        ConnectorKind::WebhookSink { topic } => (
            format!(
                "SINK {name} FROM TOPIC {} TO WEBHOOK {}",
                qualified(topic),
                literal(&format!("{}/…", def.public_endpoint()))
            ),
            "SECRET",
        ),
        ConnectorKind::KafkaSink { topic } => (
            format!(
                "SINK {name} FROM TOPIC {} TO KAFKA {endpoint}",
                qualified(topic)
            ),
            "PASSWORD",
        ),
        ConnectorKind::KafkaSource { table } => {
            let (table, owner) = (
                qualified(&catalog.table_by_number(*table)?.def.id),
                literal(def.owner.as_str()),
            );
            (
                format!("SOURCE {name} FROM KAFKA {endpoint} INTO {table} AS USER {owner}"),
                "PASSWORD",
            )
        }
    };
    options.extend((!def.sealed_secrets.is_empty()).then(|| format!("{secret} = $1")));
    Some(format!("CREATE {head} WITH ({});", options.join(", ")))
}
