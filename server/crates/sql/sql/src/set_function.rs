//! The set-returning functions, such as `jsonb_each` and `unnest`. Each result column is defined as the elements of one array
//! expression, so the planner and direct reads only need to expand arrays.

use kalam_functions::json_operators::json_text;
use kalam_functions::scan_budget::ScanBudget;
use kalam_link_core::{DataType, Value};
use serde::de::IgnoredAny;
use serde_json::value::RawValue;
use sqlparser::ast::{self, Expr, Ident, TableAlias, TableFactor};

use crate::error::Error;
use crate::from_items::NamedItem;
use crate::scalar_functions::{plain_argument, simple_call};
use crate::token_reader::fold;
use crate::tokenize::standard_syntax::volatile_function;
use crate::walk;

/// The functions apart from `unnest` that return one column, and so also work in a select list.
pub const ROW_FUNCTIONS: [&str; 7] = [
    "json_array_elements",
    "jsonb_array_elements",
    "json_array_elements_text",
    "jsonb_array_elements_text",
    "json_object_keys",
    "jsonb_object_keys",
    "regexp_split_to_table",
];

/// The functions that return the columns `key` and `value`.
const MEMBER_FUNCTIONS: [&str; 4] = [
    "json_each",
    "jsonb_each",
    "json_each_text",
    "jsonb_each_text",
];

/// The time that one element takes, relative to scanning one byte. Charging it also limits their memory.
pub const ELEMENT_COST: usize = 256;

/// A call of a set-returning function in FROM.
pub struct SetFunctionCall<'a> {
    name: String,
    arguments: Vec<&'a Expr>,
    alias: Option<&'a TableAlias>,
}

/// A call of `generate_series` in FROM.
pub struct SeriesCall<'a> {
    pub bounds: [&'a Expr; 2],
    pub step: Option<&'a Expr>,
    pub alias: Option<&'a TableAlias>,
}

/// The way in which the elements of an array become values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Elements {
    /// The elements of a JSON array, as `->` returns them.
    Json,
    /// The elements of a JSON array, as `->>` returns them.
    Text,
    /// The elements of an SQL array.
    Typed,
}

impl<'a> SetFunctionCall<'a> {
    #[must_use]
    pub fn of(factor: &'a TableFactor) -> Option<Self> {
        let (name, arguments, alias) = match factor {
            TableFactor::Table {
                name,
                args: Some(ast::TableFunctionArgs { args, .. }),
                alias,
                ..
            }
            | TableFactor::Function {
                name, args, alias, ..
            } => {
                let [name] = &name.0[..] else { return None };
                let arguments: Option<Vec<_>> = args.iter().map(plain_argument).collect();
                (fold(name.as_ident()?), arguments?, alias)
            }
            TableFactor::UNNEST {
                array_exprs, alias, ..
            } => ("unnest".to_owned(), array_exprs.iter().collect(), alias),
            _ => return None,
        };
        let is_known = ROW_FUNCTIONS.contains(&&*name)
            || MEMBER_FUNCTIONS.contains(&&*name)
            || (name == "unnest" && arguments.len() == 1);
        is_known.then_some(Self {
            name,
            arguments,
            alias: alias.as_ref(),
        })
    }

    /// Returns the name that qualifies its columns.
    #[must_use]
    pub fn qualifier(&self) -> String {
        self.alias
            .map_or_else(|| self.name.clone(), |alias| fold(&alias.name))
    }

    /// Returns whether the qualifier also names the only column, as in `SELECT e FROM jsonb_array_elements(j) e`.
    #[must_use]
    pub fn is_scalar(&self) -> bool {
        !self.returns_members() && self.column_aliases().is_empty()
    }

    #[must_use]
    pub fn column_names(&self) -> Vec<String> {
        let mut names = if self.returns_members() {
            vec!["key".to_owned(), "value".to_owned()]
        } else if self.name.contains("array_elements") {
            vec!["value".to_owned()]
        } else {
            vec![self.qualifier()]
        };
        for (name, alias) in names.iter_mut().zip(self.column_aliases()) {
            *name = fold(&alias.name);
        }
        names
    }

    /// Returns the array of each column. All have the same length.
    #[must_use]
    pub fn arrays(&self) -> Vec<(Expr, Elements)> {
        column_arrays(
            &self.name,
            self.arguments.iter().copied().cloned().collect(),
        )
    }

