//! The definitions of connectors, and the offsets of sources. A sink's progress is that of a [consumer group](crate::topic).

use kalam_model::TableId;
use kalam_model::connector::{ConnectorDef, ConnectorNumber, SourcePosition};

use crate::db::Reader;
use crate::error::Error;
use crate::system_records::{MetaKey, PrefixOf, Space};
use crate::write_batch::Batch;

/// Sinks and sources by name.
pub const CONNECTORS: Space<TableId, ConnectorDef> = Space::new(137, "connector");

/// The position of each source in each Kafka partition.
pub const SOURCE_POSITIONS: Space<(ConnectorNumber, u32), SourcePosition> =
    Space::new(138, "source position");

/// The counter of connector numbers.
pub const CONNECTOR_COUNTER: &str = "connector";

/// Returns a source's position. A partition that was added after the source starts at 0.
pub fn source_position(
    reader: &impl Reader,
    source: ConnectorNumber,
    partition: u32,
) -> Result<SourcePosition, Error> {
    Ok(SOURCE_POSITIONS
        .get(reader, &(source, partition))?
        .unwrap_or(SourcePosition {
            partition,
            ..SourcePosition::default()
        }))
}

pub fn put_source_position(batch: &mut Batch, source: ConnectorNumber, position: &SourcePosition) {
    SOURCE_POSITIONS.put(batch, &(source, position.partition), position);
}

/// Returns whether this revision of a connector is the stored one.
pub fn is_current(
    reader: &impl Reader,
    id: &TableId,
    number: ConnectorNumber,
    revision: u32,
) -> Result<bool, Error> {
    Ok(CONNECTORS
        .get(reader, id)?
        .is_some_and(|def| (def.number, def.revision) == (number, revision)))
}

impl MetaKey for ConnectorNumber {
    fn push_to(&self, bytes: &mut Vec<u8>) {
        self.0.push_to(bytes);
    }
}

impl PrefixOf<(ConnectorNumber, u32)> for ConnectorNumber {}
