//! The queries that find objects which older storage formats allowed, and which only an administrator can correct.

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
