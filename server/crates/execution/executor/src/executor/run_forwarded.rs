//! Runs the statements that other nodes of the cluster forward to this node.

use std::time::{Duration, Instant};

use kalam_engine::cluster::UserRows;
use kalam_query::request::forwarded_call::{
    ForwardedAction, ForwardedCall, ForwardedResponse, ForwardedStatement,
};
use kalam_query::request::routine_context::RoutineContext;
use kalam_query::request::statement_env::{RequestMeta, StatementEnv};
use kalam_query_runtime::Error;
use kalam_query_runtime::output::result::StatementResult;
use kalam_sql::PublicSchema;
use tokio::runtime::Handle;

use super::Executor;
use crate::statements::commit::{self, CommitUnit};
use crate::statements::ddl::indexes;
use crate::statements::dispatch;
use crate::statements::dml::Step;

impl Executor {
    /// Starts to accept forwarded statements, if this node is a cluster member.
    pub(super) fn serve_forwarded(&self) {
        let Some(cluster) = self.state.engine.cluster() else {
            return;
        };
        let executor = self.clone();
        cluster.serve(Handle::current(), move |_, call: ForwardedCall| {
            let executor = executor.clone();
            async move { ForwardedResponse::encode(executor.run_forwarded(&call).await) }
        });
    }

    async fn run_forwarded(&self, call: &ForwardedCall) -> Result<Vec<StatementResult>, Error> {
        let deadline = Instant::now() + Duration::from_millis(call.timeout_ms);
        // The sender has already caught up for this statement, and a leader has every committed entry. The leader may
        // not have applied all of them yet, though.
        let rows = match (&call.action, &call.statements[..]) {
            (ForwardedAction::Write(_), [statement]) => UserRows::reachable_by(&statement.caller),
            _ => UserRows::All,
        };
        self.state
            .engine
            .catch_up_with(rows, Duration::ZERO)
            .await?;
        let mut scripts = Vec::with_capacity(call.statements.len());
        for ForwardedStatement { namespace, sql, .. } in &call.statements {
            scripts.push(self.cache.script(
                namespace,
                PublicSchema::Literal,
                &self.state.engine.catalog(),
                sql,
                &call.params,
            )?);
        }
        let mut steps = Vec::with_capacity(scripts.len());
        for (forwarded, script) in call.statements.iter().zip(&scripts) {
            let [prepared] = script.statements.as_slice() else {
                return Err(Error::internal("a forwarded text is not one statement"));
            };
            steps.push(Step::new(
                self.forwarded_env(call, forwarded, deadline),
                prepared,
            ));
        }
        let Some(first) = steps.first() else {
            return Ok(Vec::new());
        };
        let (unit, key) = match &call.action {
            ForwardedAction::Utility => {
                return Ok(vec![
                    dispatch::run_utility_boxed(&first.env, first.statement).await?,
                ]);
            }
            ForwardedAction::WaitForIndex { table, index } => {
                indexes::wait_until_built(&first.env, table, index).await?;
                return Ok(Vec::new());
            }
            ForwardedAction::Write(key) => (CommitUnit::Statement(first), key),
            ForwardedAction::Transaction(key) => {
                let (steps, modes) = (&steps[..], call.modes);
                (CommitUnit::Request { steps, modes }, key)
            }
            ForwardedAction::Replay { key, replay_list } => {
                let cache = &*self.cache;
                (CommitUnit::Session { replay_list, cache }, key)
            }
        };
        Box::pin(commit::run(&first.env, unit, Some(key), None)).await
    }

    fn forwarded_env<'a>(
        &'a self,
        call: &'a ForwardedCall,
        statement: &'a ForwardedStatement,
        deadline: Instant,
    ) -> StatementEnv<'a> {
        StatementEnv {
            routine_results: None,
            state: &self.state,
            caller: &statement.caller,
            namespace: statement.namespace.clone(),
            sql: &statement.sql,
            params: &call.params,
            now: call.now,
            ids: &self.state.ids,
            read_view: None,
            has_pending_writes: false,
            cte_results: &[],
            batch: None,
            deadline,
            result_budget: call.result_budget,
            meta: RequestMeta {
                x_request_id: call.x_request_id.as_deref(),
                client_ip: call.client_ip,
                rounded: call.rounded.as_ref(),
                settings: call.settings,
                ..RequestMeta::default()
            },
            pending_audit: None,
            is_forwarded: true,
            fallback_note: None,
            notices: None,
            routines: RoutineContext::default(),
        }
    }
}
