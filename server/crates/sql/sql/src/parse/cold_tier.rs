//! Parses the statements that manage the cold tier: storages, flushes, manifests and jobs.

use std::collections::BTreeMap;
use std::fmt;

use kalam_model::check_identifier;
use sqlparser::tokenizer::Token;

use crate::error::Error;
use crate::parse::show_and_describe::namespace_name;
use crate::statement::{IfExists, TableRef};
use crate::token_reader::TokenReader;

/// The maximum size of a clause's value. For comparison, a service account key has about 2,400 bytes.
const CLAUSE_BYTES_MAX: usize = 16 << 10;

/// A statement that manages the cold tier.
#[derive(Clone, Debug, PartialEq)]
pub enum StorageStatement {
    Create {
        id: String,
        if_exists: IfExists,
        clauses: Clauses,
    },
    Alter {
        id: String,
        clauses: Clauses,
    },
    TakeLease {
        id: String,
    },
    Drop {
        id: String,
        if_exists: IfExists,
    },
    ShowStorages,
    Check {
        id: String,
    },
    CheckExtended {
        id: String,
    },
    Discard {
        id: String,
        file: String,
    },
    Flush(Tables),
    Compact(Tables),
    ShowManifest(Tables),
    KillJob {
        id: String,
    },
}

/// The tables that a statement applies to: one table, a namespace, or all of them.
#[derive(Clone, Debug, PartialEq)]
pub enum Tables {
    One(TableRef),
    In(String),
    All,
}

/// A clause of CREATE STORAGE or ALTER STORAGE.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Clause {
    Type,
    /// PATH, BASE_DIRECTORY or BUCKET.
    Base,
    Region,
    Name,
    Description,
    SharedTemplate,
    UserTemplate,
    Credentials,
    Config,
}

const CREATE_ONLY: [(&str, Clause); 5] = [
    ("TYPE", Clause::Type),
    ("PATH", Clause::Base),
    ("BASE_DIRECTORY", Clause::Base),
    ("BUCKET", Clause::Base),
    ("REGION", Clause::Region),
];

const CHANGEABLE: [(&str, Clause); 6] = [
    ("NAME", Clause::Name),
    ("DESCRIPTION", Clause::Description),
    ("SHARED_TABLES_TEMPLATE", Clause::SharedTemplate),
    ("USER_TABLES_TEMPLATE", Clause::UserTemplate),
    ("CREDENTIALS", Clause::Credentials),
    ("CONFIG", Clause::Config),
];

/// The value of each clause in a statement. Its `Debug` output omits the values, which may be credentials.
#[derive(Clone, Default, PartialEq)]
pub struct Clauses(BTreeMap<Clause, String>);

impl Clauses {
    #[must_use]
    pub fn get(&self, clause: Clause) -> Option<&str> {
        self.0.get(&clause).map(String::as_str)
    }

    fn read_one(
        &mut self,
        input: &mut TokenReader<'_>,
        known: &[(&str, Clause)],
    ) -> Result<(), Error> {
        let Some(&(word, clause)) = known.iter().find(|(word, _)| input.eat(word)) else {
            return Err(input.expected(&format!(
                "one of {}",
                Vec::from_iter(known.iter().map(|(word, _)| *word)).join(", ")
            )));
        };
        input.eat_token(&Token::Eq);
        let text = match input.word(0).filter(|_| clause == Clause::Type) {
            Some(_) => input.name("a type")?,
            None => input.string(&format!("the value of {word}"))?,
        };
        if text.len() > CLAUSE_BYTES_MAX {
            return Err(Error::invalid(format!(
                "{word} is longer than {CLAUSE_BYTES_MAX} bytes"
            )));
        }
        match self.0.insert(clause, text) {
            Some(_) => Err(Error::invalid(format!("{word} repeats an earlier clause"))),
            None => Ok(()),
        }
    }
}

impl fmt::Debug for Clauses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

