//! Prepares the updates that may extend a value, such as the tokens of a streamed answer. `apply` recognises the appends among
//! them, because it reads the old rows anyway.

use kalam_model::{Feature, Mutation, TableWrite, WriteCommand};

use super::Engine;

impl Engine {
    /// Lets `apply` store appends, if that can save work and every member supports it.
    pub(super) fn prepare_appends(&self, command: &mut WriteCommand) {
        command.detects_appends = command
            .writes
            .iter()
            .any(|write| self.may_gain_from_appends(write))
            && self.supports(Feature::Appends);
    }

    fn may_gain_from_appends(&self, write: &TableWrite) -> bool {
        let is_update = |mutation: &Mutation| matches!(mutation, Mutation::Update { .. });
        write.mutations.iter().any(is_update) && self.has_full_text_index(write)
    }

    fn has_full_text_index(&self, write: &TableWrite) -> bool {
        let catalog = self.catalog();
        let table = catalog.table_by_number(write.table);
        table.is_some_and(|table| {
            table
                .indexes
                .iter()
                .any(|index| index.method.analyzer().is_some())
        })
    }
}
