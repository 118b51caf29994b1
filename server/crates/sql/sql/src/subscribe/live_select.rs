//! Parses the text of a live query, which can be any SELECT. [`Subscription`] is the subset that can be evaluated one
//! row at a time.

use std::ops::ControlFlow;

use kalam_functions::routine_results;
use kalam_link_core::message::SubscribeOptions;
use kalam_link_core::statements::{line_and_column, split};
use sqlparser::ast::{self, Expr, SetExpr, TableFactor, Visitor};
use sqlparser::tokenizer::Token;

use super::{Subscription, in_subscription, quoted, row_by_row};
use crate::error::Error;
use crate::expr::compile::shorten;
use crate::namespace_alias::PublicSchema;
use crate::params::highest_parameter;
use crate::parse::option_list::subscribe_options;
use crate::parse::{CODE_BYTES_MAX, checked_query, offset_position, parse_query, parse_with};
use crate::parser_dialect::KalamDialect;
use crate::query_allowlist::{check_expr, finish};
use crate::scalar_functions::simple_call;
use crate::statement::Statement;
use crate::token_reader::{TokenReader, fold};
use crate::tokenize::Tokens;
use crate::tokenize::standard_syntax::volatile_function;
use crate::walk;

/// The functions that read the clock. So does `age` with one argument.
const CLOCK_FUNCTIONS: [&str; 5] = [
    "current_date",
    "current_time",
    "current_timestamp",
    "now",
    "today",
];

/// The SELECT of a subscription, whose names are not resolved yet.
#[derive(Clone, Debug, PartialEq)]
pub struct LiveSelect {
    pub query: Box<ast::Query>,
    /// The namespace of unqualified names, if the text starts with USE.
    pub namespace: Option<String>,
    /// The OPTIONS clause.
    pub options: SubscribeOptions,
}

impl LiveSelect {
    /// Parses the SQL of a WebSocket subscription: a SELECT, or `SUBSCRIBE TO …` as over HTTP. The subscribe message
    /// has no namespace, so `USE namespace;` may come first.
    pub fn parse(text: &str, public: PublicSchema) -> Result<Self, Error> {
        let mut pieces = split(text);
        let (mut piece, mut namespace) = (pieces.next().ok_or(Error::Empty)?, None);
        if let Some(second) = pieces.next() {
            namespace = used_namespace(piece.text, public);
            if namespace.is_none() || pieces.next().is_some() {
                return Err(Error::invalid("a subscription must be a single statement"));
            }
            piece = second;
        }
        if piece.code_bytes > CODE_BYTES_MAX {
            return Err(Error::TooLong {
                max: CODE_BYTES_MAX,
            });
        }
        let select = parse_piece(piece.text, public).map_err(|error| {
            in_subscription(offset_position(error, line_and_column(text, piece.start)))
        })?;
        Ok(Self {
            namespace,
            ..select
        })
    }

    /// Converts to the form that is evaluated one row at a time, or fails with [`Error::NotRowByRow`].
    pub fn row_by_row(self) -> Result<Subscription, Error> {
        let mut subscription =
            row_by_row(*self.query).map_err(|error| Error::NotRowByRow(error.to_string()))?;
        subscription.options = self.options;
        if subscription.table.namespace.is_none() {
            subscription.table.namespace = self.namespace;
        }
        Ok(subscription)
    }

    /// Fails unless the query uses exactly `given` parameters.
    pub fn check_parameter_count(&self, given: usize) -> Result<(), Error> {
        match highest_parameter(&self.query) {
            used if used > given => Err(Error::MissingParameter { index: given + 1 }),
            used if used < given => Err(Error::SuperfluousParameters { given, used }),
            _ => Ok(()),
        }
    }
}

/// Rejects a query whose result can change without a write to the tables that it names.
pub fn check_deterministic(query: &ast::Query) -> Result<(), Error> {
    finish(walk::visit(query, &mut DeterminismCheck))
}

/// The visitor of [`check_deterministic`].
struct DeterminismCheck;

