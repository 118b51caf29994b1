//! The SQL behind the meta-commands that list database objects.

pub const USERS: &str = "SELECT user_id, username, role, email, created_at, locked_until FROM system.users \
    WHERE deleted_at IS NULL ORDER BY username";
pub const JOBS: &str = "SELECT job_id, job_type, status, message, progress, created_at, finished_at \
    FROM system.jobs ORDER BY created_at DESC";
pub const LIVE_QUERIES: &str = "SELECT live_id, user_id, namespace_id, table_name, status, query, changes, \
    created_at FROM system.live ORDER BY created_at";
