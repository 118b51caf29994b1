//! The file formats of imports and exports.

use std::path::Path;

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

/// The file format of an import or export.
#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Format {
    /// RFC 4180; an unquoted empty field is NULL
    Csv,
    /// Like CSV, with tabs
    Tsv,
    /// One JSON object per line
    Ndjson,
    /// An array of JSON objects
    Json,
    Parquet,
    /// An Excel workbook (import only)
    Xlsx,
}

impl Format {
    pub fn is_delimited(self) -> bool {
        matches!(self, Self::Csv | Self::Tsv)
    }

    pub fn is_json(self) -> bool {
        matches!(self, Self::Ndjson | Self::Json)
    }

    pub fn from_extension(path: &Path) -> Option<Self> {
        let extension = path.extension()?.to_str()?.to_ascii_lowercase();
        Some(match extension.as_str() {
            "csv" => Self::Csv,
            "ndjson" | "jsonl" => Self::Ndjson,
            "tsv" => Self::Tsv,
            "json" => Self::Json,
            "parquet" => Self::Parquet,
            "xlsx" | "xlsm" => Self::Xlsx,
            _ => return None,
        })
    }
}

impl std::fmt::Display for Format {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Csv => "CSV",
            Self::Tsv => "TSV",
            Self::Ndjson => "NDJSON",
            Self::Json => "JSON",
            Self::Parquet => "Parquet",
            Self::Xlsx => "a workbook",
        })
    }
}
