//! Converts DataFusion's errors to the errors of statements.

use arrow::error::ArrowError;
use datafusion::common::error::GenericError;
use datafusion::common::{DataFusionError, SchemaError};
use datafusion::execution::context::SessionState;
use kalam_link_core::diagnostics::ErrorKind;
use kalam_model::name_suggestions::nearest;
use kalam_planner_rules::{Error as DialectError, OUTER_PREFIX};
use kalam_query_runtime::Error;

use crate::datafusion_messages::{self, failed_evaluation, normalize_message};

/// Converts an error that occurred during planning.
pub(crate) fn planning_error(error: DataFusionError, state: &SessionState) -> Error {
    convert(error, state, Phase::Planning)
}

/// Converts an error that occurred during optimization, after names and types were resolved.
pub(crate) fn optimizer_error(error: DataFusionError, state: &SessionState) -> Error {
    convert(error, state, Phase::Optimizing)
}

/// Converts an error that occurred during execution.
pub(crate) fn execution_error(error: DataFusionError, state: &SessionState) -> Error {
    convert(error, state, Phase::Running)
}

pub(crate) fn dialect_error(error: DialectError) -> Error {
    match error {
        DialectError::Sql(error) => Error::Sql(error),
        DialectError::Unsupported { what, hint } => Error::Unsupported { what, hint },
        DialectError::Plan { message } => Error::plan(message),
        DialectError::UndefinedFunction { message } => Error::Plan {
            message: normalize_message(&message),
            kind: Some(ErrorKind::UndefinedFunction),
        },
        DialectError::SumOverflow => Error::Execution {
            message: error.to_string(),
            kind: Some(ErrorKind::NumericValueOutOfRange),
        },
        DialectError::Killed => Error::Killed,
    }
}

/// The stage of a query in which an error occurred.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Planning,
    Optimizing,
    Running,
}

fn convert(error: DataFusionError, state: &SessionState, phase: Phase) -> Error {
    match error {
        DataFusionError::Context(_, inner) | DataFusionError::Diagnostic(_, inner) => {
            convert(*inner, state, phase)
        }
        DataFusionError::Shared(shared) => match std::sync::Arc::try_unwrap(shared) {
            Ok(inner) => convert(inner, state, phase),
            Err(shared) => convert_shared(&shared, state, phase),
        },
        DataFusionError::Collection(errors) => match errors.into_iter().next() {
            Some(first) => convert(first, state, phase),
            None => Error::internal("an empty collection of errors"),
        },
        DataFusionError::External(inner) => match from_dialect(inner).downcast::<Error>() {
            Ok(own) => *own,
            Err(other) => match other.downcast::<DataFusionError>() {
                Ok(inner) => convert(*inner, state, phase),
                Err(other) => external(&*other),
            },
        },
        DataFusionError::ArrowError(inner, _) => match *inner {
            ArrowError::ExternalError(inner) => {
                convert(DataFusionError::External(inner), state, phase)
            }
            ArrowError::MemoryError(_) => out_of_memory(state),
            other => arrow_error(&other),
        },
        // All columns were resolved before optimization. A missing column therefore means that the optimizer lost it
        // while rewriting a subquery as a join.
        DataFusionError::SchemaError(..) if phase == Phase::Optimizing => unsupported_subquery(),
        DataFusionError::SchemaError(error, _) => schema_error(*error),
        DataFusionError::SQL(error, _) => Error::plan(error.to_string()),
        DataFusionError::Plan(message) if message.starts_with("Correlated scalar subquery") => {
            unsupported_subquery()
        }
        // An invalid pattern has the same error code whether it is a constant or the value of a column.
        DataFusionError::Plan(message) if message.starts_with("Regular expression did not") => {
            failed_evaluation(&message)
        }
        DataFusionError::Plan(message) | DataFusionError::Configuration(message) => {
            datafusion_messages::invalid_query(&message)
        }
        DataFusionError::Execution(message) => failed_evaluation(&message),
        DataFusionError::NotImplemented(message) => unsupported(&message),
        DataFusionError::ResourcesExhausted(_) => out_of_memory(state),
        // Do not log or return the message, because it may contain literals from the query.
        DataFusionError::Internal(_) => {
            tracing::warn!("DataFusion could not handle a query");
            match phase {
                Phase::Planning | Phase::Optimizing => {
                    Error::plan("the planner cannot handle this query".to_owned())
                }
                Phase::Running => Error::Execution {
                    message: "the query could not be evaluated".to_owned(),
                    kind: None,
                },
            }
        }
        other => Error::library(other),
    }
}

