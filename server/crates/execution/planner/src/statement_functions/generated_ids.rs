//! `SNOWFLAKE_ID()`, `UUID_V7()`, `GEN_RANDOM_UUID()`, `GEN_RANDOM_BYTES()` and `ULID()`, which return a new value for every row.

use std::hash::{Hash, Hasher};
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray as _, BinaryArray, Int64Array, StringArray};
use arrow::datatypes::{DataType as ArrowType, FieldRef, Int64Type};
use datafusion::common::{DataFusionError, Result};
use datafusion::logical_expr::{
    ColumnarValue, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
    Volatility,
};
use kalam_engine::IdGenerator;
use kalam_link_core::DataType;
use kalam_link_core::cell::UuidText;
use kalam_model::Timestamp;
use kalam_query_runtime::Error;
use kalam_sql::IdSource as _;
use kalam_store::arrow_types::{arrow_type, typed_field};

pub(super) fn all(ids: &IdGenerator, now: Timestamp) -> [ScalarUDF; 5] {
    let source = Arc::new(ids.clone());
    [
        IdKind::Snowflake,
        IdKind::UuidV7,
        IdKind::RandomUuid,
        IdKind::RandomBytes,
        IdKind::Ulid,
    ]
    .map(|kind| {
        let length = (kind == IdKind::RandomBytes).then_some(ArrowType::Int64);
        let signature = Signature::exact(Vec::from_iter(length), Volatility::Volatile);
        ScalarUDF::new_from_impl(NewId {
            kind,
            source: Arc::clone(&source),
            now,
            signature,
        })
    })
}

/// The format of a generated id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum IdKind {
    Snowflake,
    UuidV7,
    RandomUuid,
    RandomBytes,
    Ulid,
}

impl IdKind {
    const fn data_type(self) -> DataType {
        match self {
            Self::Snowflake => DataType::BigInt,
            Self::UuidV7 | Self::RandomUuid => DataType::Uuid,
            Self::RandomBytes => DataType::Bytes,
            Self::Ulid => DataType::Text,
        }
    }
}

/// A volatile function that generates one id per row.
struct NewId {
    kind: IdKind,
    source: Arc<IdGenerator>,
    now: Timestamp,
    signature: Signature,
}

impl std::fmt::Debug for NewId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NewId")
            .field("kind", &self.kind)
            .finish_non_exhaustive()
    }
}

impl PartialEq for NewId {
    fn eq(&self, other: &Self) -> bool {
        self.kind == other.kind && self.now == other.now
    }
}

impl Eq for NewId {}

impl Hash for NewId {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.kind, self.now).hash(state);
    }
}

impl ScalarUDFImpl for NewId {
    fn name(&self) -> &str {
        match self.kind {
            IdKind::Snowflake => "snowflake_id",
            IdKind::UuidV7 => "uuid_v7",
            IdKind::RandomUuid => "gen_random_uuid",
            IdKind::RandomBytes => "gen_random_bytes",
            IdKind::Ulid => "ulid",
        }
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[ArrowType]) -> Result<ArrowType> {
        Ok(arrow_type(self.kind.data_type()))
    }

    fn return_field_from_args(&self, _: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        let is_nullable = self.kind == IdKind::RandomBytes;
        Ok(typed_field(self.name(), self.kind.data_type(), is_nullable).into())
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let rows = 0..args.number_rows;
        let ids: ArrayRef = match self.kind {
            IdKind::Snowflake => Arc::new(
                rows.map(|_| Some(self.source.snowflake(self.now)))
                    .collect::<Int64Array>(),
            ),
            IdKind::UuidV7 => Arc::new(
                rows.map(|_| Some(UuidText(&self.source.uuid_v7(self.now)).to_string()))
                    .collect::<StringArray>(),
            ),
            IdKind::RandomUuid => Arc::new(
                rows.map(|_| Some(UuidText(&self.source.random_uuid()).to_string()))
                    .collect::<StringArray>(),
            ),
            IdKind::RandomBytes => {
                let lengths = args.args[0].to_array(args.number_rows)?;
                let draw = |length| kalam_sql::random_bytes(&*self.source, length);
                let bytes = (lengths.as_primitive::<Int64Type>().iter())
                    .map(|length| length.map(draw).transpose())
                    .collect::<Result<BinaryArray, _>>()
                    .map_err(|error| DataFusionError::External(Box::new(Error::Sql(error))))?;
                Arc::new(bytes)
            }
            IdKind::Ulid => Arc::new(
                rows.map(|_| Some(self.source.ulid(self.now)))
                    .collect::<StringArray>(),
            ),
        };
        Ok(ColumnarValue::Array(ids))
    }
}
