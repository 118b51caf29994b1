//! The migration of definitions that were written for an earlier [`SqlVersion`].
//!
//! Each function here is pure, and is applied when a definition is used. The stored records stay as they are, so all nodes
//! agree, whether a record comes from disk, a snapshot, a backup or the log, and a crash interrupts nothing (I2, I11).

use kalam_model::topic::{Operation, TopicDef, TopicSource};
use kalam_model::{
    Condition, ConstraintRule, IndexDef, Mutation, Policy, SqlVersion, TableDef, TableId,
    TableNumber, WriteCommand,
};
use kalam_sql::changed_constructs::{in_column, in_condition, with_parentheses};
use kalam_sql::functions::time_zones::database_version;
use kalam_sql::parse::topic::bind_condition;

use super::{Catalog, Table};
use crate::error::Error;

/// The table, the operation and the topic of a source whose condition has another result or no longer compiles.
pub(super) type BrokenSource = (TableNumber, Operation, TableId);

impl Catalog {
    /// Returns why a condition of a policy on `table` is closed, which means that it allows no row.
    #[must_use]
    pub fn why_closed(&self, table: &TableDef, condition: &Condition) -> Option<String> {
        match &condition.closed_table {
            Some(read) => Some(format!("it reads `{read}`, which has a closed policy")),
            None => self.change_in_filters(table, condition),
        }
    }

    /// Describes a row filter whose result has changed, also in a subquery, a function or an included policy.
    #[must_use]
    pub fn change_in_filters(&self, table: &TableDef, condition: &Condition) -> Option<String> {
        let nested = condition.member_queries().filter_map(|query| {
            let read = &*self.table_by_number(query.table)?.def;
            query.reads(read).then_some((read, &query.filter))
        });
        let mut parts = std::iter::once((table, &condition.root)).chain(nested);
        parts.find_map(|(table, part)| {
            let mut filters = part.filters().into_iter();
            filters.find_map(|filter| in_condition(&filter.sql, table, filter.sql_version))
        })
    }

    /// Returns a message for administrators about each closed condition of the table's policies.
    #[must_use]
    pub fn closed_policies(&self, table: &TableDef) -> Vec<String> {
        (table.each_policy())
            .flat_map(|policy| self.closed_conditions(table, policy))
            .collect()
    }

    /// Returns a message for administrators about each closed condition of a policy.
    #[must_use]
    pub fn closed_conditions(&self, table: &TableDef, policy: &Policy) -> Vec<String> {
        let mut messages = Vec::new();
        for (clause, condition) in [("USING", &policy.using), ("WITH CHECK", &policy.check)] {
            if let Some(condition) = condition
                && let Some(reason) = self.why_closed(table, condition)
            {
                messages.push(format!(
                    "policy '{}' on `{}` allows nothing until ALTER POLICY replaces its {clause} condition, because {reason}",
                    policy.name, table.id
                ));
            }
        }
        messages
    }

    /// Fails if a write needs a topic source whose condition has changed, because a missed message cannot be recovered.
    /// `apply` must not reject the write, because an earlier release may have acknowledged one that is still in the log.
    pub fn check_sources(&self, command: &WriteCommand) -> Result<(), Error> {
        for (table, operation, topic) in self.broken_sources.get_or_init(|| self.find_broken()) {
            let writes = command.writes.iter().filter(|own| own.table == *table);
            let mut mutations = writes.flat_map(|write| &write.mutations);
            if mutations.any(|mutation| operation_of(mutation) == *operation) {
                return Err(Error::BrokenSource(topic.clone()));
            }
        }
        Ok(())
    }

    /// Returns why the condition of a source may not select the rows that it used to select.
    #[must_use]
    pub fn change_in_source(&self, source: &TopicSource) -> Option<String> {
        if self.is_broken(source) {
            return Some("it no longer compiles".to_owned());
        }
        let table = &self.table_by_number(source.table)?.def;
        in_condition(source.condition.as_ref()?, table, source.sql_version)
    }

