//! Sends a request on one user's rows to the leader of that user's group, if this node does not serve the group.
//!
//! That takes one round trip. Any other request runs where it has arrived, and reads such rows remotely.

use std::collections::BTreeSet;
use std::net::IpAddr;

use kalam_engine::Error::OutcomeUnknown;
use kalam_engine::cluster::{Call, PERMISSIONS_AGE_MAX, Target, UserRows};
use kalam_link_core::http::SqlRequest;
use kalam_model::{Caller, RaftGroup, ServerError, TableId, UserId};
use kalam_query::prepared::statement_cache::{Prepared, Script};
use kalam_query::request::forwarded_call::ForwardedResponse;
use kalam_query::request::request_settings::RequestSettings;
use kalam_query::request::statement_env::{RequestMeta, StatementEnv};
use kalam_query_runtime::names::{table_lookup, visibility};
use kalam_query_runtime::output::result;
use kalam_query_runtime::{Error, system};
use kalam_sql::RoundedParams;
use kalam_sql::statement::{Statement, Write};
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;

use super::{Executor, Outcome};
use crate::statements::routines::Reach;
use crate::statements::users;

/// A request that its first node has authenticated.
#[derive(Serialize, Deserialize)]
struct RoutedRequest {
    caller: Caller,
    request: SqlRequest,
    rounded: Option<RoundedParams>,
    x_request_id: Option<String>,
    client_ip: Option<IpAddr>,
    settings: RequestSettings,
}

impl Call for RoutedRequest {
    const NAME: &'static str = "run_request";
    type Response = (ForwardedResponse, Option<ServerError>);
}

/// The place at which a request runs faster.
#[derive(Clone, Copy)]
pub(super) struct Route {
    pub group: RaftGroup,
    is_read_only: bool,
}

impl Executor {
    /// Starts to accept the requests of other nodes, if this node is a cluster member.
    pub(super) fn serve_routed(&self) {
        let Some(cluster) = self.state.engine.cluster() else {
            return;
        };
        let executor = self.clone();
        cluster.serve(Handle::current(), move |_, routed: RoutedRequest| {
            let executor = executor.clone();
            async move {
                let Outcome { results, error } = Box::pin(executor.run_routed(&routed)).await;
                (ForwardedResponse::encode(Ok(results)), error)
            }
        });
    }

    /// Returns whether the caller can reach rows that this node may not have.
    pub(super) fn may_route(&self, caller: &Caller) -> bool {
        let engine = &self.state.engine;
        engine.layout().is_split()
            && (UserRows::reachable_by(caller) == UserRows::All
                || engine.store().remote_group_of(&caller.user).is_some())
    }

    /// Returns `None` if the request should run here.
    pub(super) async fn route_of(
        &self,
        caller: &Caller,
        request: &SqlRequest,
        meta: RequestMeta<'_>,
    ) -> Result<Option<Route>, Error> {
        // The memory is released before the call. Otherwise two nodes could wait for each other's memory.
        let _memory = self.admit(caller, request).await?;
        Ok(self.find_route(caller, request, meta))
    }

    fn find_route(
        &self,
        caller: &Caller,
        request: &SqlRequest,
        meta: RequestMeta<'_>,
    ) -> Option<Route> {
        let (request, _) = self.normalize(request).ok()?;
        let (script, env) = self.open(caller, &request, meta).ok()?;
        let (user, is_read_only) = only_user(&env, &script)?;
        Some(Route {
            group: self.state.engine.store().remote_group_of(&user)?,
            is_read_only,
        })
    }

    /// Returns `None` if the request should run here, which includes reporting that it is invalid.
    pub(super) async fn run_elsewhere(
        &self,
        caller: &Caller,
        request: &SqlRequest,
        meta: RequestMeta<'_>,
    ) -> Option<Outcome> {
        let route = match self.route_of(caller, request, meta).await {
            Ok(route) => route?,
            Err(error) => return Some(Outcome::failure(&error)),
        };
        let routed = RoutedRequest {
            caller: caller.clone(),
            request: request.clone(),
            rounded: meta.rounded.cloned(),
            x_request_id: meta.x_request_id.map(str::to_owned),
            client_ip: meta.client_ip,
            settings: meta.settings,
        };
        if !route.is_read_only {
            meta.mark_committing();
        }
        let sent = self.send(route, &routed).await;
        Some(sent.unwrap_or_else(|error| Outcome::failure(&error)))
    }

