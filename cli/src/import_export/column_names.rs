//! Normalizes header names for matching, and converts them to valid column names.

use unicode_normalization::UnicodeNormalization as _;
use unicode_normalization::char::is_combining_mark;

// The server's limit.
const NAME_BYTES_MAX: usize = 63;

/// Normalizes a name so that `Order Id`, `orderId` and `order_id` compare equal.
pub fn normalized_name(name: &str) -> String {
    without_accents(name).replace(|letter: char| !letter.is_alphanumeric(), "")
}

/// Derives a valid, unused column name from a header and the column's number.
pub fn column_name(header: &str, number: usize, is_taken: impl Fn(&str) -> bool) -> String {
    let plain = without_accents(header);
    let words = plain.split(|letter: char| !letter.is_ascii_alphanumeric());
    let name = words
        .filter(|word| !word.is_empty())
        .collect::<Vec<_>>()
        .join("_");
    let name = match name.bytes().next() {
        None => format!("column_{number}"),
        Some(b'0'..=b'9') => format!("column_{name}"),
        Some(_) => name,
    };
    let ends = std::iter::once(String::new()).chain((2_u32..).map(|count| format!("_{count}")));
    ends.map(|end| {
        format!(
            "{}{end}",
            &name[..name.len().min(NAME_BYTES_MAX - end.len())]
        )
    })
    .find(|name| !is_taken(name))
    .expect("some numeric suffix is unused")
}

/// Removes accents and converts to lower case.
fn without_accents(name: &str) -> String {
    let letters = name
        .trim()
        .nfd()
        .filter(|letter| !is_combining_mark(*letter));
    letters
        .flat_map(char::to_lowercase)
        .collect::<String>()
        .replace('ß', "ss")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_header_becomes_a_valid_column_name() {
        let long = "a".repeat(NAME_BYTES_MAX);
        let name = |header: &str| column_name(header, 7, |name| name == "id" || name == long);
        assert_eq!(name(" Größe (cm) "), "grosse_cm");
        assert_eq!(name("x\" INT); DROP TABLE t; --"), "x_int_drop_table_t");
        assert_eq!(name("2024"), "column_2024");
        assert_eq!(name("名前"), "column_7");
        assert_eq!(name("_id"), "id_2");
        assert_eq!(name(&long.repeat(2)), format!("{}_2", &long[2..]));
    }
}
