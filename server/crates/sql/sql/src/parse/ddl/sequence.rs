//! Parses sequences and IDENTITY clauses. A sequence exists only as the counter of the column that owns it.

use kalam_model::{DataType, Identity};
use sqlparser::tokenizer::Token;

use super::alter_table::positive_integer;
use super::comment::qualified_column;
use crate::error::Error;
use crate::parser_dialect::KalamDialect;
use crate::statement::IfExists;
use crate::statement::{AlterTable, NewIdentity, SequenceChange, Statement, TableRef};
use crate::token_reader::TokenReader;
use crate::tokenize::Tokens;

pub(super) const HINT: &str =
    "use SERIAL or BIGSERIAL, and ALTER TABLE … ALTER COLUMN … RESTART WITH n";

const NAME: &str = "the name of a sequence";

/// The limit on a qualified name in a string, which the limit on a statement's size does not cover.
const NAME_BYTES_MAX: usize = 512;

/// The types of a sequence, with their highest numbers.
const TYPES: [(&str, DataType, i64); 3] = [
    ("AS SMALLINT", DataType::SmallInt, i16::MAX as i64),
    ("AS INTEGER", DataType::Int, i32::MAX as i64),
    ("AS BIGINT", DataType::BigInt, i64::MAX),
];

/// Parses the rest of `CREATE SEQUENCE`. Nothing is stored before OWNED BY, so the options must have their defaults.
pub(crate) fn create_sequence(input: &mut TokenReader<'_>) -> Result<Statement, Error> {
    input.if_not_exists();
    let sequence = input.table(NAME)?;
    let declared = TYPES.into_iter().find(|(words, ..)| input.eat(words));
    if options(input, Some(declared.map_or(DataType::BigInt, |one| one.1)))? != 1 {
        return Err(Error::unsupported_with_hint(
            "a START other than 1 in CREATE SEQUENCE",
            HINT,
        ));
    }
    if input.is("OWNED") {
        return owned_by(input, sequence);
    }
    input.notices.push(format!(
        "sequence '{}' does not exist until ALTER SEQUENCE … OWNED BY gives it to a column",
        sequence.name
    ));
    Ok(Statement::NoEffect(Vec::new()))
}

/// Parses the rest of `ALTER SEQUENCE`.
pub(crate) fn alter_sequence(input: &mut TokenReader<'_>) -> Result<Statement, Error> {
    input.if_exists();
    let sequence = input.table(NAME)?;
    if TYPES.into_iter().any(|(words, ..)| input.eat(words)) {
        let notice = "AS has no effect, because a sequence always has the type of its column";
        input.notices.push(notice.to_owned());
        return Ok(Statement::NoEffect(Vec::new()));
    }
    owned_by(input, sequence)
}

/// Parses the rest of `GENERATED … AS IDENTITY`, up to its options.
pub(super) fn identity_kind(input: &mut TokenReader<'_>) -> Result<Identity, Error> {
    let kind = always_or_by_default(input)?;
    input.expect("AS")?;
    input.expect("IDENTITY").map(|()| kind)
}

pub(super) fn always_or_by_default(input: &mut TokenReader<'_>) -> Result<Identity, Error> {
    if input.eat("ALWAYS") {
        return Ok(Identity::Always);
    }
    input.expect("BY DEFAULT").map(|()| Identity::ByDefault)
}

/// Parses the options of IDENTITY, if there are any.
pub(super) fn identity(
    input: &mut TokenReader<'_>,
    kind: Identity,
    data_type: Option<DataType>,
) -> Result<NewIdentity, Error> {
    let (mut sequence, mut start) = (None, 1);
    if input.eat_token(&Token::LParen) {
        sequence = input.after("SEQUENCE NAME", |input| input.table(NAME))?;
        start = options(input, data_type)?;
        input.expect_token(&Token::RParen)?;
    }
    Ok(NewIdentity {
        kind,
        sequence,
        start,
    })
}

/// Parses `nextval('name'[::regclass])`, if it comes next. The name can contain the alias `public`.
pub(super) fn nextval(input: &mut TokenReader<'_>) -> Result<Option<TableRef>, Error> {
    let has_name = matches!(
        input.parser.peek_nth_token_ref(2).token,
        Token::SingleQuotedString(_)
    );
    if !has_name || !input.eat("NEXTVAL") {
        return Ok(None);
    }
    input.expect_token(&Token::LParen)?;
    let text = input.string(NAME)?;
    if input.eat_token(&Token::DoubleColon) {
        input.expect("REGCLASS")?;
    }
    input.expect_token(&Token::RParen)?;
    Error::check_count(
        text.len(),
        NAME_BYTES_MAX,
        "bytes in the name of a sequence",
    )?;
    let dialect = KalamDialect::default();
    let sequence = Tokens::read(&dialect, &text).and_then(|tokens| {
        let mut name = TokenReader::new(&dialect, tokens.list);
        let sequence = name.table(NAME)?;
        name.expect_end().map(|()| Some(sequence))
    });
    sequence.map_err(|_| Error::invalid("invalid sequence name in nextval"))
}

fn owned_by(input: &mut TokenReader<'_>, sequence: TableRef) -> Result<Statement, Error> {
    if input.is("OWNED BY NONE") || !input.eat("OWNED BY") {
        return Err(Error::unsupported_with_hint(
            "a change to a sequence other than OWNED BY a column",
            HINT,
        ));
    }
    let (table, column) = qualified_column(input)?;
    let change = SequenceChange::Own(sequence);
    Ok(Statement::AlterTable {
        table,
        if_exists: IfExists::Fail,
        change: AlterTable::Sequence { column, change },
    })
}

/// Parses the options of a sequence, and returns its start. The other options must describe a serial column.
fn options(input: &mut TokenReader<'_>, data_type: Option<DataType>) -> Result<u64, Error> {
    let eat_number = |input: &mut TokenReader<'_>, number: i64| {
        input.eat_token(&Token::Number(number.to_string(), false))
    };
    let mut start = 1;
    while let Some(option) = input.word(0).filter(|word| word != "OWNED") {
        input.parser.advance_token();
        let is_supported = match option.as_str() {
            "START" => {
                input.eat("WITH");
                start = positive_integer(input)?;
                true
            }
            "INCREMENT" => {
                input.eat("BY");
                eat_number(input, 1)
            }
            "MINVALUE" | "CACHE" => eat_number(input, 1),
            "MAXVALUE" => TYPES.into_iter().any(|(_, of, max)| {
                data_type.is_none_or(|known| known == of) && eat_number(input, max)
            }),
            "NO" => input.eat("MINVALUE") || input.eat("MAXVALUE") || input.eat("CYCLE"),
            _ => false,
        };
        if !is_supported {
            return Err(Error::unsupported_with_hint(
                format!("this {option} option of a sequence"),
                HINT,
            ));
        }
    }
    Ok(start)
}