impl Visitor for DeterminismCheck {
    type Break = Error;

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<Error> {
        let Expr::Function(function) = expr else {
            return ControlFlow::Continue(());
        };
        let name = last_name(&function.name).to_ascii_lowercase();
        if name == routine_results::LOOKUP {
            return ControlFlow::Break(Error::unsupported_with_hint(
                "a stored function in a subscription",
                "write its expression in the query",
            ));
        }
        let has_one_argument = || simple_call(function).is_some_and(|call| call.1.len() == 1);
        if CLOCK_FUNCTIONS.contains(&name.as_str())
            || volatile_function(&name).is_some()
            || (name == "age" && has_one_argument())
        {
            return ControlFlow::Break(Error::invalid_with_hint(
                format!("{} cannot be evaluated in a subscription", shorten(expr)),
                "pass the time or the random value as a parameter",
            ));
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_table_factor(&mut self, factor: &TableFactor) -> ControlFlow<Error> {
        match factor {
            TableFactor::Table {
                name,
                args: Some(_),
                ..
            } if last_name(name) == "all_users" => ControlFlow::Break(Error::invalid_with_hint(
                "all_users() cannot be evaluated in a subscription",
                "consume a topic to follow the changes of all users",
            )),
            _ => ControlFlow::Continue(()),
        }
    }
}

fn last_name(name: &ast::ObjectName) -> String {
    let last = name.0.last().and_then(|part| part.as_ident());
    last.map(fold).unwrap_or_default()
}

/// Returns the namespace of a USE statement, or `None` for any other text.
fn used_namespace(text: &str, public: PublicSchema) -> Option<String> {
    match parse_with(text, &[], public).ok()?.pop()?.statement {
        Statement::UseNamespace { name } => Some(name),
        _ => None,
    }
}

fn parse_piece(text: &str, public: PublicSchema) -> Result<LiveSelect, Error> {
    let dialect = KalamDialect::default();
    let tokens = Tokens::read(&dialect, text)?;
    let mut input = TokenReader::resolving(&dialect, tokens.list, public);
    let select = if input.is("SUBSCRIBE") {
        subscribe_to(&mut input)?
    } else if is_at_query(&input) {
        LiveSelect {
            query: checked_query(&mut input)?,
            namespace: None,
            options: SubscribeOptions::default(),
        }
    } else {
        return Err(input.expected("SELECT or SUBSCRIBE TO"));
    };
    input.expect_end()?;
    Ok(select)
}

/// Parses SUBSCRIBE TO, starting at the keyword.
pub(super) fn subscribe_to(input: &mut TokenReader<'_>) -> Result<LiveSelect, Error> {
    input.expect("SUBSCRIBE TO")?;
    let query = if is_at_query(input) {
        input.options_follow();
        checked_query(input)?
    } else {
        whole_rows(input)?
    };
    let options = input.after("OPTIONS", subscribe_options)?;
    Ok(LiveSelect {
        query,
        namespace: None,
        options: options.unwrap_or_default(),
    })
}

/// Returns whether a query comes next. After SUBSCRIBE TO, `with` can also be the name of a table or a namespace.
fn is_at_query(input: &TokenReader<'_>) -> bool {
    let names_cte = matches!(input.parser.peek_nth_token_ref(1).token, Token::Word(_))
        && !input.is("WITH WHERE")
        && !input.is("WITH OPTIONS");
    input.is("SELECT") || *input.token() == Token::LParen || (input.is("WITH") && names_cte)
}

/// Parses the short form `t [WHERE …]`.
fn whole_rows(input: &mut TokenReader<'_>) -> Result<Box<ast::Query>, Error> {
    let table = input.table("SELECT or the name of a table")?;
    let namespace = table.namespace.map(|name| quoted(&name) + ".");
    let name = namespace.unwrap_or_default() + &quoted(&table.name);
    let mut query = parse_query(&format!("SELECT * FROM {name}"))?;
    if input.eat("WHERE")
        && let SetExpr::Select(select) = &mut *query.body
    {
        let mut filter = input.expr()?;
        check_expr(&mut filter)?;
        select.selection = Some(filter);
    }
    Ok(query)
}
