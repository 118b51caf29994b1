//! Converts the parameters of a Bind message to the JSON parameters that the executor takes.
//!
//! JSON has no dates, decimals or bytes. If a statement does not determine such a type itself, the placeholder gets a cast.

use std::num::IntErrorKind;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use kalam_link_core::statements::{parameter_number, pieces};
use kalam_model::{DataType, Decimal};
use kalam_sql::{ParameterType, Zone};
use postgres_types::{Kind, Oid, Type};
use serde_json::Value as Json;

use crate::protocol::error::{Error, sqlstate};
use crate::protocol::types::{self, USER_OID_MIN, is_string};
use crate::protocol::values::{Formats, array, binary, bytea, parse_bool, time_input, utf8};

/// A parameter of a prepared statement.
#[derive(Clone, Debug)]
pub(crate) struct Parameter {
    /// The type that the client sends.
    pub pg_type: Type,
    /// The type as which the value is read. A string is read as the type that the statement expects.
    read_as: Type,
    expected: Option<Type>,
    /// Whether a string that holds a number is read as that number.
    may_be_number: bool,
}

/// Returns the types of a Parse message. `None` leaves the type to the server.
pub(crate) fn declared_types(oids: &[Oid]) -> Result<Vec<Option<Type>>, Error> {
    oids.iter()
        .map(|oid| match types::from_oid(*oid) {
            // The only types that users create are enums and their arrays. Both are read as strings.
            None if *oid >= USER_OID_MIN => Ok(Some(Type::new(
                "enum".to_owned(),
                *oid,
                Kind::Enum(Vec::new()),
                String::new(),
            ))),
            None if *oid != 0 => Err(Error::new(
                sqlstate::UNDEFINED_OBJECT,
                format!("type with OID {oid} does not exist"),
            )),
            known => Ok(known.filter(|known| *known != Type::UNKNOWN)),
        })
        .collect()
}

impl Parameter {
    pub(crate) fn new(declared: Option<Type>, expected: Option<ParameterType>) -> Self {
        let expected = expected.map(|expected| match expected {
            ParameterType::Scalar(data_type) => types::pg_type(data_type),
            ParameterType::Array(element) => types::array_type(types::pg_type(element)),
            ParameterType::Interval => Type::INTERVAL,
            ParameterType::Jsonb => Type::JSONB,
            ParameterType::JsonbArray => Type::JSONB_ARRAY,
        });
        let pg_type = declared.or_else(|| expected.clone()).unwrap_or(Type::TEXT);
        let expected = expected.map(|one| if one == Type::JSONB { Type::JSON } else { one });
        let read_as = match &expected {
            Some(expected) if is_string(&pg_type) || *expected == Type::TEXT => expected.clone(),
            _ if pg_type == Type::JSONB => Type::JSON,
            _ => pg_type.clone(),
        };
        Self {
            pg_type,
            read_as,
            expected,
            may_be_number: false,
        }
    }

    /// Returns the type that the statement determines, if it does.
    pub(crate) const fn expected(&self) -> Option<&Type> {
        self.expected.as_ref()
    }

    /// Returns whether [`decode`] produces the executor's base64, which saves converting the bytes to hex and back.
    fn is_base64(&self) -> bool {
        self.pg_type == Type::BYTEA && self.expected == Some(Type::BYTEA)
    }

    /// Converts a value that [`decode`] has returned.
    pub(crate) fn to_json(&self, text: Option<&str>, zone: Zone) -> Result<Json, Error> {
        if self.is_base64() {
            return Ok(text.into());
        }
        if self.may_be_number
            && let Some(Ok(number)) = text.map(str::parse::<serde_json::Number>)
        {
            return Ok(Json::Number(number));
        }
        match to_json(
            text,
            if self.pg_type == Type::BOOL {
                &Type::BOOL
            } else {
                &self.read_as
            },
            zone,
        )? {
            Json::Bool(flag) if self.read_as == Type::TEXT => Ok(flag.to_string().into()),
            json => Ok(json),
        }
    }