    pub(crate) fn check(&self) -> Result<(), Error> {
        let (function, given) = (self.name.clone(), self.arguments.len());
        if given != 1 && function.starts_with("json") {
            return Err(Error::ArgumentCount { function, given });
        }
        if self.column_aliases().len() > self.column_names().len() {
            return Err(Error::invalid(format!(
                "the alias of `{function}` names too many columns"
            )));
        }
        // The argument is evaluated once for each column.
        let is_unrepeatable = |part: &Expr| match part {
            Expr::Function(call) => {
                matches!(call.args, ast::FunctionArguments::Subquery(_))
                    || volatile_function(&call.name.to_string()).is_some()
            }
            _ => matches!(
                part,
                Expr::Subquery(_) | Expr::Exists { .. } | Expr::InSubquery { .. }
            ),
        };
        if self.returns_members() && walk::any_expression(self.arguments[0], is_unrepeatable) {
            return Err(Error::unsupported_with_hint(
                format!("a subquery or a volatile function in the argument of `{function}`"),
                "compute the value in a subquery in FROM, and pass its column",
            ));
        }
        Ok(())
    }

    fn returns_members(&self) -> bool {
        MEMBER_FUNCTIONS.contains(&&*self.name)
    }

    fn column_aliases(&self) -> &[ast::TableAliasColumnDef] {
        self.alias.map_or(&[], |alias| &alias.columns)
    }
}

impl<'a> SeriesCall<'a> {
    pub const NAME: &'static str = "generate_series";

    #[must_use]
    pub fn of(factor: &'a TableFactor) -> Option<Self> {
        let item = NamedItem::of(factor).filter(|item| !item.with_ordinality)?;
        let (arguments, [name]) = (item.arguments?, &item.name.0[..]) else {
            return None;
        };
        let arguments: Vec<_> = arguments
            .iter()
            .map(plain_argument)
            .collect::<Option<_>>()?;
        let (bounds, step) = arguments.split_first_chunk()?;
        (fold(name.as_ident()?) == Self::NAME && step.len() <= 1).then(|| Self {
            bounds: *bounds,
            step: step.first().copied(),
            alias: item.alias,
        })
    }
}

/// Returns the array of each column of a set-returning function.
#[must_use]
pub fn column_arrays(name: &str, mut arguments: Vec<Expr>) -> Vec<(Expr, Elements)> {
    let call =
        |name: &str, arguments| Expr::Function(crate::call(Ident::new(name).into(), arguments));
    if name.starts_with("jsonb") {
        let normalized = |json| call("to_jsonb", vec![as_json(json)]);
        arguments = arguments.into_iter().map(normalized).collect();
    }
    let elements = if name.ends_with("_text") {
        Elements::Text
    } else {
        Elements::Json
    };
    let keys = |object| (call("json_keys_to_json", object), Elements::Text);
    let parts = |arguments| vec![(call("regexp_split_to_json", arguments), Elements::Text)];
    match name {
        "json_object_keys" | "jsonb_object_keys" => vec![keys(arguments)],
        "regexp_split_to_table" => parts(arguments),
        "unnest" => {
            if let [Expr::Function(inner)] = &arguments[..]
                && let Some((inner, arguments)) = simple_call(inner)
                && inner == "regexp_split_to_array"
            {
                return parts(arguments.into_iter().cloned().collect());
            }
            Vec::from_iter(arguments.into_iter().map(|array| (array, Elements::Typed)))
        }
        _ if MEMBER_FUNCTIONS.contains(&name) => {
            vec![
                keys(arguments.clone()),
                (call("json_values_to_json", arguments), elements),
            ]
        }
        _ => Vec::from_iter(arguments.into_iter().map(|array| (array, elements))),
    }
}

fn as_json(expr: Expr) -> Expr {
    Expr::Cast {
        kind: ast::CastKind::Cast,
        expr: Box::new(expr),
        data_type: ast::DataType::JSON,
        format: None,
    }
}

impl Elements {
    /// Returns the elements of an array, which have the type `element`. NULL has none.
    pub fn read(
        self,
        array: &Value,
        element: DataType,
        budget: &ScanBudget,
    ) -> Result<Vec<Value>, Error> {
        let (Value::Json(json) | Value::Text(json)) = array else {
            return Ok(Vec::new());
        };
        let json = crate::replace_unpaired_surrogates(json);
        let no_array = |_| Error::argument("cannot get the elements of JSON that is not an array");
        let counted: Vec<IgnoredAny> = serde_json::from_str(&json).map_err(no_array)?;
        budget.spend(json.len() + counted.len() * ELEMENT_COST)?;
        if self == Self::Typed {
            return kalam_functions::array::decode(&json, element);
        }
        let items: Vec<&RawValue> = serde_json::from_str(&json).map_err(no_array)?;
        let convert =
            |item: &RawValue| match self {
                Self::Text => Ok(json_text(item.get())?
                    .map_or(Value::Null, |text| Value::Text(text.into_owned()))),
                _ => Ok(Value::Json(item.get().to_owned())),
            };
        items.into_iter().map(convert).collect()
    }
}
