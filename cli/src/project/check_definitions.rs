//! Finds the definitions that a project's migrations have created, but that fail when they run.

use kalam_link::Client;
use kalam_link::core::quote;

use super::ProjectError;
use crate::catalog::routines;
use crate::dump::show_create;
use crate::error::Error;

/// Fails for the views, policies, triggers and schedules that a dump reports as broken, and for invalid routines.
pub(super) async fn check_definitions(client: &Client) -> Result<(), Error> {
    let results = show_create(client, Vec::new()).await?.results;
    let notices = results.into_iter().flat_map(|result| result.notices);
    let mut errors = Vec::from_iter(notices.map(|notice| notice.message));
    for routine in routines::read(client).await? {
        let name = quote::qualified(&routine.namespace, &routine.name);
        let sql = format!("ALTER {} {name} VALIDATE", routine.kind);
        match client.query(sql, &[]).await {
            Ok(_) => {}
            Err(kalam_link::Error::Server { error, .. }) => {
                let place = error.fields.context.as_deref().unwrap_or(&name);
                errors.push(format!("{place}: {}", error.message));
            }
            Err(error) => return Err(error.into()),
        }
    }
    match errors.is_empty() {
        true => Ok(()),
        false => Err(ProjectError::InvalidDefinitions { errors }.into()),
    }
}
