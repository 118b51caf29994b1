//! The workload of the transfer scenarios, which KalamDB and PostgreSQL share.

use crate::Failure;

/// The balance of a new account. It is high enough that no account runs out.
pub const OPENING_BALANCE: i64 = 1_000_000;

/// The number of conflicts after which a transfer fails the run.
pub const ATTEMPTS_MAX: usize = 100;

const ACCOUNTS_MAX: u64 = 100_000;

/// The way in which a client sends a transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransferStyle {
    /// BEGIN, two UPDATEs and COMMIT in one round trip, at the system's default isolation level.
    OneRequest,
    /// A SERIALIZABLE transaction of five round trips, which also reads the payer's balance. It is retried after a
    /// conflict.
    Interactive,
}

/// The accounts, whose ids start at 0.
#[derive(Clone, Copy, Debug)]
pub struct Accounts {
    pub count: u64,
}

/// A payment between two different accounts.
#[derive(Clone, Copy, Debug)]
pub struct Transfer {
    pub from: i64,
    to: i64,
    amount: i64,
}

impl Accounts {
    /// Returns the accounts for a value of `--rows`.
    pub fn for_rows(rows: u64) -> Self {
        Self {
            count: rows.clamp(2, ACCOUNTS_MAX),
        }
    }

    /// Returns the n-th transfer, which is pseudorandom and the same for every system.
    pub fn transfer(self, n: u64) -> Transfer {
        let from = mix(2 * n) % self.count;
        let to = (from + 1 + mix(2 * n + 1) % (self.count - 1)) % self.count;
        Transfer {
            from: from.cast_signed(),
            to: to.cast_signed(),
            amount: (1 + n % 100).cast_signed(),
        }
    }

    /// Checks that the transfers have neither created nor destroyed money.
    pub fn check_total(self, total: i64) -> Result<(), Failure> {
        let expected = self.count.cast_signed() * OPENING_BALANCE;
        if total == expected {
            Ok(())
        } else {
            Err(format!("the balances add up to {total} instead of {expected}").into())
        }
    }
}

impl Transfer {
    /// Returns each account with the change of its balance. The lower id is first, so that PostgreSQL cannot deadlock.
    pub fn changes(self) -> [(i64, i64); 2] {
        let mut changes = [(self.from, -self.amount), (self.to, self.amount)];
        changes.sort_unstable();
        changes
    }
}

/// Returns the n-th output of SplitMix64 (Steele, Lea and Flood, 2014).
fn mix(n: u64) -> u64 {
    let x = (n + 1).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    let x = (x ^ (x >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    let x = (x ^ (x >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    x ^ (x >> 31)
}
