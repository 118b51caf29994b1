//! The HTTP API: builds the router, derives the OpenAPI document from it and wraps every route in the [`middleware`].

mod accept_header;
mod accounts;
mod agent;
pub(crate) mod auth;
mod client_ip;
mod cluster_health;
pub(crate) mod cors;
mod drain_body;
mod exports;
mod exposure;
mod files;
mod health;
mod insert_rows;
mod leader_hint;
mod metrics;
pub(crate) mod middleware;
pub(crate) mod openapi;
mod read_body;
mod repoll;
pub(crate) mod serve;
mod sql;
mod sql_batch;
mod sql_describe;
mod sql_fast_path;
mod sql_multipart;
mod staleness;
pub(crate) mod starting;
mod stream_result;
mod topics;
mod user_tokens;
mod writes;

use std::sync::{Arc, LazyLock, OnceLock};
use std::time::Duration;

use axum::Router;
use axum::extract::Request;
use axum::middleware::from_fn_with_state;
use axum::response::Response;
use kalam_engine::Engine;
use kalam_executor::{Executor, Exports};
use kalam_link_core::ErrorCode;
use kalam_model::ServerError;
use kalam_serving::accounts::Accounts;
use kalam_serving::auth::Auth;
use kalam_serving::auth::rate_limit::RateLimit;
use kalam_serving::config::{Config, Secret};
use kalam_serving::metrics::Metrics;
use kalam_serving::response::RequestError;
use kalam_serving::shutdown::Lifecycle;
use kalam_serving::statement_runner::StatementRunner;
use kalam_serving::tls::Tls;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use crate::ws::{self, SocketContext};

pub(crate) use exposure::Exposure;
pub(crate) use sql_fast_path::Dispatcher;
use sql_fast_path::Routes;

pub(crate) use read_body::BodyLimits;

/// Maximum body size on the auth routes, which need no authentication. It matches the default message limit of an
/// unauthenticated WebSocket.
const AUTH_BODY_BYTES_MAX: usize = 16 * 1024;

/// The components that the routes depend on.
#[derive(Clone)]
pub(crate) struct RouteDependencies {
    pub engine: Arc<Engine>,
    pub executor: Executor,
    pub exports: Arc<Exports>,
    pub auth: Arc<Auth>,
    pub accounts: Arc<Accounts>,
    pub rate: Option<Arc<RateLimit>>,
    pub metrics: Arc<Metrics>,
    pub lifecycle: Lifecycle,
    /// The exposure of the listener, which depends on its address and on `server.behind_proxy`.
    pub exposure: Exposure,
    pub tls: Option<Arc<Tls>>,
}

impl RouteDependencies {
    fn statements(&self) -> StatementRunner {
        StatementRunner {
            executor: self.executor.clone(),
            rate: self.rate.clone(),
            metrics: Arc::clone(&self.metrics),
        }
    }
}

/// Builds the dispatcher for all routes. The routes in `extra` are served too, behind the same middleware.
pub(crate) fn dispatcher(
    mut dependencies: RouteDependencies,
    config: &Config,
    extra: Router,
) -> Dispatcher {
    let external = RouteDependencies {
        exposure: Exposure::Network,
        ..dependencies.clone()
    };
    if dependencies.exposure == Exposure::Loopback {
        dependencies.rate = None;
    }
    let sockets = ws::SocketDependencies {
        engine: Arc::clone(&dependencies.engine),
        auth: Arc::clone(&dependencies.auth),
        statements: dependencies.statements(),
        metrics: Arc::clone(&dependencies.metrics),
        lifecycle: dependencies.lifecycle.clone(),
        exposure: dependencies.exposure,
    };
    let sockets = Arc::new(SocketContext::new(sockets, config));
    let middleware = Arc::new(middleware::Middleware::new(
        Arc::clone(&dependencies.metrics),
        dependencies.lifecycle.clone(),
        body_limits(config),
    ));
    let build_external: Box<dyn FnOnce() -> Routes + Send> = {
        let sockets = Arc::new(sockets.for_network(external.statements(), config));
        let (middleware, config, extra) = (Arc::clone(&middleware), config.clone(), extra.clone());
        Box::new(move || build_routes(&external, &sockets, &middleware, &config, extra))
    };
    Dispatcher {
        routes: build_routes(&dependencies, &sockets, &middleware, config, extra),
        external_routes: (dependencies.exposure == Exposure::Loopback)
            .then(|| LazyLock::new(build_external)),
        sockets,
        middleware,
        proxies: config.server.trusted_proxies.clone(),
    }
}

