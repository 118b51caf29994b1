//! The rate limit on the numbers that a user draws from the serial counters of a table.

use std::num::NonZeroU32;

use governor::{DefaultKeyedRateLimiter, Quota, RateLimiter};
use kalam_model::{Caller, DataType, Role, TableNumber, UserId};
use kalam_query_runtime::Error;

/// At this rate, one user needs three months to exhaust an INT.
const NUMBERS_PER_HOUR: NonZeroU32 = NonZeroU32::new(1_000_000).expect("it is not zero");

/// The numbers that each user may still draw per table. All users share a counter, and neither a failed insert nor a
/// delete returns a number, so a storage quota does not protect the counter.
pub struct SerialBudget(DefaultKeyedRateLimiter<(UserId, TableNumber)>);

impl Default for SerialBudget {
    fn default() -> Self {
        Self(RateLimiter::keyed(Quota::per_hour(NUMBERS_PER_HOUR)))
    }
}

impl SerialBudget {
    /// Counts `count` numbers of a column, or fails without counting any. Nobody can exhaust a BIGINT, so it is free.
    pub fn charge(
        &self,
        caller: &Caller,
        table: TableNumber,
        data_type: DataType,
        count: usize,
    ) -> Result<(), Error> {
        let is_limited = caller.role == Role::User && data_type != DataType::BigInt;
        let count = NonZeroU32::new(u32::try_from(count).unwrap_or(u32::MAX));
        let Some(count) = count.filter(|_| is_limited) else {
            return Ok(());
        };
        // Forgetting idle users visits all of them, so it is done rarely.
        if self.0.len().is_multiple_of(1_024) {
            self.0.retain_recent();
        }
        let outcome = self.0.check_key_n(&(caller.user.clone(), table), count);
        if matches!(outcome, Ok(Ok(()))) {
            return Ok(());
        }
        Err(Error::TooManySerials {
            numbers_max: NUMBERS_PER_HOUR.get(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_cannot_use_up_the_numbers_of_others() {
        let budget = SerialBudget::default();
        let draws = |name: &str, role, data_type, count| {
            let caller = Caller::new(UserId::new(name).unwrap(), role);
            let outcome = budget.charge(&caller, TableNumber(1), data_type, count);
            outcome.is_ok()
        };
        assert!(draws("eve", Role::User, DataType::Int, 600_000));
        assert!(!draws("eve", Role::User, DataType::Int, 900_000));
        assert!(draws("eve", Role::User, DataType::Int, 1));
        assert!(draws("eve", Role::User, DataType::BigInt, 900_000));
        assert!(draws("ada", Role::User, DataType::Int, 900_000));
        assert!(draws("root", Role::System, DataType::Int, 2_000_000));
    }
}
