//! Sends a request with `fetch` to the servers in turn, as [`Failover`] decides.

use std::cell::RefCell;
use std::pin::pin;

use futures::channel::oneshot;
use futures::future::{Either, select};
use gloo_timers::callback::Timeout;
use js_sys::Promise;
use kalam_link_core::http::HttpRequest;
use kalam_link_core::http::failover::{
    Failover, Failure, HEALTH_CHECK_INTERVAL_MS, HEALTH_CHECK_TIMEOUT_MS, LEADER_HEADER, Next,
    PreferredServer, Repeat,
};
use kalam_link_core::time::Millis;
use wasm_bindgen::prelude::*;
use wasm_bindgen_futures::JsFuture;
use web_sys::{Request, RequestInit, Response};

use super::Error;
use super::http::message_of;
use super::task::now;
use crate::driver::whole;

#[wasm_bindgen]
extern "C" {
    /// The global `fetch` of a window or worker.
    fn fetch(request: &Request) -> Promise;
}

/// The status, the body and the leader hint of a response.
type Reply = (u16, String, Option<String>);

/// The servers of one database.
pub(super) struct Transport {
    /// There is at least one.
    urls: Vec<String>,
    preferred: RefCell<PreferredServer>,
}

impl Transport {
    pub fn new(urls: Vec<String>) -> Self {
        Self {
            urls,
            preferred: RefCell::default(),
        }
    }

    /// Sends the request that `build` returns for a server's URL, and fails over as far as `repeat` allows.
    pub async fn send(
        &self,
        repeat: Repeat,
        build: impl Fn(&str) -> HttpRequest,
    ) -> Result<(u16, String), Error> {
        let (servers, clock) = (self.urls.len(), || Millis(whole(now())));
        let mut failover = Failover::new(servers, self.preferred.borrow().index, repeat, clock());
        loop {
            let url = &self.urls[failover.server()];
            let (result, failure) = attempt(&failover, url, &build(url)).await;
            let result = result.map(|(status, body, leader)| {
                leader.inspect(|leader| {
                    self.preferred
                        .borrow_mut()
                        .follow_hint(leader, &self.urls, clock())
                });
                (status, body)
            });
            self.preferred
                .borrow_mut()
                .record(&failover, failure, clock());
            let Some(failure) = failure else {
                return result;
            };
            match failover.fail(failure, result, clock()) {
                Next::Retry { pause_ms } => sleep(pause_ms).await,
                Next::GiveUp(result) => return result,
            }
        }
    }
}

async fn attempt<T>(
    failover: &Failover<T>,
    url: &str,
    request: &HttpRequest,
) -> (Result<Reply, Error>, Option<Failure>) {
    let unresponsive = || Err(Error::Unreachable(format!("{url} does not respond")));
    if failover.needs_health_check() && !matches!(check_health(url).await, Some(Ok(_))) {
        return (unresponsive(), Some(Failure::Unreachable));
    }
    let result = if failover.has_alternative() {
        // Only a timeout counts: a server that is shutting down refuses connections, but finishes the requests in flight.
        let watchdog = async {
            sleep(HEALTH_CHECK_INTERVAL_MS).await;
            while check_health(url).await.is_some() {
                sleep(HEALTH_CHECK_INTERVAL_MS).await;
            }
        };
        let sent = unless(exchange(request), watchdog).await;
        sent.unwrap_or_else(unresponsive)
    } else {
        exchange(request).await
    };
    // Browsers do not reveal whether a failed request was sent.
    let failure = result
        .as_ref()
        .map_or(Some(Failure::Interrupted), |(status, body, _)| {
            Failure::of_response(*status, body.as_bytes())
        });
    (result, failure)
}

/// Returns `None` if the health check times out.
async fn check_health(url: &str) -> Option<Result<Reply, Error>> {
    let request = HttpRequest::health(url);
    unless(exchange(&request), sleep(HEALTH_CHECK_TIMEOUT_MS)).await
}

/// Returns the output of `work`, or `None` if `limit` completes first.
async fn unless<T>(work: impl Future<Output = T>, limit: impl Future<Output = ()>) -> Option<T> {
    match select(pin!(work), pin!(limit)).await {
        Either::Left((output, _)) => Some(output),
        Either::Right(_) => None,
    }
}

async fn sleep(ms: u64) {
    let (wake, woken) = oneshot::channel::<()>();
    let _timer = Timeout::new(u32::try_from(ms).unwrap_or(u32::MAX), move || drop(wake));
    let _ = woken.await;
}

async fn exchange(request: &HttpRequest) -> Result<Reply, Error> {
    let exchange = async {
        let init = RequestInit::new();
        init.set_method(request.method.as_str());
        init.set_body(&request.body.as_deref().into());
        let outgoing = Request::new_with_str_and_init(&request.url, &init)?;
        if request.body.is_some() {
            outgoing.headers().set("content-type", "application/json")?;
        }
        if let Some(authorization) = &request.authorization {
            outgoing.headers().set("authorization", authorization)?;
        }
        let response: Response = JsFuture::from(fetch(&outgoing)).await?.unchecked_into();
        let body = JsFuture::from(response.text()?).await?;
        Ok((
            response.status(),
            body.as_string().unwrap_or_default(),
            response.headers().get(LEADER_HEADER)?,
        ))
    };
    exchange
        .await
        .map_err(|error| Error::Unreachable(message_of(&error)))
}
