//! Generates SQL from a `.grammar` file. The line `symbol: one | two` adds two alternatives to a symbol.
//!
//! | Placeholder | Replacement |
//! |---|---|
//! | `{symbol}` | A random alternative of the symbol |
//! | `{symbol;x;y}` | The same, with `x` in place of `@1` and `y` in place of `@2` |
//! | `{=x\|y}` | Either `x` or `y`. A choice can be empty. |
//!
//! Inner placeholders are replaced first, so `{symbol;{name}}` uses one name for every `@1`.

use std::collections::BTreeMap;

use super::data_file;
use crate::text_generator::SeededRng;

/// The alternatives of each symbol.
pub struct Grammar(BTreeMap<String, Vec<String>>);

impl Grammar {
    pub fn load(file: &str) -> Self {
        let mut rules = BTreeMap::<String, Vec<String>>::new();
        for line in data_file(file).lines() {
            if !line.is_empty() && !line.starts_with('#') {
                let (symbol, alternatives) = line.split_once(": ").expect(line);
                let known = rules.entry(symbol.to_owned()).or_default();
                known.extend(alternatives.split(" | ").map(str::to_owned));
            }
        }
        Self(rules)
    }

    pub fn alternatives(&self, symbol: &str) -> Vec<&str> {
        let alternatives = self.0.get(symbol).expect(symbol);
        alternatives.iter().map(String::as_str).collect()
    }

    /// Replaces the placeholders in `text`, from left to right.
    pub fn expand(&self, text: &str, rng: &mut SeededRng) -> String {
        let mut text = text.to_owned();
        while let Some(end) = text.find('}') {
            let start = text[..end].rfind('{').unwrap();
            let replacement = self.choose(&text[start + 1..end], rng);
            text.replace_range(start..=end, &replacement);
        }
        text
    }

    fn choose(&self, placeholder: &str, rng: &mut SeededRng) -> String {
        if let Some(choices) = placeholder.strip_prefix('=') {
            return rng.pick(&Vec::from_iter(choices.split('|'))).to_owned();
        }
        let mut parts = placeholder.split(';');
        let alternatives = self.alternatives(parts.next().unwrap());
        let mut chosen = rng.pick(&alternatives).to_owned();
        for (index, argument) in parts.enumerate() {
            chosen = chosen.replace(&format!("@{}", index + 1), argument);
        }
        chosen
    }
}
