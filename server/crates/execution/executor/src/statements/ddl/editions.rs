//! Chooses the edition of a new stored expression.

use kalam_model::{DefinitionKind, Edition};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;

/// Returns the `written` edition, or else the newest one that the cluster supports.
///
/// If `compile` rejects that edition but accepts the one before it, returns the older edition, so that existing migrations
/// keep working. Any edition but the newest causes a notice about `name`, unless the statement has asked for it.
pub(crate) fn choose(
    env: &StatementEnv<'_>,
    kind: DefinitionKind,
    written: Option<Edition>,
    name: &str,
    compile: impl Fn(Edition) -> Result<(), Error>,
) -> Result<Edition, Error> {
    if let Some(edition) = written {
        return require(env, kind, edition).map(|()| edition);
    }
    let is_supported = |edition: &Edition| {
        (kind.feature(*edition)).is_none_or(|feature| env.state.engine.supports(feature))
    };
    // Edition 1 has another operator precedence than the statement that was parsed.
    let mut supported = (kind.editions().iter().rev().copied())
        .filter(|edition| *edition > Edition::V1 && is_supported(edition));
    let Some(newest) = supported.next() else {
        return require(env, kind, Edition::V2).map(|()| Edition::V2);
    };
    if let Some(older) = supported.next()
        && let Err(error) = compile(newest)
        && compile(older).is_ok()
    {
        env.notify(format!(
            "{name} has edition {older}, whose results can differ from a query's, because edition {newest} rejects it: {error}"
        ));
        return Ok(older);
    }
    if newest < Edition::NEWEST {
        env.notify(format!(
            "{name} has edition {newest}, whose results can differ from a query's, because the cluster is not fully upgraded: create it again after the upgrade"
        ));
    }
    Ok(newest)
}

/// Fails unless such a definition can have the edition in this cluster.
pub(super) fn require(
    env: &StatementEnv<'_>,
    kind: DefinitionKind,
    edition: Edition,
) -> Result<(), Error> {
    if !kind.editions().contains(&edition) {
        let known = Vec::from_iter(kind.editions().iter().map(Edition::to_string));
        return Err(Error::Unsupported {
            what: format!("EDITION {edition} in this definition"),
            hint: Some(format!(
                "omit the clause, or use edition {}",
                known.join(" or ")
            )),
        });
    }
    Ok(env.state.engine.require_all(kind.feature(edition))?)
}
