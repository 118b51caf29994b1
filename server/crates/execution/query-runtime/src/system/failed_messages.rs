//! `system.failed_messages`: the topic messages that a consumer group, a sink or a schedule has given up on.

use std::collections::BTreeMap;
use std::sync::Arc;

use kalam_link_core::DataType;
use kalam_store::connectors::CONNECTORS;
use kalam_store::topic::failed_messages::FAILURES;

use super::context::SystemContext;
use super::paged_table::{self, OpenPages, Pages};
use super::{Rows, SYSTEM, SystemTable, number, optional_text, text, time, unsigned};
use crate::error::Error;

pub(super) const TABLE: SystemTable = SystemTable {
    namespace: SYSTEM,
    name: "failed_messages",
    columns: &[
        ("topic_id", DataType::Text),
        ("group_id", DataType::Text),
        ("partition_id", DataType::BigInt),
        ("offset", DataType::BigInt),
        ("user_id", DataType::Text),
        ("table_id", DataType::Text),
        ("attempts", DataType::BigInt),
        ("error", DataType::Text),
        ("failed_at", DataType::DateTime),
    ],
    rows: Rows::Pages(open),
};

fn open(context: &SystemContext<'_>) -> OpenPages {
    let (snapshot, topics) = (context.snapshot.clone(), context.catalog.topics().all());
    let names = BTreeMap::from_iter(topics.map(|def| (def.number, def.id.to_string())));
    Arc::new(move || {
        let names = names.clone();
        let connectors = match CONNECTORS.all(&snapshot) {
            Ok(all) => BTreeMap::from_iter(all.iter().map(|def| (def.group(), def.id.to_string()))),
            Err(error) => return Box::new(std::iter::once(Err(Error::from(error)))) as Pages,
        };
        paged_table::of_records(&FAILURES, &snapshot, move |failure| {
            vec![
                optional_text(names.get(&failure.partition.topic)),
                text(
                    connectors
                        .get(&failure.group)
                        .map_or(failure.group.as_str(), String::as_str),
                ),
                number(failure.partition.index),
                unsigned(failure.offset),
                text(failure.user.as_str()),
                text(failure.table),
                number(failure.attempts),
                text(failure.error),
                time(failure.at),
            ]
        })
    })
}
