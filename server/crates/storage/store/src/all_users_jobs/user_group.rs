//! A user group's own records of the unfinished jobs. With them, the group decides whether a write is still wanted without
//! reading the main group (I2).

use kalam_model::{GroupLayout, RaftGroup, Slot, UserId};

use super::{JOBS, STEPS};
use crate::system_records::Space;
use crate::{Batch, Error, Family, key_encoding};

/// Each job's id, and the last user that it is done with.
const POSITIONS: Space<str, (String, Option<UserId>)> = Space::new(133, "job position");

/// The users after a job's position whose rows it must not change, because it has done so or because they are purged.
const EXCLUDED: Space<(String, UserId), ()> = Space::new(135, "excluded user");

/// Copies the progress of the unfinished jobs to the new user groups.
pub fn split(batch: &mut Batch, layout: GroupLayout) -> Result<(), Error> {
    for group in layout.user_groups() {
        copy_unfinished(batch, group)?;
    }
    for step in STEPS.all(batch)? {
        claim(
            batch,
            layout.group_of_slot(Slot::of_user(&step.user)),
            &step.job,
            &step.user,
        )?;
    }
    Ok(())
}

/// Gives a user group the positions of exactly the unfinished jobs.
pub fn copy_unfinished(batch: &mut Batch, group: RaftGroup) -> Result<(), Error> {
    let mut unfinished = JOBS.all(batch)?;
    unfinished.retain(|job| job.progress.finished_at.is_none());
    for (id, _) in POSITIONS.in_group(group).all(batch)? {
        if unfinished.iter().all(|job| job.id != id) {
            finish(batch, group, &id)?;
        }
    }
    unfinished
        .into_iter()
        .try_for_each(|job| set_position(batch, group, &job.id, job.progress.last_user))
}

/// Returns whether the job may change the rows of `user`, and makes sure that it may not do so again.
pub fn claim(batch: &mut Batch, group: RaftGroup, job: &str, user: &UserId) -> Result<bool, Error> {
    let (excluded, key) = (EXCLUDED.in_group(group), (job.to_owned(), user.clone()));
    let position = POSITIONS.in_group(group).get(batch, job)?;
    let is_pending = position.is_some_and(|(_, last_user)| last_user.as_ref() < Some(user))
        && excluded.get(batch, &key)?.is_none();
    if is_pending {
        excluded.put(batch, &key, &());
    }
    Ok(is_pending)
}

/// Keeps all jobs from writing for a purged user.
pub fn exclude(batch: &mut Batch, group: RaftGroup, user: &UserId) -> Result<(), Error> {
    for (job, _) in POSITIONS.in_group(group).all(batch)? {
        claim(batch, group, &job, user)?;
    }
    Ok(())
}

pub fn set_position(
    batch: &mut Batch,
    group: RaftGroup,
    job: &str,
    last_user: Option<UserId>,
) -> Result<(), Error> {
    let (positions, excluded) = (POSITIONS.in_group(group), EXCLUDED.in_group(group));
    let past = |user: Option<&UserId>| {
        user.map_or_else(
            || excluded.key(job),
            |user| key_encoding::prefix_end(&excluded.key(&(job, user))),
        )
    };
    if let Some((_, previous)) = positions
        .get(batch, job)?
        .filter(|(_, previous)| *previous < last_user)
    {
        batch.clear(
            Family::Meta,
            past(previous.as_ref())..past(last_user.as_ref()),
        )?;
    }
    positions.put(batch, job, &(job.to_owned(), last_user));
    Ok(())
}

pub fn finish(batch: &mut Batch, group: RaftGroup, job: &str) -> Result<(), Error> {
    POSITIONS.in_group(group).delete(batch, job);
    batch.clear(
        Family::Meta,
        key_encoding::prefix_range(&EXCLUDED.in_group(group).key(job)),
    )
}
