//! Follows a statement into its DO block and into the routines that it calls.

use kalam_link::core::statements::split;

use super::effects::{self, Effect, TableName, Write};
use crate::script_parser::{do_block, starts_with};

/// The first words of the statements that run the routines which they name.
const CALLERS: [&str; 8] = [
    "CALL", "SELECT", "VALUES", "WITH", "INSERT", "UPDATE", "DELETE", "EXECUTE",
];

/// The name and the body of each routine.
pub struct Routines(Vec<(TableName, String)>);

/// The state of following one statement.
#[derive(Default)]
struct Expansion {
    effects: Vec<Effect>,
    /// The queries of the bodies so far. Their results can reach any later write through variables.
    queries: Vec<Write>,
    called: Vec<TableName>,
}

impl Routines {
    /// Takes the namespace, the name and the body of each routine on the server.
    pub fn new(stored: Vec<(String, String, String)>) -> Self {
        let routine = |(namespace, name, body)| (TableName { namespace, name }, body);
        Self(stored.into_iter().map(routine).collect())
    }

    /// Returns the effects of a statement and of everything that it runs. A new routine is recorded for later statements.
    pub fn effects_of(&mut self, sql: &str, namespace: Option<&str>) -> Vec<Effect> {
        let mut expansion = Expansion::default();
        self.follow(sql, namespace, &mut expansion);
        expansion.effects
    }

    fn follow(&mut self, sql: &str, namespace: Option<&str>, expansion: &mut Expansion) {
        if starts_with(sql, &["DO"]) {
            for body in do_block::strings(sql) {
                self.follow_body(&body, namespace, expansion);
            }
        } else if let Some(name) = effects::created_routine(sql, namespace) {
            self.0.retain(|(other, _)| *other != name);
            self.0.push((name, do_block::strings(sql).join(";")));
        } else if starts_with(sql, &CALLERS) {
            self.follow_calls(sql, namespace, expansion);
        }
        let mut effect = effects::of(sql, namespace);
        if let Some(Effect::Write(write)) = &mut effect {
            for query in &expansion.queries {
                write.sources.extend(query.sources.iter().cloned());
                write.names.extend(query.names.iter().cloned());
            }
        }
        expansion.effects.extend(effect);
    }

    fn follow_body(&mut self, body: &str, namespace: Option<&str>, expansion: &mut Expansion) {
        for part in split(body) {
            let (query, statement) = do_block::split_off_statement(part.text);
            self.follow_calls(query, namespace, expansion);
            let reads = effects::of_query(query, namespace);
            (expansion.queries).extend(reads.filter(|reads| !reads.sources.is_empty()));
            self.follow(statement, namespace, expansion);
        }
    }

    fn follow_calls(&mut self, sql: &str, namespace: Option<&str>, expansion: &mut Expansion) {
        for name in effects::called_names(sql, namespace) {
            if !expansion.called.contains(&name)
                && let Some((_, body)) = self.0.iter().find(|(own, _)| *own == name).cloned()
            {
                expansion.called.push(name.clone());
                self.follow_body(&body, Some(&name.namespace), expansion);
            }
        }
    }
}