fn build_routes(
    dependencies: &RouteDependencies,
    sockets: &Arc<SocketContext>,
    middleware: &Arc<middleware::Middleware>,
    config: &Config,
    extra: Router,
) -> Routes {
    let description = Arc::new(OnceLock::new());
    let sql = sql::SqlState {
        member_urls: Arc::default(),
        engine: Arc::clone(&dependencies.engine),
        statements: dependencies.statements(),
        auth: Arc::clone(&dependencies.auth),
        body_limits: body_limits(config),
        scheme: config.scheme(),
    };
    let (routes, api) =
        documented_routes(dependencies, &sql, sockets, config, &description).split_for_parts();
    let described = description.set(api).is_ok();
    debug_assert!(described, "the cell was created above");
    let router = routes
        .merge(crate::ui::routes())
        .merge(extra)
        .fallback(no_route)
        .method_not_allowed_fallback(wrong_method)
        .layer(from_fn_with_state(
            Arc::clone(middleware),
            middleware::handle,
        ))
        .layer(cors::layer(
            config.security.allowed_origins.clone(),
            dependencies.exposure,
        ));
    Routes { router, sql }
}

fn body_limits(config: &Config) -> BodyLimits {
    BodyLimits {
        bytes_max: config.limits.body_bytes_max,
        timeout: Duration::from_millis(config.server.body_timeout_ms),
    }
}

/// Builds the routes that appear in the OpenAPI document.
fn documented_routes(
    dependencies: &RouteDependencies,
    sql: &sql::SqlState,
    sockets: &Arc<SocketContext>,
    config: &Config,
    description: &openapi::Description,
) -> OpenApiRouter {
    let auth = auth::AuthState {
        accounts: Arc::clone(&dependencies.accounts),
        auth: Arc::clone(&dependencies.auth),
        metrics: Arc::clone(&dependencies.metrics),
        body_limits: BodyLimits {
            bytes_max: AUTH_BODY_BYTES_MAX,
            ..sql.body_limits
        },
        rate: dependencies.rate.clone(),
        origins: Arc::new(config.security.allowed_origins.clone()),
        exposure: dependencies.exposure,
        scheme: config.scheme(),
    };
    let health = health::HealthState {
        engine: Arc::clone(&dependencies.engine),
        lifecycle: dependencies.lifecycle.clone(),
    };
    let metrics = metrics::MetricsState {
        engine_metrics: Arc::default(),
        executor: dependencies.executor.clone(),
        engine: Arc::clone(&dependencies.engine),
        auth: Arc::clone(&dependencies.auth),
        metrics: Arc::clone(&dependencies.metrics),
        token: config
            .metrics
            .token
            .clone()
            .map(|token: Secret| Arc::from(token.expose())),
        tls: dependencies.tls.clone(),
    };
    OpenApiRouter::with_openapi(openapi::base())
        .merge(health_routes().with_state(health))
        .merge(
            OpenApiRouter::new()
                .routes(routes!(metrics::show))
                .with_state(metrics),
        )
        .merge(
            OpenApiRouter::new()
                .routes(routes!(openapi::show))
                .with_state(Arc::clone(description)),
        )
        .merge(auth_routes().with_state(auth))
        .merge(topics::routes(&dependencies.engine, sql))
        .merge(files::routes(sql))
        .merge(exports::routes(dependencies))
        .merge(
            OpenApiRouter::new()
                .routes(routes!(sql::run))
                .routes(routes!(sql_batch::run))
                .routes(routes!(sql_describe::run))
                .routes(routes!(agent::token))
                .routes(routes!(agent::sql))
                .routes(routes!(writes::run))
                .routes(routes!(insert_rows::insert))
                .routes(routes!(cluster_health::show))
                .with_state(sql.clone()),
        )
        .merge(
            OpenApiRouter::new()
                .routes(routes!(ws::upgrade::open))
                .with_state(Arc::clone(sockets)),
        )
}

fn health_routes() -> OpenApiRouter<health::HealthState> {
    OpenApiRouter::new()
        .routes(routes!(health::livez))
        .routes(routes!(health::readyz))
        .routes(routes!(health::health))
        .routes(routes!(health::healthcheck))
}

fn auth_routes() -> OpenApiRouter<auth::AuthState> {
    OpenApiRouter::new()
        .routes(routes!(auth::login))
        .routes(routes!(auth::exchange))
        .routes(routes!(auth::refresh))
        .routes(routes!(auth::logout))
        .routes(routes!(user_tokens::token))
        .routes(routes!(auth::me))
        .routes(routes!(accounts::signup))
        .routes(routes!(accounts::recover))
        .routes(routes!(accounts::confirm))
        .routes(routes!(accounts::guest))
        .routes(routes!(accounts::change_email))
        .routes(routes!(accounts::change_password))
        .routes(routes!(accounts::delete_account))
}

async fn no_route(request: Request) -> Response {
    let path = request.uri().path();
    let message = format!("not found: no route `{} {path}`", request.method());
    RequestError::from(ServerError::new(ErrorCode::NotFound, message)).into_response_for(path)
}

async fn wrong_method(request: Request) -> Response {
    let path = request.uri().path();
    let message = format!("`{path}` does not support the method {}", request.method());
    let mut response = RequestError::from(ServerError::new(ErrorCode::InvalidInput, message))
        .into_response_for(path);
    *response.status_mut() = axum::http::StatusCode::METHOD_NOT_ALLOWED;
    response
}
