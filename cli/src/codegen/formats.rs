//! The client options that decide the JavaScript types of values. Generated types are only right for a client with the same ones.

use std::{fs, io};

use clap::ValueEnum;
use serde::Deserialize;

use super::{Error, TypeScript};

const MANIFEST: &str = "package.json";

/// The TypeScript type to use for timestamps.
#[derive(ValueEnum, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub enum Timestamps {
    #[default]
    Date,
    Number,
    String,
}

/// The TypeScript type to use for 64-bit integers.
#[derive(ValueEnum, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub enum BigInts {
    #[default]
    Bigint,
    String,
}

/// Whether JSON, dates, times and array elements keep their encoding in responses.
#[derive(ValueEnum, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub enum Values {
    #[default]
    Encoded,
    Decoded,
}

#[derive(Deserialize)]
struct Manifest {
    #[serde(default)]
    kalam: Settings,
}

#[derive(Deserialize, Default)]
struct Settings {
    timestamps: Option<Timestamps>,
    bigint: Option<BigInts>,
    values: Option<Values>,
}

/// Takes the options that have no flag from the `package.json` in the current directory, if there is one.
pub fn fill_from_manifest(options: &mut TypeScript) -> Result<(), Error> {
    let failed = |source| Error::Read {
        name: MANIFEST.to_owned(),
        source,
    };
    let text = match fs::read_to_string(MANIFEST) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        read => read.map_err(failed)?,
    };
    // npm accepts a byte order mark.
    let Manifest { kalam } = serde_json::from_str(text.trim_start_matches('\u{feff}'))
        .map_err(|error| failed(error.into()))?;
    options.timestamps = options.timestamps.or(kalam.timestamps);
    options.bigint = options.bigint.or(kalam.bigint);
    options.values = options.values.or(kalam.values);
    Ok(())
}

/// Returns the type of the client options that match the generated types. Only a default can be omitted.
pub fn options_type(options: &TypeScript) -> String {
    let timestamps = match options.timestamps.unwrap_or_default() {
        Timestamps::Date => r#"timestamps?: "date""#,
        Timestamps::Number => r#"timestamps: "number""#,
        Timestamps::String => r#"timestamps: "string""#,
    };
    let bigint = match options.bigint.unwrap_or_default() {
        BigInts::Bigint => r#"bigint?: "bigint""#,
        BigInts::String => r#"bigint: "string""#,
    };
    let values = match options.values.unwrap_or_default() {
        Values::Encoded => r#"values?: "encoded""#,
        Values::Decoded => r#"values: "decoded""#,
    };
    format!("{{ {timestamps}; {bigint}; {values} }}")
}
