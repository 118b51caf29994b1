//! Opens tables, views and routines to users, but only those for which the import has understood everything that can affect access.
//!
//! A subject stays closed if it has a doubt, or uses a subject that has one. A doubt comes from the catalog (`subjects.sql`), or is a
//! step that is missing. `review` writes the SQL that opens the closed subjects.
//!
//! INSERT, UPDATE and DELETE on a table are subjects of their own, so that a rule for one of them does not close the whole table.

use std::collections::{BTreeMap, BTreeSet};

use kalam_link::Client;

use super::plan::{Plan, Stage, Subject, SubjectKind, WRITE_COMMANDS, split_command};
use super::report::{Report, is_rejection};
use super::review::Review;
use super::target::{Target, execute};
use crate::error::Error;

/// The subjects by name.
struct Graph<'a>(BTreeMap<&'a str, &'a Subject>);

/// Carries over the triggers, privileges and policies, and returns the subjects that stay closed.
pub(super) async fn grant(
    target: &Target<'_>,
    plan: &Plan,
    report: &mut Report,
) -> Result<Review, Error> {
    if !plan.has_role {
        report.differ(
            "all tables",
            "only services and administrators can use them; \
            to carry over the access of your users, pass --role",
        );
    }
    let graph = Graph(BTreeMap::from_iter(
        plan.subjects.iter().map(|one| (one.name.as_str(), one)),
    ));
    let exists = |one: &&Subject| !report.is_lost(&one.object);
    let mut subjects = Vec::from_iter(plan.subjects.iter().filter(exists));
    // A closed table looks empty to a negated subquery, so it is opened before its readers.
    subjects.sort_by_cached_key(|one| graph.reachable(one, |from| &from.reads).len());
    let is_table = |one: &&Subject| one.kind == SubjectKind::Table;
    // Tables that read each other have no safe order. They reach the same subjects, and form a group that opens and closes atomically.
    let mut groups: BTreeMap<_, Vec<&Subject>> = BTreeMap::new();
    for table in subjects.iter().copied().filter(is_table) {
        let read = graph.reachable(table, |from| &from.reads);
        let names = BTreeSet::from_iter(read.into_iter().map(|one| one.name.as_str()));
        groups.entry((names.len(), names)).or_default().push(table);
    }
    let groups = Vec::from_iter(groups.into_values());
    if target.is_resumed {
        // These statements remove an earlier run's protection of negated subqueries, which would keep their tables from closing.
        let steps = plan.steps.iter().filter(|step| step.stage == Stage::Review);
        for sql in steps.filter_map(|step| step.sql.as_deref()) {
            is_accepted(target.client, sql).await?;
        }
    }
    close_tables(target.client, &groups).await?;
    for stage in [Stage::Access, Stage::Binding] {
        target.run_stage(plan, stage, report).await?;
    }
    // Views and the sign-in procedure need no grant, so the closed ones are dropped before a table is opened.
    let mut kept = subjects.clone();
    kept.retain(|one| removal(one).is_some());
    // Each repetition has a doubt about one more table.
    loop {
        for subject in std::mem::take(&mut kept) {
            if graph.reasons_to_close(subject, report).is_empty() {
                kept.push(subject);
            } else if let Some(sql) = removal(subject) {
                execute(target.client, &sql).await?;
            }
        }
        if open_tables(target.client, &graph, &groups, report).await? {
            break;
        }
        close_tables(target.client, &groups).await?;
    }
    let mut review = Review::default();
    for subject in subjects.into_iter().filter(|one| one.is_granted) {
        let reasons = graph.reasons_to_close(subject, report);
        match (reasons.first(), &subject.grant) {
            (Some(reason), _) => {
                let (state, opening) = closed_state(plan, subject);
                let object = format!("access to {}", subject.name);
                report.lose(&object, format!("{state}, because {reason}"));
                review.add(&subject.name, &reasons, &opening);
                if subject.kind == SubjectKind::Table {
                    review.table_openings += &format!("{opening}; ");
                }
            }
            (None, Some(grant)) => drop(execute(target.client, grant).await?),
            (None, None) => {}
        }
    }
    Ok(review)
}

/// Gives the policies the protection that they would have without options. If a closed table prevents that, the review script
/// adds the protection, and so fails if it opens the reader alone. A policy whose negated subquery misses rows even in open tables
/// keeps PostgreSQL's behaviour.
pub(super) async fn protect_negations(
    client: &Client,
    plan: &Plan,
    review: &mut Review,
) -> Result<(), Error> {
    let openings = review.table_openings.clone();
    for step in plan.steps.iter().filter(|step| step.stage == Stage::Review) {
        let sql = format!(
            "ALTER {} WITH (security_invoker = auto, protect_negations = true)",
            step.object
        );
        if !is_accepted(client, &sql).await?
            && !openings.is_empty()
            && is_accepted(client, &format!("BEGIN; {openings}{sql}; ROLLBACK")).await?
        {
            let reason = "its negated subquery reads a closed table; keep this statement if you open the policy's table";
            review.add(&step.object, &[reason.to_owned()], &sql);
        }
    }
    Ok(())
}

/// Runs a statement, and returns false if KalamDB rejects it.
async fn is_accepted(client: &Client, sql: &str) -> Result<bool, Error> {
    match execute(client, sql).await {
        Err(error) if is_rejection(&error) => Ok(false),
        result => result.map(|_| true),
    }
}