/// Parses a storage statement. Returns `None` for any other statement, without consuming a token.
pub(crate) fn statement(input: &mut TokenReader<'_>) -> Result<Option<StorageStatement>, Error> {
    Ok(Some(if input.eat("STORAGE") {
        command(input)?
    } else if input.eat("CREATE STORAGE") {
        create(input)?
    } else if input.eat("ALTER STORAGE") {
        alter(input)?
    } else if input.eat("DROP STORAGE") {
        StorageStatement::Drop {
            if_exists: input.if_exists(),
            id: id(input)?,
        }
    } else if input.eat("SHOW STORAGES") {
        StorageStatement::ShowStorages
    } else if input.eat("SHOW MANIFEST FOR") {
        input.expect("TABLE")?;
        StorageStatement::ShowManifest(Tables::One(input.table("the name of a table")?))
    } else if input.eat("SHOW MANIFEST") {
        StorageStatement::ShowManifest(Tables::All)
    } else if input.eat("KILL JOB") {
        StorageStatement::KillJob {
            id: input.string("the id of a job")?,
        }
    } else {
        return Ok(None);
    }))
}

/// Parses a storage id, which is a case-insensitive identifier or string.
pub(crate) fn id(input: &mut TokenReader<'_>) -> Result<String, Error> {
    const WHAT: &str = "the id of a storage";
    let id = match input.token() {
        Token::SingleQuotedString(_) => input.string(WHAT)?,
        _ => input.name(WHAT)?,
    };
    check_identifier(&id)?;
    Ok(id.to_ascii_lowercase())
}

/// Parses the rest of a statement that starts with `STORAGE`.
fn command(input: &mut TokenReader<'_>) -> Result<StorageStatement, Error> {
    if input.eat("FLUSH") {
        tables(input).map(StorageStatement::Flush)
    } else if input.eat("COMPACT") {
        tables(input).map(StorageStatement::Compact)
    } else if input.eat("CHECK") {
        let id = id(input)?;
        Ok(if input.eat("EXTENDED") {
            StorageStatement::CheckExtended { id }
        } else {
            StorageStatement::Check { id }
        })
    } else if input.eat("DISCARD") {
        let id = id(input)?;
        input.expect("FILE")?;
        Ok(StorageStatement::Discard {
            id,
            file: input.string("the path of a file")?,
        })
    } else {
        Err(input.expected("FLUSH, COMPACT, CHECK or DISCARD"))
    }
}

fn tables(input: &mut TokenReader<'_>) -> Result<Tables, Error> {
    if input.eat("TABLE") {
        input.table("the name of a table").map(Tables::One)
    } else if input.eat("ALL IN") {
        namespace_name(input).map(Tables::In)
    } else if input.eat("ALL") {
        Ok(Tables::All)
    } else {
        Err(input.expected("TABLE or ALL"))
    }
}

fn create(input: &mut TokenReader<'_>) -> Result<StorageStatement, Error> {
    input.redact_errors();
    let (if_exists, id) = (input.if_not_exists(), id(input)?);
    let (mut clauses, known) = (Clauses::default(), [&CREATE_ONLY[..], &CHANGEABLE].concat());
    while input.word(0).is_some() {
        clauses.read_one(input, &known)?;
    }
    Ok(StorageStatement::Create {
        id,
        if_exists,
        clauses,
    })
}

/// Parses the rest of `ALTER STORAGE`: an id, then `TAKE LEASE` or `SET clause [[,] [SET] clause …]`.
fn alter(input: &mut TokenReader<'_>) -> Result<StorageStatement, Error> {
    input.redact_errors();
    let id = id(input)?;
    if input.eat("TAKE LEASE") {
        return Ok(StorageStatement::TakeLease { id });
    }
    input.expect("SET")?;
    let mut clauses = Clauses::default();
    loop {
        clauses.read_one(input, &CHANGEABLE)?;
        if !input.eat_token(&Token::Comma) && input.word(0).is_none() {
            return Ok(StorageStatement::Alter { id, clauses });
        }
        input.eat("SET");
    }
}
