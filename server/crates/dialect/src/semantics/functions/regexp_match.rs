//! `regexp_match`. DataFusion's version omits a group that is not part of the match, which shifts the following groups.

use std::sync::Arc;

use arrow::array::{Array as _, ArrayRef, ListBuilder, StringBuilder};
use arrow::datatypes::DataType as ArrowType;
use arrow::error::ArrowError;
use datafusion::common::{Result, exec_err};
use regex::{Regex, RegexBuilder};

use super::scalar_function::{Kernel, as_strings};
use crate::limits::{VALUES_BYTES_MAX, cancellation};

/// The function that returns the groups of the first match, or the whole match if the pattern has no groups.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct RegexpMatch;

impl Kernel for RegexpMatch {
    fn name(&self) -> &'static str {
        "regexp_groups"
    }

    fn result_type(&self, _: &[ArrowType]) -> Result<ArrowType> {
        Ok(ArrowType::new_list(ArrowType::Utf8, true))
    }

    fn may_return_null(&self) -> bool {
        true
    }

    fn compute(&self, columns: &[ArrayRef], _: &ArrowType) -> Result<ArrayRef> {
        let columns = columns.iter().map(as_strings).collect::<Result<Vec<_>>>()?;
        let mut lists = ListBuilder::new(StringBuilder::new());
        let mut last: Option<((&str, &str), Regex)> = None;
        for row in 0..columns[0].len() {
            cancellation::check()?;
            if columns.iter().any(|column| column.is_null(row)) {
                lists.append_null();
                continue;
            }
            let source = (
                columns[1].value(row),
                columns.get(2).map_or("", |flags| flags.value(row)),
            );
            let known = match last.take() {
                Some(known) if known.0 == source => known,
                _ => (source, compile(source.0, source.1)?),
            };
            let regex = &last.insert(known).1;
            let found = regex.captures(columns[0].value(row));
            let groups = found.iter().flat_map(|groups| groups.iter());
            for group in groups.skip(usize::from(regex.captures_len() > 1)) {
                let texts = lists.values();
                texts.append_option(group.map(|group| group.as_str()));
                if texts.values_slice().len() + size_of_val(texts.offsets_slice())
                    > VALUES_BYTES_MAX
                {
                    return exec_err!(
                        "the result of regexp_match() exceeds {VALUES_BYTES_MAX} bytes"
                    );
                }
            }
            lists.append(found.is_some());
        }
        Ok(Arc::new(lists.finish()))
    }
}

fn compile(pattern: &str, flags: &str) -> Result<Regex> {
    let mut builder = match flags {
        "" => RegexBuilder::new(pattern),
        _ if flags.contains('g') => return exec_err!("regexp_match() does not support the flag g"),
        _ => RegexBuilder::new(&format!("(?{flags}){pattern}")),
    };
    let regex = builder.dot_matches_new_line(!flags.contains('m')).build();
    // This is the error of Arrow's other kernels, so clients receive the same message.
    Ok(regex.map_err(|error| {
        ArrowError::ComputeError(format!("Regular expression did not compile: {error:?}"))
    })?)
}
