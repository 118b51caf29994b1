//! Converts a name to one that can be unzipped on every operating system. Windows has the strictest rules.

/// The limit of most file systems.
const NAME_BYTES_MAX: usize = 255;

/// Returns one component of a path in an export. `name` has no slashes or control characters.
pub(super) fn portable_name(name: &str) -> String {
    let mut name = name.replace(['<', '>', ':', '"', '|', '?', '*'], "_");
    let stem_bytes = name.find('.').unwrap_or(name.len());
    if is_device(name[..stem_bytes].trim_end()) {
        // An escaped table name has no hyphen, so the result is not the name of another table.
        name.insert(stem_bytes, '-');
        if name.len() > NAME_BYTES_MAX {
            name.pop();
        }
    }
    match name.strip_suffix(['.', ' ']) {
        Some(start) => format!("{start}_"),
        None => name,
    }
}

fn is_device(stem: &str) -> bool {
    let stem = stem.to_ascii_uppercase();
    let port = stem.strip_suffix(|last: char| matches!(last, '0'..='9' | '¹' | '²' | '³'));
    matches!(port, Some("COM" | "LPT"))
        || matches!(&*stem, "CON" | "PRN" | "AUX" | "NUL" | "CONIN$" | "CONOUT$")
}
