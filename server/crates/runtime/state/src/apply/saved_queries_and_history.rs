//! Applies the commands for a user's saved queries and query history, and enforces their size limits.

use kalam_model::{ApplyResult, QueryList, Rejection, SavedQuery, UserId};
use kalam_store::Batch;
use kalam_store::system_records::QUERIES;

use super::ApplyError;
use super::ddl::missing;

pub(super) fn save(
    batch: &mut Batch,
    user: &UserId,
    list: QueryList,
    query: &SavedQuery,
) -> Result<ApplyResult, ApplyError> {
    let key = |query: &SavedQuery| (user.clone(), list, query.name.clone());
    let (mut entries, mut bytes) = (1, query.bytes());
    if bytes > QueryList::BYTES_MAX {
        return Err(Rejection::ListFull.into());
    }
    for other in QUERIES.under(batch, &(user, list))?.iter().rev() {
        let is_replaced = match list {
            QueryList::Saved => other.name == query.name,
            QueryList::History => other.text == query.text,
        };
        if !is_replaced {
            entries += 1;
            bytes += other.bytes();
            if entries <= QueryList::ENTRIES_MAX && bytes <= QueryList::BYTES_MAX {
                continue;
            }
            if list == QueryList::Saved {
                return Err(Rejection::ListFull.into());
            }
        }
        QUERIES.delete(batch, &key(other));
    }
    QUERIES.put(batch, &key(query), query);
    Ok(ApplyResult::Done)
}

pub(super) fn delete(
    batch: &mut Batch,
    user: UserId,
    list: QueryList,
    name: Option<String>,
) -> Result<ApplyResult, ApplyError> {
    match name {
        None => QUERIES.delete_under(batch, &(&user, list))?,
        Some(name) => {
            let key = (user, list, name);
            QUERIES.get(batch, &key)?.ok_or_else(|| missing(&key.2))?;
            QUERIES.delete(batch, &key);
        }
    }
    Ok(ApplyResult::Done)
}
