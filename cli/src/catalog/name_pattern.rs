//! The name patterns of psql's `\d` commands, such as `chat.mess*`.

/// A pattern for tables. `*` matches any characters and `?` matches one.
#[derive(Debug, PartialEq, Eq)]
pub struct NamePattern {
    pub namespace: Option<String>,
    pub name: String,
}

impl NamePattern {
    /// Parses `[namespace.]name`. Letters outside double quotes are folded to lower case.
    pub fn parse(text: &str) -> Self {
        let (mut namespace, mut name, mut is_quoted) = (None, String::new(), false);
        for c in text.chars() {
            match c {
                '"' => is_quoted = !is_quoted,
                _ if is_quoted => name.push(c),
                '.' if namespace.is_none() => namespace = Some(std::mem::take(&mut name)),
                _ if c.is_whitespace() => {}
                _ => name.push(c.to_ascii_lowercase()),
            }
        }
        Self { namespace, name }
    }

    pub fn has_wildcard(&self) -> bool {
        has_wildcard(&self.name) || self.namespace.as_deref().is_some_and(has_wildcard)
    }
}

pub fn has_wildcard(pattern: &str) -> bool {
    pattern.contains(['*', '?'])
}

/// Returns whether one part of a pattern matches the whole of `name`.
pub fn matches(pattern: &str, name: &str) -> bool {
    let name = Vec::from_iter(name.chars());
    // Element `n` is true if the pattern so far matches the first `n` characters.
    let mut ends = Vec::from_iter((0..=name.len()).map(|end| end == 0));
    for symbol in pattern.chars() {
        let mut next = vec![symbol == '*' && ends[0]];
        for (index, character) in name.iter().enumerate() {
            next.push(match symbol {
                '*' => ends[index + 1] || next[index],
                _ => ends[index] && (symbol == '?' || symbol == *character),
            });
        }
        ends = next;
    }
    ends[name.len()]
}
