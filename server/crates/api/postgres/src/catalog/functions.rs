//! The registry of scalar and set-returning functions. The submodules implement them.

mod arrays;
mod hashes;
mod objects;
pub(crate) mod patterns;
mod privileges;
mod session;
mod strings;

use std::collections::HashMap;
use std::ops::Index;
use std::sync::LazyLock;

use crate::catalog::execute::{Execution, check_value_size};
use crate::catalog::value::Value;
use crate::catalog::{Result, cast, types, unsupported};
use crate::protocol::Type;
use crate::protocol::types::Column;

/// A signature with its implementation. The signature is `names(parameter types) result_type flags`:
///
/// - Names are separated by spaces. They share the implementation.
/// - A parameter that ends in `?` is optional. `...` stands for any further arguments.
/// - `setof`: the implementation returns the rows as an array. `name:type` declares a field of a record.
/// - `nullable`: the function is also called with NULL arguments. Otherwise they make the result NULL.
/// - `volatile`: the result can change within a statement. `effect`: the function also changes the session.
type Definition = (&'static str, Implementation);
type Implementation = fn(&mut Call<'_, '_>) -> Result<Value>;

/// The functions that make a query without relations a catalog query.
const CATALOG_FUNCTIONS: [&[Definition]; 4] = [
    hashes::FUNCTIONS,
    objects::FUNCTIONS,
    privileges::FUNCTIONS,
    session::FUNCTIONS,
];
const GENERAL_FUNCTIONS: [&[Definition]; 4] = [
    arrays::FUNCTIONS,
    patterns::FUNCTIONS,
    session::SHARED_FUNCTIONS,
    strings::FUNCTIONS,
];

/// One overload of a function.
pub(crate) struct Function {
    pub returns_set: bool,
    pub is_volatile: bool,
    pub has_side_effects: bool,
    /// The fields of the result, if it is a record.
    pub fields: Vec<Column>,
    name: &'static str,
    parameters: Vec<Type>,
    arity: std::ops::RangeInclusive<usize>,
    result: Type,
    is_strict: bool,
    implementation: Implementation,
}

/// The context and the arguments of one call. Indexing returns an argument, or NULL if it was omitted.
struct Call<'c, 'a> {
    run: &'c mut Execution<'a>,
    name: &'static str,
    arguments: &'c [Value],
    types: &'c [Type],
}

/// Returns whether the ordinary executor cannot evaluate a function. It does not allocate, because it runs for most
/// statements.
pub(crate) fn needs_catalog(name: &str) -> bool {
    static NAMES: LazyLock<Vec<&str>> = LazyLock::new(|| {
        CATALOG_FUNCTIONS
            .into_iter()
            .flatten()
            .flat_map(declare)
            .map(|one| one.name)
            .collect()
    });
    NAMES.iter().any(|one| one.eq_ignore_ascii_case(name))
}

/// Returns the first overload that accepts the argument types, with its concrete parameter and result types.
pub(crate) fn resolve(name: &str, given: &[Type]) -> Result<(&'static Function, Vec<Type>, Type)> {
    static BY_NAME: LazyLock<HashMap<&str, Vec<Function>>> = LazyLock::new(|| {
        let mut all = HashMap::<_, Vec<_>>::new();
        let definitions = CATALOG_FUNCTIONS.into_iter().chain(GENERAL_FUNCTIONS);
        for function in definitions.flatten().flat_map(declare) {
            all.entry(function.name).or_default().push(function);
        }
        all
    });
    let mut overloads = BY_NAME.get(name).into_iter().flatten();
    overloads
        .find_map(|function| function.instantiate(given))
        .ok_or_else(|| {
            let given = Vec::from_iter(given.iter().map(types::name)).join(", ");
            unsupported(format_args!("the function {name}({given})"))
        })
}

impl Function {
    pub(crate) fn call(
        &self,
        run: &mut Execution<'_>,
        arguments: &[Value],
        types: &[Type],
    ) -> Result<Value> {
        if self.is_strict && arguments.contains(&Value::Null) {
            return Ok(Value::Null);
        }
        check_value_size(arguments.iter().map(Value::bytes).sum())?;
        let result = (self.implementation)(&mut Call {
            run,
            name: self.name,
            arguments,
            types,
        })?;
        run.admit(result)
    }

    fn instantiate(&self, given: &[Type]) -> Option<(&Self, Vec<Type>, Type)> {
        if !self.arity.contains(&given.len()) {
            return None;
        }
        // The first argument determines the polymorphic types.
        let concrete = |declared: &Type| match *declared {
            Type::ANYARRAY => types::element(&given[0]).map(|_| given[0].clone()),
            Type::ANYELEMENT => types::element(&given[0]).cloned(),
            Type::ANYCOMPATIBLE => Some(types::or_text(&given[0])),
            _ => Some(declared.clone()),
        };
        let mut parameters = Vec::new();
        for (index, given) in given.iter().enumerate() {
            let parameter = self
                .parameters
                .get(index)
                .map_or(Some(types::or_text(given)), concrete)?;
            if !(parameter == Type::REGCLASS && types::is_string(given)) {
                types::common(given, &parameter).ok()?;
            }
            parameters.push(parameter);
        }
        Some((self, parameters, concrete(&self.result)?))
    }
}

impl Call<'_, '_> {
    /// Returns the text format of an argument.
    fn output(&self, index: usize) -> String {
        cast::output(self.run, &self[index], &self.types[index])
    }
}

impl Index<usize> for Call<'_, '_> {
    type Output = Value;

    fn index(&self, index: usize) -> &Value {
        self.arguments.get(index).unwrap_or(&Value::Null)
    }
}

fn declare(&(signature, implementation): &Definition) -> impl Iterator<Item = Function> {
    const ARGUMENTS_MAX: usize = 100;
    let pg_type = |name: &str| {
        types::by_name(name.trim_end_matches('?')).expect("a signature names built-in types")
    };
    let sections = Vec::from_iter(signature.split(['(', ')']));
    let declared = Vec::from_iter(
        sections[1]
            .split(", ")
            .filter(|one| !matches!(*one, "" | "...")),
    );
    let required = declared.iter().filter(|one| !one.ends_with('?')).count();
    let allowed = if signature.contains("...") {
        ARGUMENTS_MAX
    } else {
        declared.len()
    };
    let flags = Vec::from_iter(sections[2].split_whitespace());
    sections[0].split_whitespace().map(move |name| Function {
        returns_set: flags.contains(&"setof"),
        is_volatile: flags.contains(&"volatile") || flags.contains(&"effect"),
        has_side_effects: flags.contains(&"effect"),
        fields: (flags.iter().filter_map(|flag| flag.split_once(':')))
            .map(|(name, of)| Column::new(name, pg_type(of)))
            .collect(),
        name,
        parameters: declared.iter().copied().map(pg_type).collect(),
        arity: required..=allowed,
        result: pg_type(flags[0]),
        is_strict: !flags.contains(&"nullable"),
        implementation,
    })
}

/// Implements a function on objects that KalamDB lacks, or on statistics that it does not show.
fn null(_: &mut Call<'_, '_>) -> Result<Value> {
    Ok(Value::Null)
}
