//! Columns that name a user, such as an owner column or the user column of a membership table.
//!
//! A TEXT column holds the name. A UUID column can only name a user whose name is a UUID in its canonical form, so that a value
//! and a user always determine each other.

use kalam_link_core::cell::{UuidText, parse_uuid};
use kalam_link_core::{DataType, UserId, Value};

#[must_use]
pub const fn can_name_user(data_type: DataType) -> bool {
    matches!(data_type, DataType::Text | DataType::Uuid)
}

/// Returns the value that names `user` in a column of this type, if there is one.
#[must_use]
pub fn value_of(user: &UserId, data_type: DataType) -> Option<Value> {
    match data_type {
        DataType::Uuid => {
            let uuid = parse_uuid(user.as_str());
            uuid.filter(|uuid| UuidText(uuid).to_string() == user.as_str())
                .map(Value::Uuid)
        }
        _ => Some(Value::Text(user.as_str().to_owned())),
    }
}

/// Returns the user that a value names, who need not have an account.
#[must_use]
pub fn user_of(value: &Value) -> Option<UserId> {
    match value {
        Value::Text(name) => UserId::new(name),
        Value::Uuid(uuid) => UserId::new(UuidText(uuid).to_string()),
        _ => None,
    }
}
