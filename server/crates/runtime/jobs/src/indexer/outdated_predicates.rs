//! Replaces each unique index whose predicate selects other rows since an upgrade, or whose lower-case keys are outdated.
//!
//! The old index is enforced until its replacement is ready. Each step can be derived from the catalog, so the next leader
//! continues after a crash. If the rows have duplicates, the build fails and the old index stays.

use std::collections::BTreeSet;

use kalam_model::{
    ApplyResult, Command, IndexDef, IndexNumber, IndexState, MetaCommand, Rejection,
};
use kalam_state::{Error, unexpected};

use super::IndexWorker;

/// The end of a replacement's name, until the old index is dropped. No user's index can have a backslash in its name.
const SUFFIX: &str = r"\upgrade";

impl IndexWorker {
    /// Creates the replacements. `checked` has the indexes that need no further attempt before a restart.
    pub(super) fn create_replacements(
        &self,
        checked: &mut BTreeSet<IndexNumber>,
    ) -> Result<(), Error> {
        for table in self.state.catalog().tables() {
            for old in &table.indexes {
                if !checked.contains(&old.number)
                    && let Some(upgraded) = table.upgraded_index(old)
                {
                    tracing::warn!(index = old.name, table = %table.def.id, "rebuilding a unique index, because an upgrade has changed its predicate or the rules for lower case");
                    let index = IndexDef {
                        name: format!("{}{SUFFIX}", old.name),
                        state: IndexState::Building,
                        ..upgraded
                    };
                    self.propose_meta(MetaCommand::CreateIndex { index })?;
                }
                checked.insert(old.number);
            }
        }
        Ok(())
    }

    /// Drops the old indexes whose replacements are ready, and gives their names to the replacements.
    pub(super) fn finish_replacements(&self) -> Result<(), Error> {
        for table in self.state.catalog().tables() {
            for new in (table.indexes.iter()).filter(|own| own.state == IndexState::Ready) {
                let Some(name) = new.name.strip_suffix(SUFFIX) else {
                    continue;
                };
                let old = table.indexes.iter().find(|own| own.name == name);
                if let Some(old) = old.filter(|old| table.upgraded_index(old).is_some()) {
                    self.propose_meta(MetaCommand::DropIndex {
                        table: old.table,
                        index: old.number,
                    })?;
                }
                self.propose_meta(MetaCommand::AlterIndex {
                    table: new.table,
                    index: new.number,
                    name: name.to_owned(),
                    origin: new.origin,
                })?;
            }
        }
        Ok(())
    }

    /// Proposes a step. Any rejection except for the schema lock means that an earlier leader or a statement has made the step unnecessary.
    fn propose_meta(&self, command: MetaCommand) -> Result<(), Error> {
        match self.proposer.propose_blocking(Command::Meta(command))? {
            locked @ ApplyResult::Rejected(Rejection::Locked { .. }) => Err(unexpected(locked)),
            _ => Ok(()),
        }
    }
}
