//! CLUSTER SPLIT, which hands the users' rows to new Raft groups. Repeating it with the same number has no effect.

use kalam_model::{ApplyResult, GroupLayout, MemberCommand};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_query_runtime::output::result::StatementResult;
use kalam_store::system_records::STORAGES;

use super::membership::{propose, wait_for_leader};

pub(super) async fn run(
    env: &StatementEnv<'_>,
    layout: GroupLayout,
) -> Result<StatementResult, Error> {
    let (engine, count) = (&env.state.engine, layout.user_groups().len());
    engine.cluster().ok_or(Error::SingleNode)?;
    crate::statements::routines::check_split(env)?;
    env.state.backups.check_split()?;
    let split = MemberCommand::Split {
        user_groups: count as u16,
    };
    let splitting = env.audited(
        "CLUSTER_SPLIT",
        &format!("{count} groups"),
        propose(env, split),
    );
    if splitting.await? != ApplyResult::Done && engine.layout() != layout {
        return Err(explain_rejection(env)?);
    }
    for group in layout.user_groups() {
        wait_for_leader(env, group).await?;
    }
    Ok(env.message(format!("The cluster is split into {count} user group(s)")))
}

fn explain_rejection(env: &StatementEnv<'_>) -> Result<Error, Error> {
    let engine = &env.state.engine;
    if engine.layout().is_split() {
        return Ok(Error::Unsupported {
            what: "splitting a cluster again".to_owned(),
            hint: Some(format!(
                "the cluster has {} user group(s): to change that, restore a backup into a new cluster",
                engine.layout().user_groups().len()
            )),
        });
    }
    let mut storages = STORAGES.all(&engine.snapshot())?.into_iter();
    let ambiguous = storages.find(|def| !def.templates.separate_scopes());
    Ok(ambiguous.map_or(Error::Conflict, |def| {
        kalam_engine::Error::AmbiguousTemplates { storage: def.id }.into()
    }))
}
