//! The checks that find objects which older storage formats allowed, and which only an administrator can correct.

/// Each query returns the names of objects, and has the step that corrects them.
pub const CHECKS: [(&str, &str); 3] = [
    (
        "SELECT 'account ' || user_id FROM system.users \
         WHERE auth_type = 'oauth' AND oauth_issuer IS NULL AND deleted_at IS NULL ORDER BY 1",
        "no provider can sign it in: run ALTER USER … SET OAUTH with an issuer",
    ),
    (
        r"SELECT name FROM (
            SELECT 'routine ' || routine_schema || '.' || routine_name AS name, routine_definition AS code FROM information_schema.routines
            UNION ALL SELECT 'policy ' || policy_name || ' on ' || namespace_id || '.' || table_name,
                concat(using_condition, ';', check_condition) FROM system.policies
        ) definitions
        WHERE regexp_replace(lower(code), '::\w+|[()\s]', '', 'g') ~ replace(replace(
            'USER(=|<>|!=|(not)?in|is(not)?distinctfrom)ROLE|ROLE(=|<>|!=)USER',
            'USER', '(current_user|current_role|session_user)'),
            'ROLE', $$'(anon|authenticated|authenticator|service_role|supabase_admin|supabase_auth_admin|user)'$$)
        ORDER BY 1",
        "it compares CURRENT_USER, which is the name of an account, with a role: rewrite the comparison",
    ),
    (
        "SELECT DISTINCT 'topic ' || topic_id FROM system.topics WHERE sources::TEXT LIKE '%\"outdated_key\":%' ORDER BY 1",
        "equal ordering keys can be delivered out of order: pause the writes, let the workers catch up, then drop all \
         sources with a key and add them again",
    ),
];

/// Returns whether a statement of a dump has an offset as a time zone, which fails only when it is evaluated.
pub fn has_offset_zone(sql: &str) -> bool {
    let code = String::from_iter(sql.split_whitespace()).to_lowercase();
    let parts = Vec::from_iter(code.split('\''));
    parts.array_windows().any(|[before, zone, after]| {
        let is_offset = zone.strip_prefix(['+', '-']).is_some_and(|digits| {
            digits.chars().all(|c| c.is_ascii_digit() || c == ':')
                && digits.contains(|c| matches!(c, '1'..='9'))
        });
        let is_last_argument = before.ends_with(',') && after.starts_with(')');
        is_offset
            && (before.trim_end_matches('(').ends_with("timezone")
                || (is_last_argument && zone.contains(':') && code.contains("date_trunc(")))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offset_is_found_only_as_a_time_zone() {
        for (sql, expected) in [
            ("at AT TIME ZONE '+02:00'", true),
            ("timezone('-05', at)", true),
            ("date_trunc('day', at, '-05:00')", true),
            ("at AT TIME ZONE '+00:00'", false),
            ("at AT TIME ZONE 'Etc/GMT-2'", false),
            ("concat(a, '+02:00')", false),
        ] {
            assert_eq!(has_offset_zone(sql), expected, "{sql}");
        }
    }
}
