//! Tells a client of a split cluster which node leads its user's Raft group. Requests to that node need no forwarding.

use axum::http::{HeaderName, HeaderValue};
use axum::response::Response;
use kalam_engine::Engine;
use kalam_link_core::Role;
use kalam_link_core::http::failover::LEADER_HEADER;
use kalam_model::Caller;
use kalam_store::cluster_records::MEMBERS;

pub(super) const LEADER: HeaderName = HeaderName::from_static(LEADER_HEADER);

pub(super) fn add_leader_hint(
    mut response: Response,
    engine: &Engine,
    caller: &Caller,
) -> Response {
    if let Some(url) = leader_url(engine, caller) {
        response.headers_mut().insert(LEADER, url);
    }
    response
}

/// Other roles get no hint, because they work on the rows of many users.
fn leader_url(engine: &Engine, caller: &Caller) -> Option<HeaderValue> {
    let cluster = engine
        .cluster()
        .filter(|cluster| caller.role == Role::User && cluster.layout().is_split())?;
    let leader = cluster
        .leader_of(cluster.layout().group_of_user(&caller.user))
        .filter(|leader| *leader != cluster.member())?;
    let member = MEMBERS.get(&engine.store().snapshot(), &leader).ok()??;
    member.api_address.try_into().ok()
}
