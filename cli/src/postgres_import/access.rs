//! Carries over the triggers, privileges and policies. A restrictive policy keeps each table closed meanwhile, and stays if users
//! could otherwise do more than in the source.

use std::collections::BTreeSet;

use super::plan::{Plan, Stage, Table};
use super::report::Report;
use super::target::{Target, execute};
use crate::error::Error;

const CLOSING_POLICY: &str = "\"Closed by kalam import\"";

pub(super) async fn grant(
    target: &Target<'_>,
    plan: &Plan,
    report: &mut Report,
) -> Result<(), Error> {
    if !plan.has_role {
        report.differ(
            "all tables",
            "only services and administrators can use them; \
            to carry over the access of your users, pass --role",
        );
        return target
            .run_stage(plan, Stage::Access, report)
            .await
            .map(drop);
    }
    let mut tables = Vec::new();
    for table in &plan.tables {
        match target
            .create(&format!(
                "CREATE POLICY {CLOSING_POLICY} ON {} AS RESTRICTIVE USING (false)",
                table.name
            ))
            .await
        {
            Ok(_) => tables.push(table),
            Err(_) if report.is_lost(&format!("table {}", table.name)) => {}
            Err(error) => return Err(error),
        }
    }
    let missing = target.run_stage(plan, Stage::Access, report).await?;
    let mut incomplete = BTreeSet::from_iter(missing.iter().filter_map(|step| step.table.as_ref()));
    incomplete.extend(
        plan.tables
            .iter()
            .filter(|table| !table.is_readable)
            .map(|table| &table.name),
    );
    // A closed table looks empty to a negated subquery, so those that have one are opened last.
    tables.sort_by_key(|table| !table.negates.is_empty());
    for table in tables {
        add_readers(&mut incomplete, &plan.tables);
        let guard = missing
            .iter()
            .find(|step| step.is_guard && step.table.as_ref() == Some(&table.name));
        let opening = format!("DROP POLICY {CLOSING_POLICY} ON {}", table.name);
        let reason = match (
            guard,
            table.negates.iter().find(|name| incomplete.contains(name)),
        ) {
            (Some(step), _) => format!("the {} is missing", step.object),
            (None, Some(other)) => {
                format!("a policy may allow more while rows of {other} are hidden")
            }
            (None, None) => match execute(target.client, &opening).await {
                Ok(_) => continue,
                Err(error) if super::report::is_rejection(&error) => error.to_string(),
                Err(error) => return Err(error),
            },
        };
        incomplete.insert(&table.name);
        let problem = format!(
            "the table is closed to users, because {reason}; after correcting that, run {opening}"
        );
        report.lose(&format!("access to {}", table.name), problem);
    }
    Ok(())
}

/// Adds the tables whose policies read an incomplete table, and so may show users fewer rows than the source does.
fn add_readers<'a>(incomplete: &mut BTreeSet<&'a String>, tables: &'a [Table]) {
    while let Some(table) = tables.iter().find(|table| {
        !incomplete.contains(&table.name)
            && table.reads.iter().any(|name| incomplete.contains(name))
    }) {
        incomplete.insert(&table.name);
    }
}
