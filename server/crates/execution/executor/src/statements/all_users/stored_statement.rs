//! The statement of an unfinished EXECUTE FOR ALL USERS, with everything that any node needs to continue it.

use kalam_model::{Namespace, Role, TableDef, TableNumber, Timestamp, versioned_msgpack};
use kalam_query::request::request_settings::RequestSettings;
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_sql::RoundedParams;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

/// The maximum size of the text and the parameters together.
const BYTES_MAX: usize = 1 << 20;

/// The inputs of a job's statement. This is stored data (I11).
#[derive(Serialize, Deserialize)]
pub(super) struct StoredStatement {
    /// The role that the administrator had when the job was created.
    pub role: Role,
    pub namespace: Namespace,
    /// The whole statement, including EXECUTE FOR ALL USERS.
    pub sql: String,
    pub params: Vec<Json>,
    pub rounded: Option<RoundedParams>,
    /// The value of `NOW()` for all users.
    pub now: Timestamp,
    /// The table that the statement writes. A later table with the same name has another number.
    pub table: TableNumber,
    /// The table's number before its first rewrite. Jobs from before storage format 22 lack it.
    origin: Option<TableNumber>,
    #[serde(default)]
    pub settings: RequestSettings,
}

impl StoredStatement {
    pub fn of(env: &StatementEnv<'_>, table: &TableDef) -> Self {
        Self {
            role: env.caller.role,
            namespace: env.namespace.clone(),
            sql: env.sql.to_owned(),
            params: env.params.to_vec(),
            rounded: env.meta.rounded.cloned(),
            now: env.now,
            table: table.number,
            origin: Some(table.origin()),
            settings: env.meta.settings,
        }
    }

    /// Returns whether `table` is the one that the statement writes. A rewrite gives that table another number.
    pub fn writes(&self, table: &TableDef) -> bool {
        table.number == self.table || table.origin() == self.origin.unwrap_or(self.table)
    }

    pub fn encode(&self) -> Result<Vec<u8>, Error> {
        let bytes = versioned_msgpack::encode(self);
        if bytes.len() > BYTES_MAX {
            return Err(Error::SqlTooLarge {
                bytes: bytes.len(),
                bytes_max: BYTES_MAX,
            });
        }
        Ok(bytes)
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, Error> {
        versioned_msgpack::decode(bytes)
            .map_err(|_| Error::internal("the statement of a job cannot be decoded"))
    }
}
