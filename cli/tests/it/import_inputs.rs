//! Imports files as people and other tools save them. Each must produce the right rows or an error that names the fix.

mod create_table;
mod delimited;
mod exports;
mod json;
mod parquet;
mod pipes;
mod state_file;
mod stream_tables;
mod value_formats;
mod workbook;

use crate::import_export_harness::{CommandOutput, Node};

const INVOICES: &str = include_str!("../samples/invoices.csv");
const MEMBERS: &str = include_str!("../samples/members.tsv");
const READINGS: &str = include_str!("../samples/readings.jsonl");
const RECIPES: &str = include_str!("../samples/recipes.json");

const INVOICE_COLUMNS: &str = "invoice_id INT PRIMARY KEY, client TEXT, issued_on DATE, paid_at TIMESTAMP, \
    items INT, amount DECIMAL(10,2), settled BOOLEAN";

/// A server with one table `t`, which is empty before each import.
struct Table {
    node: Node,
}

/// The output of an import, and the table's contents afterwards.
#[derive(Debug)]
struct Outcome {
    ran: CommandOutput,
    /// The rows as CSV without a header.
    rows: String,
}

impl Table {
    fn with(columns: &str) -> Self {
        let table = Self {
            node: Node::start(),
        };
        table.change_to(columns);
        table
    }

    fn change_to(&self, columns: &str) {
        self.sql(&format!(
            "DROP TABLE IF EXISTS t; CREATE SHARED TABLE t ({columns})"
        ));
    }

    fn sql(&self, sql: &str) {
        self.node.run(&["-c", sql]).ok();
    }

    /// Imports `content`. `arguments` holds the file name, or `-` for standard input, followed by the options.
    fn import(&self, arguments: &str, content: impl AsRef<[u8]>) -> Outcome {
        let arguments: Vec<&str> = arguments.split(' ').collect();
        self.sql(match arguments.contains(&"--create") {
            true => "DROP TABLE IF EXISTS t",
            false => "DELETE FROM t WHERE true",
        });
        let path = self.node.path(arguments[0]);
        std::fs::write(&path, content).unwrap();
        let mut import = self.node.kalam(&["import", "--into", "t"]);
        import
            .args(arguments)
            .stdin(std::fs::File::open(path).unwrap());
        let ran = CommandOutput::from(import.output().unwrap());
        Outcome {
            ran,
            rows: self.rows(),
        }
    }

    fn rows(&self) -> String {
        let export = [
            "export",
            "--no-header",
            "--query",
            "SELECT * FROM t ORDER BY 1",
        ];
        self.node.run(&export).stdout
    }
}

impl Outcome {
    #[track_caller]
    fn succeeds_with_rows(self, rows: &str) -> Self {
        assert_eq!(
            (self.ran.code, &*self.rows),
            (Some(0), rows),
            "{}",
            self.ran.stderr
        );
        self
    }

    #[track_caller]
    fn fails_with_rows(self, rows: &str) -> Self {
        assert_eq!(
            (self.ran.code, &*self.rows),
            (Some(1), rows),
            "{}",
            self.ran.stderr
        );
        self
    }

    #[track_caller]
    fn fails(self, part: &str) -> Self {
        self.fails_with_rows("").prints(part)
    }

    #[track_caller]
    fn prints(self, part: &str) -> Self {
        assert!(self.ran.stderr.contains(part), "{}", self.ran.stderr);
        self
    }
}

fn without_header(text: &str) -> &str {
    text.split_once('\n').unwrap().1
}