    /// Returns an arbitrary value, with which the statement can be described.
    pub(crate) fn sample(&self) -> Json {
        let of = |pg_type: &Type| plain_type(pg_type).unwrap_or(DataType::Text);
        match self.read_as.kind() {
            Kind::Array(element) => ParameterType::Array(of(element)).sample(),
            _ if self.read_as == Type::INTERVAL => ParameterType::Interval.sample(),
            _ if self.read_as == *types::VECTOR => Json::Null,
            _ => ParameterType::Scalar(of(&self.read_as)).sample(),
        }
    }

    /// Returns whether the parameter's cast can differ between executions.
    pub(crate) fn has_variable_cast(&self) -> bool {
        matches!(self.read_as, Type::NUMERIC | Type::FLOAT4 | Type::FLOAT8)
    }

    fn needs_cast(&self, value: &Json) -> bool {
        match self.read_as {
            // A cast in the statement would return the bytes of the base64 string.
            Type::BYTEA => true,
            Type::NUMERIC
            | Type::TIMESTAMP
            | Type::TIMESTAMPTZ
            | Type::DATE
            | Type::TIME
            | Type::INTERVAL
            | Type::UUID
            | Type::JSON => self.expected.as_ref() != Some(&self.read_as),
            // NaN and the infinities are strings. A cast to an integer must round, as it does for a float literal.
            Type::FLOAT4 | Type::FLOAT8 => {
                value.is_string()
                    || matches!(self.expected, Some(Type::INT2 | Type::INT4 | Type::INT8))
            }
            _ => false,
        }
    }

    fn cast(&self, placeholder: &str, value: &Json) -> String {
        match self.read_as {
            Type::BYTEA => format!("decode({placeholder}::TEXT, 'base64')"),
            Type::NUMERIC => {
                let scale = value
                    .as_str()
                    .and_then(|text| text.parse().ok())
                    .map_or(0, Decimal::scale);
                format!(
                    "CAST({placeholder}::TEXT AS DECIMAL({}, {scale}))",
                    Decimal::PRECISION_MAX
                )
            }
            Type::FLOAT4 | Type::FLOAT8 => format!("CAST({placeholder} AS DOUBLE)"),
            _ => format!("CAST({placeholder}::TEXT AS {})", self.read_as.name()),
        }
    }
}

/// Lets the string parameter of `to_timestamp($1)` hold seconds, as in PostgreSQL. It can still hold a date and time.
pub(crate) fn accept_epoch_seconds(sql: &str, parameters: &mut [Parameter]) {
    for call in kalam_sql::code_pieces(sql).1.windows(4) {
        if call[0].eq_ignore_ascii_case("to_timestamp")
            && (call[1], call[3]) == ("(", ")")
            && let Some(index) = parameter_number(call[2]).and_then(|number| number.checked_sub(1))
            && let Some(parameter) = parameters.get_mut(index)
        {
            parameter.may_be_number = is_string(&parameter.pg_type);
        }
    }
}

fn plain_type(pg_type: &Type) -> Option<DataType> {
    DataType::PLAIN
        .into_iter()
        .find(|plain| types::pg_type(*plain) == *pg_type)
}

