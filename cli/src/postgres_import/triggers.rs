//! Drops the triggers whose code cannot run, because they would also fail the writes of services and administrators.
//!
//! A routine is validated only after its triggers exist, and an invalid routine keeps its definition. `access` closes the
//! commands of such a trigger to users.

use kalam_link::Client;

use super::plan::{Plan, Trigger};
use super::report::Report;
use super::review::Review;
use super::target::execute;
use crate::error::Error;

/// Drops each trigger that can call a routine that is not imported. Returns the statements that create the triggers again.
pub(super) async fn drop_broken(
    client: &Client,
    plan: &Plan,
    report: &mut Report,
) -> Result<Review, Error> {
    let mut review = Review::default();
    for trigger in &plan.triggers {
        if report.is_lost(&trigger.object) || report.absent_tables.contains(&trigger.table) {
            continue;
        }
        let Some(routine) = find_broken_routine(client, trigger, report).await? else {
            continue;
        };
        let Trigger { name, table, .. } = trigger;
        execute(client, &format!("DROP TRIGGER IF EXISTS {name} ON {table}")).await?;
        let reason = format!("it runs the {routine}, which is not imported");
        review.add(
            &trigger.object,
            std::slice::from_ref(&reason),
            &plan.replacement(&trigger.object),
        );
        report.lose(&trigger.object, reason);
    }
    Ok(review)
}

async fn find_broken_routine<'a>(
    client: &Client,
    trigger: &'a Trigger,
    report: &mut Report,
) -> Result<Option<&'a String>, Error> {
    for routine in &trigger.routines {
        // A routine that was valid may read a view that has since been left out.
        if !report.is_lost(routine)
            && let Err(error) = execute(client, &format!("ALTER {routine} VALIDATE")).await
        {
            report.lose_for(routine, error)?;
        }
        if report.is_lost(routine) {
            return Ok(Some(routine));
        }
    }
    Ok(None)
}
