//! Consumes a topic for a client that does not use SQL.

use kalam_engine::cluster::BoxFuture;
use kalam_engine::topics::{Consume, ConsumeResult};
use kalam_model::topic::TopicDef;
use kalam_model::{Caller, Namespace};
use kalam_query::request::statement_env::{RequestMeta, StatementEnv};
use kalam_query_runtime::Error;

use super::Executor;
use crate::statements::topics;

impl Executor {
    /// Returns messages with the same permission checks and audit records as CONSUME.
    pub fn consume<'a>(
        &'a self,
        caller: &'a Caller,
        def: &'a TopicDef,
        consume: &'a Consume,
        meta: RequestMeta<'a>,
    ) -> BoxFuture<'a, Result<ConsumeResult, Error>> {
        Box::pin(async move {
            let env = StatementEnv::new(&self.state, caller, Namespace::default_namespace(), meta);
            topics::consume_audited(&env, def, consume).await
        })
    }
}