/// Returns the values of a Bind message in the text format, or [in base64](Parameter::is_base64).
pub(crate) fn decode(
    parameters: &[Parameter],
    values: &[Option<Bytes>],
    formats: &Formats,
) -> Result<Vec<Option<String>>, Error> {
    if values.len() != parameters.len() {
        return Err(Error::protocol(format!(
            "{} parameters were given, but the statement has {}",
            values.len(),
            parameters.len()
        )));
    }
    formats.check(values.len())?;
    let text = |index: usize, bytes: &[u8]| {
        match (parameters[index].is_base64(), formats.is_binary(index)) {
            (true, true) => return Ok(BASE64.encode(bytes)),
            (true, false) => {
                let text = utf8(bytes)?;
                let parsed = bytea::parse(text).ok_or_else(|| invalid(text, &Type::BYTEA))?;
                return Ok(BASE64.encode(parsed));
            }
            (false, false) => return utf8(bytes).map(str::to_owned),
            (false, true) => {}
        }
        let pg_type = &parameters[index].pg_type;
        binary::to_text(bytes, pg_type).ok_or_else(|| {
            let message = format!(
                "parameter ${}: invalid or unsupported binary value of type {pg_type}",
                index + 1
            );
            Error::new(sqlstate::INVALID_BINARY_REPRESENTATION, message)
        })
    };
    values
        .iter()
        .enumerate()
        .map(|(index, value)| value.as_deref().map(|bytes| text(index, bytes)).transpose())
        .collect()
}

/// Returns a query or write with the casts that its parameters need, or `None` if they need none.
pub(crate) fn with_casts(sql: &str, parameters: &[Parameter], values: &[Json]) -> Option<String> {
    if !parameters
        .iter()
        .zip(values)
        .any(|(parameter, value)| parameter.needs_cast(value))
    {
        return None;
    }
    let cast = |piece: &str| {
        let index = parameter_number(piece)?.checked_sub(1)?;
        let (parameter, value) = parameters.get(index).zip(values.get(index))?;
        parameter
            .needs_cast(value)
            .then(|| parameter.cast(piece, value))
    };
    Some(pieces(sql).fold(String::new(), |text, (_, piece)| {
        text + cast(piece).as_deref().unwrap_or(piece)
    }))
}

/// Converts a value in the text format. The executor checks the strings, such as those of dates.
pub(crate) fn to_json(text: Option<&str>, pg_type: &Type, zone: Zone) -> Result<Json, Error> {
    let Some(text) = text else {
        return Ok(Json::Null);
    };
    if let Kind::Array(element_type) = pg_type.kind() {
        return array::parse(text)?
            .iter()
            .map(|element| to_json(element.as_deref(), element_type, zone))
            .collect();
    }
    let json = match *pg_type {
        Type::BOOL => parse_bool(text).map(Json::from),
        Type::INT2 | Type::INT4 | Type::INT8 | Type::OID => match text.trim().parse::<i64>() {
            Err(error)
                if matches!(
                    error.kind(),
                    IntErrorKind::PosOverflow | IntErrorKind::NegOverflow
                ) =>
            {
                let message = format!("value \"{text:.60}\" is out of range for type {pg_type}");
                return Err(Error::new(sqlstate::NUMERIC_VALUE_OUT_OF_RANGE, message));
            }
            parsed => parsed.ok().map(Json::from),
        },
        Type::FLOAT4 | Type::FLOAT8 => float(text.trim()),
        Type::NUMERIC => text
            .trim()
            .parse::<Decimal>()
            .ok()
            .map(|number| number.to_string().into()),
        Type::BYTEA => bytea::parse(text).map(|bytes| BASE64.encode(bytes).into()),
        Type::DATE | Type::TIME | Type::TIMESTAMP | Type::TIMESTAMPTZ => {
            Some(time_input::normalize(text, pg_type, zone).map_or_else(|| text.into(), Json::from))
        }
        _ => Some(text.into()),
    };
    json.ok_or_else(|| invalid(text, pg_type))
}

fn invalid(text: &str, pg_type: &Type) -> Error {
    Error::new(
        sqlstate::INVALID_TEXT_REPRESENTATION,
        format!("invalid input syntax for type {pg_type}: \"{text:.60}\""),
    )
}

fn float(text: &str) -> Option<Json> {
    let number: f64 = text.parse().ok()?;
    if number.is_finite() {
        return Some(number.into());
    }
    let has_overflowed = text.contains(|character: char| character.is_ascii_digit());
    (!has_overflowed).then(|| number.to_string().replace("inf", "Infinity").into())
}
