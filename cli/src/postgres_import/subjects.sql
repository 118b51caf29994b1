-- Returns the JSON form of a `Subject` for each table, write command, view and routine. A *doubt* is a reason why it may allow more in KalamDB although
-- all its statements succeed. The lists in this file name what is understood, so that anything unknown is a doubt.
, subjects (name, object, kind, is_granted, opening) AS (
  SELECT name, 'table ' || name, 'table',
    has_schema AND (has_any_column_privilege(role, oid, 'SELECT, INSERT, UPDATE') OR has_table_privilege(role, oid, 'DELETE')), NULL
  FROM access
UNION ALL
  SELECT command || ' on ' || name, 'table ' || name, 'command',
    has_schema AND CASE command WHEN 'UPDATE' THEN has_any_column_privilege(role, oid, command) ELSE has_table_privilege(role, oid, command) END, NULL
  FROM access, write_commands
UNION ALL
  SELECT name, 'view ' || name, 'view', true, NULL FROM relations WHERE relkind = 'v'
UNION ALL
  SELECT name || '()', lower(kind) || ' ' || name, 'routine', pronamespace IN (TABLE reachable_schemas) AND has_function_privilege(a.oid, r.oid, 'EXECUTE')
    AND prorettype <> 'trigger'::regtype, format('GRANT EXECUTE ON %s %s TO user', kind, name)
  FROM own_routines r, app_role a
UNION ALL
  SELECT DISTINCT subjects[1], 'procedure kalam_auth.on_sign_in', 'hook', true, NULL FROM triggers WHERE is_sign_up
), cascades AS (
  SELECT command || ' on ' || parent.name AS parent, child.name AS child_table,
    CASE WHEN command = 'DELETE' AND action = 'c' THEN 'DELETE on ' ELSE 'UPDATE on ' END || child.name AS child
  FROM pg_constraint JOIN tables parent ON parent.oid = confrelid JOIN tables child ON child.oid = conrelid,
    LATERAL (VALUES ('DELETE', confdeltype), ('UPDATE', confupdtype)) actions (command, action)
  WHERE action NOT IN ('a', 'r')
), edges (subject, used) AS (
  SELECT subject, used FROM mentions
UNION
  -- Code that has the word of a command may run that command on every table that it mentions.
  SELECT subject, command || ' on ' || used FROM mentions JOIN tables ON name = used
  JOIN (SELECT DISTINCT subject, CASE word WHEN 'truncate' THEN 'DELETE' ELSE upper(word) END FROM tokens
    WHERE kind IN ('routine', 'trigger function') AND word IN ('insert', 'update', 'delete', 'truncate')) written (subject, command) USING (subject)
UNION
  SELECT parent, unnest(ARRAY[child, child_table]) FROM cascades
), inexact_columns AS (
  SELECT * FROM columns WHERE supported_type IS NULL OR attcollation IN (SELECT oid FROM pg_collation WHERE NOT collisdeterministic)
), database_doubts (doubt) AS (
  SELECT format('the setting %s is not carried over', name) FROM settings
  -- Only `current_setting` can read a custom setting, and that function is a doubt itself.
  WHERE name !~ ('^(search_path|timezone|datestyle|intervalstyle|application_name|client_.*|lc_.*|extra_float_digits|default_text_search_config'
      '|default_transaction_isolation|synchronous_commit|.*_(timeout|mem|cost)|(log|track|enable|max|effective|jit).*|default_statistics_target)$')
    AND (name !~ '\.' OR name ~ '^(pgrst\.db_pre_|plpgsql\.|anon\.)')
    AND NOT (name = 'session_preload_libraries' AND value ~ '^(safeupdate|supautils|[", ])*$')
UNION ALL
  SELECT format('the search path of the role %s is not carried over', setrole::regrole) FROM settings
  WHERE name = 'search_path' AND precedence < 0
UNION ALL
  SELECT format('the %s is not imported', pg_describe_object(classid, objid, 0)) FROM (
    SELECT classid, objid FROM pg_depend WHERE refclassid = 'pg_namespace'::regclass AND refobjid IN (SELECT oid FROM schemas)
      AND classid <> ALL('{pg_class, pg_type, pg_proc, pg_extension, pg_default_acl, pg_collation, pg_statistic_ext}'::regclass[])
      AND classid::regclass::text !~ '^pg_(publication|ts)_'
    -- PostgreSQL's own objects have lower numbers.
    UNION SELECT tableoid, oid FROM pg_cast WHERE oid >= 16384
    UNION SELECT tableoid, oid FROM pg_event_trigger WHERE evtenabled <> 'D' AND evtevent !~ '^(ddl_command_.*|sql_drop|table_rewrite)$'
    EXCEPT TABLE extension_members) unknown
UNION ALL
  SELECT format('KalamDB has its own function %s', name) FROM own_routines WHERE name IN ('auth.uid', 'auth.email', 'auth.role', 'auth.jwt')
UNION ALL
  SELECT format('the security labels of %s are not imported', provider) FROM pg_seclabel WHERE objoid IN (SELECT oid FROM relations)
), doubts (subject, doubt) AS (
  SELECT name, doubt FROM subjects, database_doubts
UNION ALL
  SELECT t.name, format('the %s is not imported', pg_describe_object(classid, objid, 0))
  FROM pg_depend JOIN tables t ON refclassid = 'pg_class'::regclass AND refobjid = t.oid
  WHERE classid <> ALL('{pg_class, pg_type, pg_proc, pg_attrdef, pg_constraint, pg_trigger, pg_policy, pg_rewrite, pg_statistic_ext, pg_publication_rel}'::regclass[])
    OR (classid, objid) IN (SELECT tableoid, oid FROM pg_constraint WHERE contype NOT IN ('p', 'u', 'c', 'f', 'x', 't', 'n')
      OR contype = 'f' AND conparentid = 0 AND conrelid NOT IN (SELECT oid FROM tables))
UNION ALL
  SELECT name, format('the inheritance of %s is not imported', name) FROM tables JOIN pg_inherits ON oid IN (inhrelid, inhparent) WHERE relkind = 'r'
UNION ALL
  SELECT unnest(writes), format('the bounds of the partitions of %s are not enforced', partrelid::regclass)
  FROM pg_partitioned_table JOIN tables ON oid = pg_partition_root(partrelid) WHERE partdefid = 0
UNION ALL
  SELECT subject, format('the %s applies to only some users', object) FROM policies
  WHERE NOT applies AND has_policies AND EXISTS (SELECT FROM members m, unnest(polroles) r WHERE pg_has_role(m.oid, nullif(r, 0), 'USAGE'))
UNION ALL
  SELECT table_name, format('the %s is in a key, and compares differently', object) FROM inexact_columns
  JOIN pg_index ON indrelid = attrelid AND indisunique AND strpos(substring(pg_get_indexdef(indexrelid) FROM '\(.*'), quote_ident(attname)) > 0
UNION ALL
  SELECT t.subject, format('the %s uses the %s, which compares differently', t.object, c.object) FROM tokens t JOIN inexact_columns c ON attname = word
  WHERE regexp_replace(t.subject, '^[A-Z]+ on ', '') = table_name OR kind = 'trigger function' OR (t.subject, table_name) IN (SELECT subject, used FROM mentions)
UNION ALL
  SELECT subject, format('the %s has quotes or comments that the import cannot read', object) FROM code
  WHERE routine IS NOT NULL AND (bare ~* '\$\w*\$|''|\*/|\mu&' OR source ~* '\me''[^'']*\\''|/\*([^*]|\*+[^*/])*/\*')
UNION ALL
  SELECT subject, CASE
      WHEN word = 'execute' AND kind <> 'trigger' THEN format('the %s runs dynamic SQL', object)
      WHEN word IN ('current_schema', 'current_catalog', 'system_user') THEN format('the %s uses %s, which has another value here', object, word)
      WHEN word ~ '^(current_(date|time)|localtime.*|date(_part|_trunc)?|extract|to_char|without)$' AND kind <> 'default' AND EXISTS (TABLE other_time_zones)
        THEN format('the %s may depend on the time zone', object)
    END
  FROM tokens
UNION ALL
  -- If each user has a role, the role's name means what the account's name means here.
  SELECT subject, format('the %s tests the current role, which is an account here', object) FROM code
  WHERE regexp_replace(bare, '"[^"]*"', '', 'g') ~* '(?<!\.)\m(current_user|session_user|current_role|user)\M'
    AND NOT (kind IN ('policy', 'default') AND EXISTS (TABLE members) AND NOT $5 AND source !~ '''')
UNION ALL
  SELECT m.subject, format('the %s uses %s', object, used) || CASE
      WHEN used NOT IN (SELECT name FROM subjects) THEN ', which is not imported'
      WHEN qualifier IS NULL AND m.nspname IS DISTINCT FROM coalesce(home, CASE WHEN $5 AND NOT has_path AND r.nspname = ANY($4) THEN r.nspname END)
        THEN ' without its schema, so the name may resolve differently'
      WHEN is_routine THEN CASE
        WHEN m.oid IN (SELECT tgfoid FROM triggers) THEN NULL
        WHEN NOT has_function_privilege(runner, m.oid, 'EXECUTE') OR m.routine IS NOT NULL AND NOT has_schema_privilege(runner, namespace, 'USAGE')
          THEN ' without the privilege to call it'
        WHEN definer IS NULL AND (m.kind = 'view' OR m.kind = 'routine' AND r.pronamespace IN (TABLE reachable_schemas))
          AND namespace NOT IN (TABLE reachable_schemas) THEN ', which users cannot call' END
      -- Without a privilege, PostgreSQL fails where KalamDB finds no rows.
      WHEN NOT has_schema_privilege(runner, namespace, 'USAGE') OR definer IS NULL AND namespace NOT IN (TABLE reachable_schemas)
        OR NOT has_table_privilege(runner, m.oid, CASE keyword WHEN 'into' THEN 'INSERT' ELSE 'SELECT' END)
        OR NOT has_table_privilege(runner, m.oid, 'DELETE') AND object IN (SELECT object FROM tokens WHERE word IN ('delete', 'truncate'))
        OR NOT has_table_privilege(definer, m.oid, 'UPDATE')
        THEN CASE WHEN definer IS NULL THEN ', for which users lack a privilege' ELSE ', for which its owner lacks a privilege' END
      WHEN coalesce(v.reloptions::text, '') !~ 'security_invoker=(true|on|1|yes)' AND m.kind = 'view'
        AND (m.oid IN (SELECT oid FROM tables WHERE relrowsecurity) OR NOT has_table_privilege(v.relowner, m.oid, 'SELECT'))
        THEN ' with the permissions of its owner, but here with those of its caller'
    END
  FROM mentions m LEFT JOIN homes USING (routine) LEFT JOIN own_routines r ON r.oid = m.routine LEFT JOIN relations v ON v.name = m.subject,
    LATERAL (SELECT coalesce(definer, oid) AS runner FROM app_role) roles
UNION ALL
  SELECT name, format('users cannot read the view %s in the source, and views have no privileges here', name) FROM relations v, app_role a
  WHERE relkind = 'v' AND NOT (relnamespace IN (TABLE reachable_schemas) AND has_table_privilege(a.oid, v.oid, 'SELECT'))
UNION ALL
  SELECT parent, format('a cascade runs the %s as the owner of its table, but here as the user', object)
  FROM cascades JOIN triggers ON child = ANY(subjects) WHERE tgfoid IN (SELECT routine FROM mentions WHERE definer IS NULL)
)
SELECT json_build_object('name', name, 'object', object, 'kind', kind, 'is_granted', is_granted, 'grant', opening, 'doubts', coalesce(reasons, '{}'),
  'reads', coalesce(reads, '{}'), 'uses', coalesce(uses, '{}'))::text
FROM subjects LEFT JOIN (SELECT subject, array_remove(array_agg(DISTINCT doubt), NULL) FROM doubts GROUP BY 1) d (name, reasons) USING (name)
LEFT JOIN (SELECT subject, array_agg(used ORDER BY used) FROM edges GROUP BY 1) e (name, uses) USING (name)
LEFT JOIN (
  SELECT regexp_replace(subject, '^[A-Z]+ on ', ''), array_agg(DISTINCT used) FROM mentions WHERE definer IS NULL GROUP BY 1
) r (name, reads) USING (name)
WHERE EXISTS (TABLE app_role) ORDER BY name
