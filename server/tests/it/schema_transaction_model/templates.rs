//! Reads the statements of the model test, and fills in their random choices.

use serde::Deserialize;

use crate::text_generator::SeededRng;

/// The lists of `schema_transactions.toml`, which describes them.
#[derive(Deserialize)]
pub struct Templates {
    pub setup: Vec<String>,
    pub user_setup: Vec<String>,
    pub statements: Vec<String>,
    pub concurrent_writes: Vec<String>,
    pub concurrent_reads: Vec<String>,
    pub state: Vec<String>,
    pub rejections: Vec<String>,
}

impl Templates {
    pub fn load() -> Self {
        let path = crate::package_dir().join("tests/postgres-comparison/schema_transactions.toml");
        toml::from_str(&std::fs::read_to_string(path).unwrap()).unwrap()
    }
}

/// One statement, in the dialect of each server.
pub struct Sql {
    pub kalam: String,
    pub postgres: String,
}

impl Sql {
    pub fn draw(template: &str, id: u64, random: &mut SeededRng) -> Self {
        let text = choose(template, ['[', ']'], |count| {
            random.below(count as u64) as usize
        });
        let text = text.replace("@id", &id.to_string());
        Self {
            kalam: choose(&text, ['{', '}'], |_| 0),
            postgres: choose(&text, ['{', '}'], |_| 1),
        }
    }

    pub fn is_ddl(&self) -> bool {
        let mut keywords = ["CREATE", "ALTER", "DROP"].into_iter();
        keywords.any(|keyword| self.kalam.starts_with(keyword))
    }
}

/// Replaces each list between the brackets with one of its items. `index` gets the number of items.
fn choose(text: &str, [open, close]: [char; 2], mut index: impl FnMut(usize) -> usize) -> String {
    let (mut chosen, mut rest) = (String::new(), text);
    while let Some((before, after)) = rest.split_once(open) {
        let (list, after) = after.split_once(close).unwrap();
        let items = Vec::from_iter(list.split('|'));
        chosen.extend([before, items[index(items.len())]]);
        rest = after;
    }
    chosen + rest
}
