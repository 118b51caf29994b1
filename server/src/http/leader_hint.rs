//! Tells a client of a split cluster which node leads its user's Raft group. Requests to that node need no forwarding.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use axum::http::{HeaderName, HeaderValue};
use axum::response::Response;
use kalam_engine::Engine;
use kalam_link_core::Role;
use kalam_link_core::http::failover::LEADER_HEADER;
use kalam_model::{Caller, MemberId};
use kalam_store::cluster_records::MEMBERS;
use parking_lot::Mutex;

use super::sql::SqlState;

pub(super) const LEADER: HeaderName = HeaderName::from_static(LEADER_HEADER);

/// The time for which a member's URL is reused. It changes only when that member restarts.
const URL_AGE_MAX: Duration = Duration::from_secs(1);

/// The URLs of the members, each with the time at which it was read, so that a request needs no snapshot for its hint.
#[derive(Default)]
pub(crate) struct MemberUrls(Mutex<BTreeMap<MemberId, (Instant, HeaderValue)>>);

pub(super) fn add_leader_hint(
    mut response: Response,
    state: &SqlState,
    caller: &Caller,
) -> Response {
    if let Some(url) = leader_url(&state.engine, &state.member_urls, caller) {
        response.headers_mut().insert(LEADER, url);
    }
    response
}

/// Other roles get no hint, because they work on the rows of many users.
fn leader_url(engine: &Engine, urls: &MemberUrls, caller: &Caller) -> Option<HeaderValue> {
    let cluster = engine
        .cluster()
        .filter(|cluster| caller.role == Role::User && cluster.layout().is_split())?;
    let leader = cluster
        .leader_of(cluster.layout().group_of_user(&caller.user))
        .filter(|leader| *leader != cluster.member())?;
    if let Some((read_at, url)) = urls.0.lock().get(&leader)
        && read_at.elapsed() < URL_AGE_MAX
    {
        return Some(url.clone());
    }
    let member = MEMBERS.get(&engine.store().snapshot(), &leader).ok()??;
    let url = HeaderValue::try_from(member.api_address).ok()?;
    urls.0.lock().insert(leader, (Instant::now(), url.clone()));
    Some(url)
}