impl<'a> Graph<'a> {
    /// Returns every reason, the subject's own first, because accepting a harmless reason must not hide a serious one.
    /// A command does not repeat the reasons that close its whole table.
    fn reasons_to_close(&self, subject: &'a Subject, report: &'a Report) -> Vec<String> {
        let (mut reasons, mut seen) = (Vec::new(), BTreeSet::new());
        let doubts = |one: &'a Subject| report.doubts_about(&one.name).iter().chain(&one.doubts);
        if let Some((_, table)) = split_command(&subject.name) {
            let of_table = self.reachable(self.0[table], |from| &from.uses);
            seen.extend(of_table.into_iter().flat_map(doubts));
        }
        for one in self.reachable(subject, |from| &from.uses) {
            for doubt in doubts(one).filter(|doubt| seen.insert(*doubt)) {
                reasons.push(match one.name == subject.name {
                    true => doubt.clone(),
                    false => format!("it depends on {}, and {doubt}", one.name),
                });
            }
        }
        reasons
    }

    /// Returns `start` and the subjects that it leads to, the nearest first.
    fn reachable(&self, start: &'a Subject, edges: fn(&Subject) -> &[String]) -> Vec<&'a Subject> {
        let (mut found, mut seen, mut at) = (vec![start], BTreeSet::from([&start.name]), 0);
        while let Some(&from) = found.get(at) {
            let new = edges(from).iter().filter(|name| seen.insert(*name));
            found.extend(new.filter_map(|name| self.0.get(name.as_str()).copied()));
            at += 1;
        }
        found
    }
}

async fn close_tables(client: &Client, groups: &[Vec<&Subject>]) -> Result<(), Error> {
    for group in groups.iter().rev() {
        let closings = Vec::from_iter(group.iter().copied().map(closing));
        execute_atomically(client, &closings).await?;
    }
    Ok(())
}

async fn execute_atomically(client: &Client, statements: &[String]) -> Result<(), Error> {
    let sql = match statements {
        [] => return Ok(()),
        [only] => only.clone(),
        _ => format!("BEGIN; {}; COMMIT", statements.join("; ")),
    };
    execute(client, &sql).await.map(drop)
}

/// Returns the statement that closes a table or one of its commands.
fn closing(subject: &Subject) -> String {
    let command = split_command(&subject.name).map_or("ALL", |(command, _)| command);
    let clause = if command == "INSERT" {
        "WITH CHECK"
    } else {
        "USING"
    };
    let policy = closing_policy(subject);
    format!("CREATE POLICY IF NOT EXISTS {policy} AS RESTRICTIVE FOR {command} {clause} (false)")
}

/// Returns the name and the table of the policy that closes a table or one of its commands.
fn closing_policy(subject: &Subject) -> String {
    match split_command(&subject.name) {
        Some((command, table)) => format!("\"{command} closed by kalam import\" ON {table}"),
        None => format!("\"Closed by kalam import\" ON {}", subject.name),
    }
}

/// Returns false if KalamDB has rejected the opening of a group, on which an opened table may depend.
async fn open_tables(
    client: &Client,
    graph: &Graph<'_>,
    groups: &[Vec<&Subject>],
    report: &mut Report,
) -> Result<bool, Error> {
    for group in groups {
        let mut openings = Vec::new();
        for table in group {
            for command in WRITE_COMMANDS {
                let command = graph.0[format!("{command} on {}", table.name).as_str()];
                if command.is_granted && !graph.reasons_to_close(command, report).is_empty() {
                    execute(client, &closing(command)).await?;
                }
            }
            if graph.reasons_to_close(table, report).is_empty() {
                openings.push(opening(table));
            }
        }
        match execute_atomically(client, &openings).await {
            Err(error) if is_rejection(&error) => {
                for table in group {
                    report.doubt(&table.name, error.to_string());
                }
                return Ok(false);
            }
            result => result?,
        }
    }
    Ok(true)
}

/// Returns the statement that opens a table or one of its commands.
fn opening(subject: &Subject) -> String {
    format!("DROP POLICY IF EXISTS {}", closing_policy(subject))
}

/// Returns the statement that drops a closed view or sign-in procedure.
fn removal(subject: &Subject) -> Option<String> {
    match subject.kind {
        // The views that read this one inherit its doubts, so they are left out too, in any order.
        SubjectKind::View => Some(format!("DROP VIEW IF EXISTS {} CASCADE", subject.name)),
        SubjectKind::Hook => Some(format!("DROP {}", subject.object)),
        SubjectKind::Table | SubjectKind::Command | SubjectKind::Routine => None,
    }
}

/// Returns the state of a closed subject, and the statement that opens it.
fn closed_state(plan: &Plan, subject: &Subject) -> (&'static str, String) {
    match subject.kind {
        SubjectKind::Table => ("the table is closed to users", opening(subject)),
        SubjectKind::Command => ("the command is closed to users", opening(subject)),
        SubjectKind::Routine => (
            "the routine is closed to users",
            subject.grant.clone().unwrap_or_default(),
        ),
        SubjectKind::View => ("the view is left out", plan.replacement(&subject.object)),
        SubjectKind::Hook => (
            "the procedure is left out",
            plan.replacement(&subject.object),
        ),
    }
}