/// Converts an error that several partitions share, and that therefore cannot be moved.
fn convert_shared(error: &DataFusionError, state: &SessionState, phase: Phase) -> Error {
    match error.find_root() {
        DataFusionError::ResourcesExhausted(_) => out_of_memory(state),
        DataFusionError::ArrowError(inner, _) => arrow_error(inner),
        DataFusionError::Execution(message) => failed_evaluation(message),
        DataFusionError::Plan(message) => datafusion_messages::invalid_query(message),
        DataFusionError::NotImplemented(message) => unsupported(message),
        DataFusionError::Internal(_) => {
            convert(DataFusionError::Internal(String::new()), state, phase)
        }
        DataFusionError::External(inner) => {
            let converted = inner
                .downcast_ref::<DialectError>()
                .cloned()
                .map(dialect_error);
            match converted.as_ref().or_else(|| inner.downcast_ref::<Error>()) {
                Some(Error::Sql(own)) => Error::Sql(own.clone()),
                Some(own) => Error::Shared {
                    code: own.code(),
                    message: own.to_string(),
                    kind: own.fields().kind,
                },
                None => external(&**inner),
            }
        }
        other => Error::library(other),
    }
}

/// Converts a boxed error of the dialect to a statement's error, and returns any other error unchanged.
fn from_dialect(error: GenericError) -> GenericError {
    match error.downcast::<DialectError>() {
        Ok(dialect) => Box::new(dialect_error(*dialect)),
        Err(other) => other,
    }
}

fn unsupported(message: &str) -> Error {
    // DataFusion prints `<subquery>` for any subquery that it could not rewrite as a join.
    if message.contains("<subquery>") {
        return unsupported_subquery();
    }
    if message.contains("retract_batch") {
        return Error::unsupported(
            "this aggregate over a window frame that does not start at the first row",
        );
    }
    datafusion_messages::unsupported(message)
}

/// Converts an error that DataFusion passed on from another library. Errors in regular expressions are reported as user
/// errors.
fn external(error: &(dyn std::error::Error + Send + Sync)) -> Error {
    match datafusion_messages::reworded(&error.to_string()) {
        Some((message, kind)) => Error::Execution { message, kind },
        None => Error::library(error),
    }
}

fn unsupported_subquery() -> Error {
    Error::unsupported("a subquery in this position, or with this kind of correlated condition,")
}

fn out_of_memory(state: &SessionState) -> Error {
    use datafusion::execution::memory_pool::MemoryLimit;
    let bytes_max = match state.runtime_env().memory_pool.memory_limit() {
        MemoryLimit::Finite(bytes) => bytes as u64,
        _ => u64::MAX,
    };
    Error::QueryMemory { bytes_max }
}

fn arrow_error(error: &ArrowError) -> Error {
    match error {
        ArrowError::DivideByZero => kalam_sql::Error::DivisionByZero.into(),
        ArrowError::ArithmeticOverflow(_) => kalam_sql::Error::Overflow.into(),
        ArrowError::CastError(message)
        | ArrowError::ParseError(message)
        | ArrowError::ComputeError(message)
        | ArrowError::InvalidArgumentError(message) => failed_evaluation(message),
        other => failed_evaluation(&other.to_string()),
    }
}

fn schema_error(error: SchemaError) -> Error {
    match error {
        SchemaError::FieldNotFound {
            field,
            valid_fields,
        } => {
            let names = valid_fields.iter().map(|field| field.name.clone());
            let suggestion = nearest(&field.name, names);
            match field
                .relation
                .as_ref()
                .or_else(|| valid_fields.first().and_then(|f| f.relation.as_ref()))
            {
                Some(relation) => Error::ColumnNotFound {
                    column: field.name.clone(),
                    table: (relation.to_string()).replace(&format!("{OUTER_PREFIX}."), ""),
                    suggestion,
                },
                None => Error::Sql(kalam_sql::Error::UnknownColumn {
                    column: field.name.clone(),
                }),
            }
        }
        other => Error::Plan {
            message: normalize_message(&other.to_string()),
            kind: matches!(other, SchemaError::AmbiguousReference { .. })
                .then_some(ErrorKind::AmbiguousColumn),
        },
    }
}
