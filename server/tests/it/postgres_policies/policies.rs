//! Generates the statements that create, alter and drop the policies of a table, and that protect its columns.

use super::conditions::{Inputs, condition};
use super::databases::Statement;
use super::tables::{Table, names};
use crate::text_generator::SeededRng;

const COMMANDS: [&str; 5] = ["SELECT", "INSERT", "UPDATE", "DELETE", "ALL"];

#[derive(Clone, Copy)]
struct Policy {
    number: u32,
    command: &'static str,
}

/// The policies that a table has.
pub struct Policies {
    pub table: &'static Table,
    /// The inputs that the conditions for reading may use.
    read_inputs: Inputs,
    existing: Vec<Policy>,
    created: u32,
}

impl Policies {
    pub fn new(rng: &mut SeededRng, table: &'static Table) -> Self {
        Self {
            table,
            read_inputs: rng.pick(&[Inputs::Key, Inputs::Row, Inputs::Row, Inputs::Row]),
            existing: Vec::new(),
            created: 0,
        }
    }

    /// Creates a permissive policy for each command, so that users have some access from the start.
    pub fn create_first(&mut self, rng: &mut SeededRng) -> Vec<Statement> {
        let commands = rng.pick(&[&COMMANDS[..], &COMMANDS[..4], &COMMANDS[4..]]);
        Vec::from_iter(
            commands
                .iter()
                .map(|&command| self.create(rng, command, false)),
        )
    }

    pub fn change(&mut self, rng: &mut SeededRng) -> Statement {
        let choice = rng.below(16);
        if choice == 0 {
            return self.protect_columns(rng);
        }
        if choice < 8 || self.existing.is_empty() {
            let (command, is_restrictive) = (rng.pick(&COMMANDS), rng.one_in(2));
            return self.create(rng, command, is_restrictive);
        }
        let policy = rng.pick(&self.existing);
        let name = format!("p{} ON {}", policy.number, self.table.name);
        if choice < 10 {
            self.existing.retain(|other| other.number != policy.number);
            return Statement::new(format!("DROP POLICY {name}"));
        }
        let may_omit_using = true;
        let clauses = self.clauses(rng, policy.command, may_omit_using);
        Statement::new(format!("ALTER POLICY {name}{clauses}"))
    }

    fn create(
        &mut self,
        rng: &mut SeededRng,
        command: &'static str,
        is_restrictive: bool,
    ) -> Statement {
        self.created += 1;
        let number = self.created;
        self.existing.push(Policy { number, command });
        let kind = if is_restrictive {
            " AS RESTRICTIVE"
        } else {
            rng.pick(&["", " AS PERMISSIVE"])
        };
        let clauses = self.clauses(rng, command, is_restrictive);
        let table = self.table.name;
        Statement::new(format!(
            "CREATE POLICY p{number} ON {table}{kind} FOR {command}{clauses}"
        ))
    }

    /// Returns the USING clause, the WITH CHECK clause, or both.
    fn clauses(&self, rng: &mut SeededRng, command: &str, may_omit_using: bool) -> String {
        let (has_using, has_check) = match command {
            "SELECT" | "DELETE" => (true, false),
            "INSERT" => (false, true),
            _ if may_omit_using && rng.one_in(3) => (false, true),
            _ => (true, rng.one_in(2)),
        };
        let mut sql = String::new();
        if has_using {
            let inputs = match command {
                "SELECT" | "ALL" => self.read_inputs,
                _ => Inputs::RowAndTime,
            };
            sql += &format!(" USING ({})", condition(rng, self.table, inputs));
        }
        if has_check {
            let check = condition(rng, self.table, Inputs::RowAndTime);
            sql += &format!(" WITH CHECK ({check})");
        }
        sql
    }

    /// Lets users update all columns but one.
    fn protect_columns(&self, rng: &mut SeededRng) -> Statement {
        let protected = rng.pick(self.table.updatable);
        let mut columns = self.table.updatable.to_vec();
        columns.retain(|column| column.name != protected.name);
        let (table, columns) = (self.table.name, names(&columns));
        let sql = |role: &str| {
            format!(
                "REVOKE UPDATE ON {table} FROM {role}; GRANT UPDATE ({columns}) ON {table} TO {role}"
            )
        };
        Statement::translated(sql("user"), &sql("PUBLIC"))
    }
}
