//! Generates the values of `SNOWFLAKE_ID()`, `UUID_V7()`, `GEN_RANDOM_UUID()` and `ULID()`. The engine records them for replays.

use kalam_model::{SnowflakeGenerator, Timestamp};
use kalam_sql::IdSource;

/// A source of ids that differ at each call, so no replicated command may use it while it is applied (I2).
pub struct FreshIds<'a>(pub &'a SnowflakeGenerator);

impl FreshIds<'_> {
    #[must_use]
    pub fn ulid_bits(now: Timestamp) -> u128 {
        ulid::Ulid::from_parts(now.unix_ms(), u128::from_be_bytes(random())).0
    }
}

impl IdSource for FreshIds<'_> {
    fn snowflake(&self, now: Timestamp) -> i64 {
        self.0.next(now)
    }

    fn uuid_v7(&self, now: Timestamp) -> [u8; 16] {
        let mut random = random();
        // The first 48 bits are the time. The snowflake generator supplies a counter that increases within a
        // millisecond.
        let counter = self.0.next(now) & 0xfff;
        random[0..2].copy_from_slice(&u16::try_from(counter).unwrap_or_default().to_be_bytes());
        let tail: [u8; 10] = random[..10].try_into().expect("10 of 16 bytes");
        let builder = uuid::Builder::from_unix_timestamp_millis(now.unix_ms(), &tail);
        builder.into_uuid().into_bytes()
    }

    fn random_uuid(&self) -> [u8; 16] {
        let builder = uuid::Builder::from_random_bytes(random());
        builder.into_uuid().into_bytes()
    }

    fn ulid(&self, now: Timestamp) -> String {
        ulid::Ulid(Self::ulid_bits(now)).to_string()
    }
}

fn random() -> [u8; 16] {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).expect("the system's random source worked at startup");
    bytes
}
