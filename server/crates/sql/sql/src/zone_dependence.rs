//! Rejects a new stored expression whose result depends on the session's time zone, because it would be computed in UTC.

use kalam_model::{DataType, TableDef};

use crate::expr::compile::shorten;
use crate::expr::{ColumnScope, Node, TypedNode, compile_operand, compile_stored};
use crate::functions::{Type, session_zone};
use crate::parse::parse_expr;
use crate::parse::policy::with_email;
use crate::{Error, Zone};

const HINT: &str = "name the zone, as in (created_at AT TIME ZONE 'America/New_York')::date or (now() AT TIME ZONE 'America/New_York'), \
    and give a timestamptz literal an offset; or run SET TIME ZONE 'UTC' first";

/// Fails if an expression on the rows of `table`, assigned to the type `target`, can have another result in `zone` than in UTC.
pub fn check(sql: &str, table: &TableDef, target: DataType, zone: Zone) -> Result<(), Error> {
    if zone == Zone::UTC {
        return Ok(());
    }
    let ast = with_email(parse_expr(sql)?, None);
    let scope = ColumnScope::Table { table, alias: None };
    compile_stored(&ast, &scope)?;
    // Unlike `Zone::UTC`, the named zone gets the same conversions as any other. Only the constants of the two trees can
    // then differ: the zone that a conversion takes, or the result of a folded conversion.
    let utc = Zone::parse_name("Etc/UTC")?;
    let [local, in_utc] = [zone, utc].map(|own| {
        let compiled = own.scope(|| compile_operand(&ast, &scope)).ok()?;
        let conversion = compiled
            .data_type()
            .and_then(|from| session_zone::before_cast(Type::Of(from), target));
        conversion.is_none().then(|| constants(&compiled.root))
    });
    if local.is_some() && local == in_utc {
        return Ok(());
    }
    let message = format!(
        "`{}` depends on the session's time zone, but a stored definition is computed in UTC",
        shorten(&ast)
    );
    Err(Error::invalid_with_hint(message, HINT))
}

/// Returns the constants of a tree as strings, so that NaN equals itself. The zone of an interval's addition is left out,
/// because `now() - INTERVAL '1 day'` is an ordinary condition, which means a duration.
fn constants(tree: &TypedNode) -> Vec<String> {
    let mut children = tree.children();
    match &tree.node {
        Node::Constant(value) => return vec![format!("{value:?}")],
        Node::Shared(call) if session_zone::adds_interval(call.function) => {
            children.pop();
        }
        _ => {}
    }
    children.into_iter().flat_map(constants).collect()
}