    /// Returns a message for administrators about each column, constraint and topic source of a table whose meaning has changed.
    #[must_use]
    pub fn outdated_definitions(&self, def: &TableDef) -> Vec<String> {
        let (table, mut messages) = (&def.id, Vec::new());
        let mut add = |subject: String, reason: Option<String>| {
            messages.extend(reason.map(|reason| {
                format!("check {subject} on `{table}` and create it again, because {reason}")
            }));
        };
        for column in &def.columns {
            let subject = format!("the expression of column '{}'", column.name);
            add(subject, in_column(column, def));
        }
        for constraint in &def.constraints {
            if let ConstraintRule::Check {
                sql, sql_version, ..
            } = &constraint.rule
            {
                let subject = format!("constraint '{}'", constraint.name);
                add(subject, in_condition(sql, def, *sql_version));
            }
        }
        for topic in self.topics.of_table(def.number) {
            for source in topic.sources.iter().filter(|own| own.table == def.number) {
                let operation = source.operation.as_str().to_ascii_uppercase();
                messages.extend(self.change_in_source(source).map(|reason| format!(
                    "every {operation} on `{table}` fails until ALTER TOPIC … ADD SOURCE replaces the {operation} source of topic `{}`, because {reason}",
                    topic.id
                )));
            }
        }
        messages
    }

    /// Logs each definition whose meaning has changed since it was created.
    pub fn log_outdated_definitions(&self) {
        for table in self.tables() {
            for message in self.closed_policies(&table.def) {
                tracing::error!("{message}");
            }
            for message in self.outdated_definitions(&table.def) {
                tracing::warn!("{message}");
            }
        }
    }

    fn find_broken(&self) -> Vec<BrokenSource> {
        let mut broken = Vec::new();
        for topic in self.topics.all() {
            let sources = (topic.sources.iter()).filter(|own| self.change_in_source(own).is_some());
            broken.extend(sources.map(|own| (own.table, own.operation, topic.id.clone())));
        }
        broken
    }

    /// Returns whether an upgrade has made the condition of a source invalid. No release has accepted a missing column.
    pub(crate) fn is_broken(&self, source: &TopicSource) -> bool {
        let (Some(sql), Some(table)) = (&source.condition, self.table_by_number(source.table))
        else {
            return false;
        };
        source.sql_version < SqlVersion::CURRENT
            && bind_condition(sql, &table.def)
                .is_err_and(|error| !matches!(error, kalam_sql::Error::UnknownColumn { .. }))
    }
}

impl Table {
    /// Returns the replacement for a unique index whose lower-case keys are those of another Unicode version, or whose
    /// predicate selects other rows than those that have entries.
    #[must_use]
    pub fn upgraded_index(&self, index: &IndexDef) -> Option<IndexDef> {
        let mut declared = index.declared.clone().filter(|_| index.is_unique)?;
        let has_other_unicode = declared.unicode_version != Some(char::UNICODE_VERSION);
        // During a rolling upgrade, a leader with older zone data must not undo the replacement.
        let has_older_zones = declared.time_zone_version.as_deref() < Some(database_version());
        let predicate = kalam_sql::declared_index(index, &self.def)?.predicate;
        let conditions = predicate
            .filter(|sql| {
                has_other_unicode
                    || has_older_zones
                    || in_condition(sql, &self.def, declared.sql_version).is_some()
            })
            .and_then(|sql| kalam_sql::predicate_conditions(&sql, &self.def))
            .filter(|own| *own != declared.conditions);
        match conditions {
            Some(conditions) => declared.conditions = conditions,
            None if has_other_unicode && !declared.lowered.is_empty() => {}
            None => return None,
        }
        kalam_sql::record_versions(&mut declared);
        Some(IndexDef {
            declared: Some(declared),
            ..index.clone()
        })
    }
}

/// Returns a topic whose conditions keep their meaning under the current operator precedence.
pub(crate) fn upgraded_topic(mut def: TopicDef) -> TopicDef {
    for source in &mut def.sources {
        if source.sql_version == SqlVersion::V1
            && let Some(printed) = source.condition.as_deref().and_then(with_parentheses)
        {
            source.condition = Some(printed);
        }
    }
    def
}

const fn operation_of(mutation: &Mutation) -> Operation {
    match mutation {
        Mutation::Insert { .. } | Mutation::InsertEncoded { .. } => Operation::Insert,
        Mutation::Update { .. } => Operation::Update,
        Mutation::Delete { .. } | Mutation::Truncate => Operation::Delete,
    }
}
