//! The options of an interactive transaction.

use kalam_link_core::http::SqlRequest;

/// The isolation level of a transaction. `docs/sql/transactions.md` states the guarantees of each level.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Isolation {
    ReadCommitted,
    RepeatableRead,
    #[default]
    Serializable,
}

/// The options of [`Client::transaction_with`](crate::Client::transaction_with) and
/// [`Client::begin`](crate::Client::begin).
#[derive(Clone, Debug)]
#[must_use]
pub struct TransactionOptions {
    isolation: Isolation,
    read_only: bool,
    namespace: Option<String>,
    pub(super) retries: u32,
}

impl Default for TransactionOptions {
    fn default() -> Self {
        Self {
            isolation: Isolation::default(),
            read_only: false,
            namespace: None,
            retries: 10,
        }
    }
}

impl TransactionOptions {
    /// Sets the isolation level. The default is [`Isolation::Serializable`].
    pub fn isolation(mut self, isolation: Isolation) -> Self {
        self.isolation = isolation;
        self
    }

    /// Makes the server reject writes.
    pub fn read_only(mut self) -> Self {
        self.read_only = true;
        self
    }

    /// Sets the namespace of unqualified table names.
    pub fn namespace(mut self, namespace: impl Into<String>) -> Self {
        self.namespace = Some(namespace.into());
        self
    }

    /// Sets how many times the function may run again after its first attempt. The default is 10.
    pub fn retries(mut self, retries: u32) -> Self {
        self.retries = retries;
        self
    }

    pub(super) fn begin_request(&self) -> SqlRequest {
        let isolation = match self.isolation {
            Isolation::ReadCommitted => "READ COMMITTED",
            Isolation::RepeatableRead => "REPEATABLE READ",
            Isolation::Serializable => "SERIALIZABLE",
        };
        let access = if self.read_only { " READ ONLY" } else { "" };
        SqlRequest {
            sql: format!("BEGIN ISOLATION LEVEL {isolation}{access}"),
            namespace_id: self.namespace.clone(),
            ..SqlRequest::default()
        }
    }
}
