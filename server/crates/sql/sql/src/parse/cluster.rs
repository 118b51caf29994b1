//! Parses the CLUSTER statements.

use kalam_model::member::normalize_address;
use kalam_model::{GroupLayout, MemberId, RaftGroup};

use super::topic::number;
use crate::error::Error;
use crate::token_reader::TokenReader;

/// The highest id that CLUSTER JOIN reserves. A snowflake id has ten bits for the id of its node.
const JOIN_ID_MAX: u32 = 1_023;

const URL_BYTES_MAX: usize = 1_024;

/// A statement that inspects or changes the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClusterStatement {
    Status,
    List,
    /// `address` is a normalized `host:port`, and `api_address` is a URL.
    Join {
        id: MemberId,
        address: String,
        api_address: String,
    },
    Leave {
        id: MemberId,
    },
    Snapshot,
    Check,
    TransferLeader {
        id: MemberId,
    },
    Stepdown,
    TriggerElection,
    Rebalance,
    Split(GroupLayout),
    RecoverGroup(RaftGroup),
}

/// Parses a CLUSTER statement. Returns `None` for any other statement.
pub(crate) fn statement(input: &mut TokenReader<'_>) -> Result<Option<ClusterStatement>, Error> {
    if !input.eat("CLUSTER") {
        return Ok(None);
    }
    Ok(Some(if input.eat("STATUS") {
        ClusterStatement::Status
    } else if input.eat("LIST") {
        ClusterStatement::List
    } else if input.eat("JOIN") {
        ClusterStatement::Join {
            id: MemberId(number(input, "the id of a new node", 1..=JOIN_ID_MAX)?),
            address: rpc_address(input)?,
            api_address: api_address(input)?,
        }
    } else if input.eat("LEAVE") {
        ClusterStatement::Leave { id: node(input)? }
    } else if input.eat("SNAPSHOT") {
        ClusterStatement::Snapshot
    } else if input.eat("CHECK") {
        ClusterStatement::Check
    } else if input.eat("TRANSFER") {
        input.expect("LEADER")?;
        ClusterStatement::TransferLeader { id: node(input)? }
    } else if input.eat("STEPDOWN") {
        ClusterStatement::Stepdown
    } else if input.eat("TRIGGER") {
        input.expect("ELECTION")?;
        ClusterStatement::TriggerElection
    } else if input.eat("REBALANCE") {
        ClusterStatement::Rebalance
    } else if input.eat("SPLIT") {
        ClusterStatement::Split(layout(input)?)
    } else if input.eat("RECOVER") {
        input.expect("GROUP")?;
        let group = number(
            input,
            "the number of a user group",
            1..=GroupLayout::USER_GROUPS_MAX,
        )?;
        ClusterStatement::RecoverGroup(RaftGroup(group))
    } else {
        return Err(input.expected(
            "STATUS, LIST, JOIN, LEAVE, SNAPSHOT, CHECK, TRANSFER LEADER, STEPDOWN, TRIGGER ELECTION, REBALANCE, SPLIT or RECOVER GROUP",
        ));
    }))
}

fn layout(input: &mut TokenReader<'_>) -> Result<GroupLayout, Error> {
    input.expect("INTO")?;
    let count = number(
        input,
        "the number of groups",
        1..=GroupLayout::USER_GROUPS_MAX,
    )?;
    if !input.eat("GROUP") {
        input.expect("GROUPS")?;
    }
    GroupLayout::split_into(count)
        .ok_or_else(|| Error::invalid("the number of groups must be a power of two, such as 32"))
}

fn node(input: &mut TokenReader<'_>) -> Result<MemberId, Error> {
    number(input, "the id of a node", 0..=u32::MAX).map(MemberId)
}

fn rpc_address(input: &mut TokenReader<'_>) -> Result<String, Error> {
    input.expect("RPC")?;
    let text = input.string("the node's `cluster.address`")?;
    normalize_address(&text)
        .filter(|address| address.len() <= URL_BYTES_MAX)
        .ok_or_else(|| Error::invalid("RPC takes a host and a port, such as 'db4:9188'"))
}

/// Parses a URL, or a `host:port` that stands for an `http` URL.
fn api_address(input: &mut TokenReader<'_>) -> Result<String, Error> {
    input.expect("API")?;
    let text = input.string("the node's URL")?;
    let url = text.trim().trim_end_matches('/');
    let url = if url.starts_with("http://") || url.starts_with("https://") {
        Some(url.to_owned())
    } else {
        normalize_address(url).map(|address| format!("http://{address}"))
    };
    url.filter(|url| url.len() <= URL_BYTES_MAX && url.chars().all(|c| c.is_ascii_graphic()))
        .ok_or_else(|| Error::invalid("API takes a URL, such as 'http://db4:8080'"))
}
