//! Converts the arrays of an export to JSON, the form in which an import and a parameter write them.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray as _, RecordBatch, StringArray};
use arrow::datatypes::{DataType as ArrowType, Field, Schema};
use kalam_link::core::append_cell;

use super::error::Error;
use super::value_encoding::{arrow_type, column, value_at};

/// The metadata that marks a list as an array with a declared element type.
const DECLARED_METADATA: &str = "kalam:declared";

pub fn arrays_as_json(batch: &RecordBatch) -> Result<RecordBatch, Error> {
    let (mut fields, mut arrays) = (Vec::new(), Vec::new());
    for (field, array) in batch.schema().fields().iter().zip(batch.columns()) {
        let array = as_json(field, array).unwrap_or_else(|| Arc::clone(array));
        fields.push(Field::clone(field).with_data_type(array.data_type().clone()));
        arrays.push(array);
    }
    let schema = Schema::new_with_metadata(fields, batch.schema().metadata().clone());
    RecordBatch::try_new(Arc::new(schema), arrays).map_err(Error::Decode)
}

fn as_json(field: &Field, array: &ArrayRef) -> Option<ArrayRef> {
    field.metadata().get(DECLARED_METADATA)?;
    let ArrowType::List(item) = field.data_type() else {
        return None;
    };
    let element = column(item).filter(|own| arrow_type(own.data_type) == *item.data_type())?;
    let lists = array.as_list::<i32>().iter().map(|items| {
        let (items, mut json) = (items?, vec![b'[']);
        for index in 0..items.len() {
            json.extend((index > 0).then_some(b','));
            append_cell(&value_at(&items, element.data_type, index), &mut json);
        }
        json.push(b']');
        String::from_utf8(json).ok()
    });
    Some(Arc::new(lists.collect::<StringArray>()))
}
