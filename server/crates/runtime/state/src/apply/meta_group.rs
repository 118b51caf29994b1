//! Dispatches each command of the meta group to the function that applies it.

use kalam_model::{ApplyResult, MemberCommand, MetaCommand};
use kalam_store::{Batch, system_records};

use super::users_and_refresh_tokens::put_last_seen;
use super::{Applier, ApplyError, api_key, members, saved_queries_and_history};

impl Applier {
    pub(super) fn apply_meta(
        &mut self,
        batch: &mut Batch,
        command: MetaCommand,
    ) -> Result<ApplyResult, ApplyError> {
        use MetaCommand as M;
        let applied = match command {
            M::CreateNamespace { name, at } => self.create_namespace(batch, name, at),
            M::SetNamespaceDescription { name, description } => {
                self.describe_namespace(batch, &name, description)
            }
            M::DropNamespace { name } => self.drop_namespace(batch, &name),
            M::CreateTable { table } => self.create_table(batch, table, Vec::new()),
            M::CreateTableWithIndexes { table, indexes } => {
                self.create_table(batch, table, indexes)
            }
            M::AlterTable { table } => self.alter_table(batch, table),
            M::ChangeDefinitions(change) => self.change_definitions(batch, &change),
            M::DropTable { id, number } => self.drop_table(batch, &id, number),
            M::RenameTable { table, views } => self.rename_table(batch, table, views),
            M::ReplaceTable(change) => self.replace_table(batch, &change),
            M::AlterIndex {
                table,
                index,
                name,
                origin,
            } => self.alter_index(batch, (table, index), name, origin),
            M::ReserveSerials {
                table,
                column,
                count,
            } => self.reserve_serials(batch, table, column, count),
            M::CreateIndex { index } => self.create_index(batch, index),
            M::FinishIndex { table, index } => self.finish_index(batch, table, index),
            M::RebuildIndex {
                table,
                index,
                version,
            } => self.rebuild_index(batch, table, index, version),
            M::RefillIndex { table, index } => self.refill_index(batch, table, index),
            M::DropIndex { table, index } => self.drop_index(batch, table, index),
            M::PutView { view, replace } => self.put_view(batch, view, replace),
            M::DropView { id } => self.drop_view(batch, &id),
            M::PutTopic { topic } => self.put_topic(batch, topic),
            M::DropTopic { id, number } => self.drop_topic(batch, &id, number),
            M::PutStorage { storage } => self.put_storage(batch, &storage),
            M::DropStorage { id } => self.drop_storage(batch, &id),
            M::CreateUser { user } => self.create_user(batch, &user),
            M::PutUser { user } => self.put_user(batch, &user),
            M::PurgeUser { id, revision, at } => self.purge_user(batch, &id, revision, at),
            M::DropAndPurgeUser { id, at } => self.drop_and_purge_user(batch, &id, at),
            M::CreateApiKey { key } => api_key::create(batch, &key),
            M::DropApiKey { id } => self.drop_api_key(batch, &id),
            M::PutLastSeen { users } => put_last_seen(batch, &users),
            M::PutRefreshFamily { family } => {
                system_records::REFRESH_FAMILIES.put(batch, &family.id, &family);
                Ok(ApplyResult::Done)
            }
            M::RotateRefresh {
                id,
                from,
                expires_at,
                retry_key,
                accepts_newer,
            } => self.rotate(batch, &id, from, expires_at, retry_key, accepts_newer),
            M::RevokeRefresh { id } => self.revoke(batch, &id),
            M::PurgeRefreshFamilies { ids, ended_before } => {
                system_records::purge_refresh_families(batch, &ids, ended_before)?;
                Ok(ApplyResult::Done)
            }
            M::PurgeAudit { before } => {
                system_records::purge_audit(batch, before)?;
                Ok(ApplyResult::Done)
            }
            M::Audit { record } => {
                system_records::append_audit(batch, &record)?;
                Ok(ApplyResult::Done)
            }
            M::SaveQuery { user, list, query } => {
                saved_queries_and_history::save(batch, &user, list, &query)
            }
            M::ForgetQueries { user, list, name } => {
                saved_queries_and_history::delete(batch, user, list, name)
            }
            M::RaiseSnowflakeWatermark { until } => {
                let stored =
                    system_records::COUNTERS.get(batch, system_records::SNOWFLAKE_COUNTER)?;
                let raised = until.unix_ms().max(stored.unwrap_or_default());
                system_records::COUNTERS.put(batch, system_records::SNOWFLAKE_COUNTER, &raised);
                Ok(ApplyResult::Done)
            }
            M::Member(MemberCommand::Split { user_groups }) => self.split(batch, user_groups),
            // A user group accepts only `Mark`, and must not read the members.
            M::Member(_) if !self.group.is_main() => Ok(ApplyResult::Done),
            M::Member(command) => {
                // An upgraded cluster may have outdated indexes.
                self.effects.has_index_work = true;
                members::apply(batch, command)
            }
            M::PutSetting { name, value } => {
                system_records::SETTINGS.put(batch, &name, &(name.clone(), value));
                Ok(ApplyResult::Done)
            }
        }?;
        self.durable = true;
        Ok(applied)
    }
}
