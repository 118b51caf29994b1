//! Lists the accounts whose rows `all_users` reads, page by page and in name order.

use std::collections::BTreeSet;
use std::sync::Arc;

use arrow::array::{ArrayRef, StringArray};
use kalam_link_core::Value;
use kalam_model::{AllowedValues, Restriction, UserId, UserRecord};
use kalam_store::system_records::{USERS, users_cursor};
use kalam_store::{ColumnBatch, Error, ScanFilter, Snapshot};

/// The number of accounts per page.
const PAGE_ACCOUNTS: usize = 256;

/// The filters of a query on `_user`.
pub(super) struct AccountFilter {
    pub condition: Option<ScanFilter>,
    /// The names, or the range of names, to which the condition is limited.
    pub restrictions: Vec<Restriction>,
}

/// The accounts that a listing has not returned yet.
pub(super) enum AccountPages {
    Named(std::vec::IntoIter<UserId>),
    Range {
        cursor: Vec<u8>,
        /// An inclusive upper bound on the names.
        last: Option<String>,
    },
}

impl AccountPages {
    pub fn new(filter: &AccountFilter) -> Self {
        if let Some(values) = Restriction::values(&filter.restrictions, 0) {
            let names = values.iter().filter_map(|value| match value {
                Value::Text(name) => UserId::new(name),
                _ => None,
            });
            return Self::Named(Vec::from_iter(BTreeSet::from_iter(names)).into_iter());
        }
        let (mut first, mut last) = ("", None::<&str>);
        for allowed in Restriction::of_column(&filter.restrictions, 0) {
            match allowed {
                AllowedValues::Above(Value::Text(name))
                | AllowedValues::AtLeast(Value::Text(name)) => first = first.max(name.as_str()),
                AllowedValues::Below(Value::Text(name))
                | AllowedValues::AtMost(Value::Text(name)) => {
                    last = Some(last.unwrap_or(name.as_str()).min(name.as_str()));
                }
                _ => {}
            }
        }
        Self::Range {
            cursor: users_cursor(first),
            last: last.map(str::to_owned),
        }
    }

    /// Returns the accounts of the next page that satisfy the filter, which may be none. Returns `None` at the end.
    pub fn next_page(
        &mut self,
        snapshot: &Snapshot,
        filter: &AccountFilter,
    ) -> Result<Option<Vec<UserRecord>>, Error> {
        let mut page = Vec::new();
        match self {
            Self::Named(names) => {
                while page.len() < PAGE_ACCOUNTS
                    && let Some(name) = names.next()
                {
                    page.extend(USERS.get(snapshot, &name)?);
                }
            }
            Self::Range { cursor, last } => {
                page = USERS.next_page(snapshot, cursor, PAGE_ACCOUNTS)?;
                if let Some(last) = last {
                    page.retain(|account| account.id.as_str() <= last.as_str());
                }
            }
        }
        if page.is_empty() {
            return Ok(None);
        }
        if let Some(condition) = &filter.condition {
            let names = page.iter().map(|account| account.id.as_str());
            let names: ArrayRef = Arc::new(StringArray::from_iter_values(names));
            let batch = ColumnBatch {
                arrays: vec![names],
                rows: page.len(),
            };
            let passed = (condition.passes)(batch).map_err(Error::Filter)?;
            let mut passed = passed.iter();
            page.retain(|_| passed.next() == Some(Some(true)));
        }
        Ok(Some(page))
    }
}
