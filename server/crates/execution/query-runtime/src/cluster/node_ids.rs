//! The id of this node, and the ids of sessions, live queries and queries, which start with the id of their node in a
//! cluster.

use kalam_engine::Engine;
use kalam_model::MemberId;

/// Returns the member id of this node, or the `node.number` setting of a single node.
pub fn own_id(engine: &Engine) -> MemberId {
    engine.cluster().map_or_else(
        || MemberId(engine.snowflakes().node().into()),
        |cluster| cluster.member(),
    )
}

/// Returns the id under which clients know a session or live query of this node.
pub fn public_id(engine: &Engine, local_id: &str) -> String {
    match engine.cluster() {
        Some(cluster) => format!("{}-{local_id}", cluster.member()),
        None => local_id.to_owned(),
    }
}

/// Returns the node that an id from a cluster names.
pub fn node_of(public_id: &str) -> Option<MemberId> {
    public_id.split_once('-')?.0.parse().ok().map(MemberId)
}
