//! Calls the planner on one of the user's planning threads, within the statement's limits.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Instant;

use kalam_engine::live::CpuShare;
use kalam_model::Caller;
use kalam_sql::ast;
use tokio::runtime::Handle;

use super::QueryRunner;
use super::execution::AbortOnDrop;
use super::planner::Planner;
use crate::context::running_queries::Registration;
use crate::context::statement_context::StatementContext;
use crate::error::Error;
use crate::resources::memory_shares::QueryMemory;
use crate::resources::thread_shares::{ThreadTurns, UserThreads};
use crate::resources::{QueryResources, RunMode};

/// The inputs of one query, owned so that they can move to a planning thread.
pub struct QueryInputs {
    pub runner: Arc<QueryRunner>,
    pub caller: Caller,
    pub query: ast::Query,
    pub context: StatementContext,
    pub registration: Arc<Registration>,
    /// The query threads.
    pub handle: Handle,
    threads: UserThreads,
    cpu: CpuShare,
}

/// The inputs of a query, with the resources of one of its runs.
pub struct PlanningTask {
    inputs: Arc<QueryInputs>,
    pub resources: QueryResources,
}

impl QueryInputs {
    pub(super) fn new(
        runner: &Arc<QueryRunner>,
        caller: &Caller,
        query: &ast::Query,
        context: &StatementContext,
    ) -> Result<Arc<Self>, Error> {
        Ok(Arc::new(Self {
            handle: runner.handle()?,
            registration: Arc::new(runner.register(caller, context)),
            threads: runner.resources.threads.of(&caller.user),
            cpu: runner.engine.cpu_share(&caller.user)?,
            runner: Arc::clone(runner),
            caller: caller.clone(),
            query: query.clone(),
            context: context.clone(),
        }))
    }

    /// Runs `work` on a planning thread. Also returns the resources that it was given.
    pub(super) async fn plan<T: Send + 'static>(
        self: &Arc<Self>,
        mode: RunMode,
        work: impl FnOnce(&dyn Planner, &PlanningTask) -> Result<T, Error> + Send + 'static,
    ) -> Result<(T, QueryResources), Error> {
        let (user, killed) = (&self.caller.user, &self.registration.token);
        let resources = self.runner.resources.for_query(user, killed, mode);
        let task = PlanningTask {
            inputs: Arc::clone(self),
            resources: resources.clone(),
        };
        let planning = async move {
            let permit = Arc::clone(&self.threads.planning).acquire_owned().await;
            let mut planning = AbortOnDrop(self.handle.spawn_blocking(move || {
                let _held = (task.cpu.timer(), permit);
                work(&*task.runner.planner, &task)
            }));
            (&mut planning.0).await
        };
        let cancel = resources.token.clone().drop_guard();
        let planning = resources.token.run_until_cancelled(planning);
        let planned = match tokio::time::timeout_at(self.context.deadline.into(), planning).await {
            Ok(Some(Ok(planned))) => planned,
            Ok(Some(Err(_))) => Err(Error::internal("the planning task panicked")),
            Ok(None) => Err(Error::Killed),
            Err(_) => Err(self.timeout()),
        };
        let planned = planned.map_err(|error| resources.cause_of(error))?;
        cancel.disarm();
        Ok((planned, resources))
    }

    pub fn check_deadline(&self) -> Result<(), Error> {
        (Instant::now() <= self.context.deadline)
            .then_some(())
            .ok_or_else(|| self.timeout())
    }

    /// Returns the threads on which the user's queries execute.
    pub fn executing_threads(&self) -> ThreadTurns {
        ThreadTurns::new(&self.threads, self.cpu.clone())
    }

    /// Returns the account for memory that cannot be attributed to a query.
    pub fn unattributed_memory(&self) -> &Arc<QueryMemory> {
        &self.runner.resources.unattributed
    }

    fn timeout(&self) -> Error {
        let limit_ms = self.runner.limits.statement_timeout_ms;
        Error::Timeout { limit_ms }
    }
}

impl Deref for PlanningTask {
    type Target = QueryInputs;

    fn deref(&self) -> &QueryInputs {
        &self.inputs
    }
}
