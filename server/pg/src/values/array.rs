//! The text format of one-dimensional arrays, such as `{1,NULL,"a b"}`.

pub(crate) fn format(elements: &[Option<String>]) -> String {
    let quote = |element: &Option<String>| match element {
        Some(text) => format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\"")),
        None => "NULL".to_owned(),
    };
    format!(
        "{{{}}}",
        Vec::from_iter(elements.iter().map(quote)).join(",")
    )
}

/// Returns `None` if the text is malformed, or has more elements than a statement can have parameters.
pub(crate) fn parse(text: &str) -> Option<Vec<Option<String>>> {
    let mut rest = text
        .trim_ascii()
        .strip_prefix('{')?
        .strip_suffix('}')?
        .trim_ascii();
    let mut elements = Vec::new();
    while !rest.is_empty() {
        if elements.len() == kalam_sql::PARAMETERS_MAX {
            return None;
        }
        if !elements.is_empty() {
            rest = rest.strip_prefix(',')?.trim_ascii_start();
        }
        let (element, after) = first_element(rest)?;
        elements.push(element);
        rest = after.trim_ascii_start();
    }
    Some(elements)
}

fn first_element(text: &str) -> Option<(Option<String>, &str)> {
    let Some(quoted) = text.strip_prefix('"') else {
        let (word, rest) =
            text.split_at(text.find([',', '{', '}', '"', '\\']).unwrap_or(text.len()));
        let word = Some(word.trim_ascii_end()).filter(|word| !word.is_empty())?;
        return Some((
            (!word.eq_ignore_ascii_case("NULL")).then(|| word.to_owned()),
            rest,
        ));
    };
    let (mut element, mut characters) = (String::new(), quoted.chars());
    loop {
        match characters.next()? {
            '"' => return Some((Some(element), characters.as_str())),
            '\\' => element.push(characters.next()?),
            other => element.push(other),
        }
    }
}