    async fn send(&self, route: Route, routed: &RoutedRequest) -> Result<Outcome, Error> {
        let cluster = self.state.engine.cluster().ok_or(Error::SingleNode)?;
        let call = || cluster.call(Target::LeaderOf(route.group), routed);
        let (response, mut error) = match call().await {
            Err(OutcomeUnknown) if route.is_read_only => call().await?,
            response => response?,
        };
        let mut results = response.decode()?;
        results
            .iter_mut()
            .for_each(|one| result::reserve_unsent(one, &self.state.unsent));
        if let Some(error) = &mut error {
            error.fields.recover(error.code, &error.message);
        }
        Ok(Outcome { results, error })
    }

    async fn run_routed(&self, routed: &RoutedRequest) -> Outcome {
        // A plain INSERT relies on the catalog being as recent as authentication needs it.
        if let Err(error) = self.state.engine.catch_up(PERMISSIONS_AGE_MAX).await {
            return Outcome::failure(&error.into());
        }
        let meta = RequestMeta {
            x_request_id: routed.x_request_id.as_deref(),
            client_ip: routed.client_ip,
            rounded: routed.rounded.as_ref(),
            settings: routed.settings,
            ..RequestMeta::default()
        };
        self.run_request(None, &routed.caller, &routed.request, meta)
            .await
    }
}

/// Returns the user whose per-user tables the statements use, and whether they only read. Returns `None` if there are several
/// users or none, or if a statement depends on its node.
fn only_user(env: &StatementEnv<'_>, script: &Script) -> Option<(UserId, bool)> {
    let (catalog, mut users, mut is_read_only) = (env.catalog(), BTreeSet::new(), true);
    for prepared in &script.statements {
        let user = match prepared.parsed.statement.properties().execute_as {
            Some(user) => UserId::new(users::impersonated_name(env, user).ok()?)?,
            None => env.caller.user.clone(),
        };
        let statement = prepared.parsed.statement.without_execute_as();
        let reach = Reach::of(env, prepared);
        let writes = statement.as_write().is_some() && !reach.is_read_only_call();
        is_read_only &= !writes;
        let reached = reach.accesses().flat_map(|access| access.tables());
        let reached = reached
            .filter(|id| catalog.table(id).is_some() || system::is_reserved(id.namespace.as_str()));
        for id in tables_of(env, prepared, statement)?
            .into_iter()
            .chain(reached.cloned())
        {
            let def = catalog.table(&id).map(|table| &table.def);
            if system::is_reserved(id.namespace.as_str())
                || (writes && def?.options.deletes_on_disconnect)
            {
                return None;
            }
            users.extend(
                def.is_some_and(|def| !def.has_one_scope())
                    .then(|| user.clone()),
            );
        }
    }
    Some((
        users.pop_first().filter(|_| users.is_empty())?,
        is_read_only,
    ))
}

/// Returns the relations that a query reads, or the tables that a write changes. Returns `None` for other statements.
#[deny(clippy::wildcard_enum_match_arm)]
fn tables_of(
    env: &StatementEnv<'_>,
    prepared: &Prepared,
    statement: &Statement,
) -> Option<Vec<TableId>> {
    use kalam_sql::statement::StatementKind as K;
    match statement.kind() {
        K::Begin | K::End | K::Write(Write::Call(_)) => Some(Vec::new()),
        K::Control | K::Use | K::Definition | K::Utility => None,
        K::Query(_) if matches!(statement, Statement::Explain { .. }) => None,
        K::Query(query) => match prepared.sources(&env.catalog(), &env.namespace, query) {
            Some(cached) => Some(cached.tables.iter().map(|def| def.id.clone()).collect()),
            None => visibility::sources(&env.catalog(), query, &env.namespace).map(Vec::from_iter),
        },
        K::Write(Write::Ctes(writes)) => writes
            .parts
            .iter()
            .filter_map(Statement::written_table)
            .map(|table| table_lookup::table_id(&env.namespace, table))
            .collect(),
        K::Write(_) => Some(vec![
            prepared
                .table_id(&env.namespace, statement.written_table()?)?
                .clone(),
        ]),
    }
}
