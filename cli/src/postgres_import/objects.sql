-- Returns the JSON form of a `Step` for everything except the tables, their rows and the accounts. A step has a statement, a
-- difference, or the reason for a loss.
, routines AS (
  SELECT p.*, format('%I.%I', nspname, proname) AS name, CASE prokind WHEN 'p' THEN 'PROCEDURE' ELSE 'FUNCTION' END AS kind,
    CASE
      WHEN prokind NOT IN ('f', 'p') THEN 'aggregate and window functions cannot be defined; use built-in functions'
      WHEN count(*) OVER (PARTITION BY pronamespace, proname) > 1 THEN 'overloading is not supported; give each variant its own name'
      WHEN prosecdef AND NOT (rolsuper OR rolbypassrls) AND EXISTS (
        SELECT FROM tables WHERE NOT pg_has_role(proowner, relowner, 'USAGE') OR relrowsecurity AND relforcerowsecurity)
        THEN 'its owner has limited access, but a definer would have full access; review the body, and create it yourself'
      WHEN prosrc ~* '\m(current_user|session_user|current_role)\M'
        THEN 'it tests the current role, which is an account here; use auth.uid() or auth.role()'
      ELSE (
        SELECT format('it uses %s.%s, which is not imported; move that data to your own schema', used[1], used[2])
        FROM regexp_matches(prosrc, '\m(\w+)"?\."?(\w+)(?:\(\)\s*->>\s*''(\w+)'')?', 'g') used JOIN pg_namespace n ON n.nspname = used[1]
        WHERE n.oid NOT IN (SELECT oid FROM schemas) AND used[1] NOT IN ('pg_catalog', 'extensions')
          AND NOT (used[1] = 'auth' AND (used[2] IN ('uid', 'email', 'role') OR coalesce(used[3], '') IN ('sub', 'email', 'role')))
        LIMIT 1)
    END AS loss
  FROM pg_proc p JOIN schemas s ON s.oid = pronamespace JOIN pg_roles owner ON owner.oid = proowner
  WHERE ('pg_proc'::regclass::oid, p.oid) NOT IN (TABLE extension_members)
), constraints AS (
  SELECT c.*, t.name AS table_name, format('constraint %I on %s', conname, t.name) AS object,
    format('ALTER TABLE %s ADD CONSTRAINT %I %s', t.name, conname, regexp_replace(pg_get_constraintdef(c.oid), ' NOT VALID$', '')) AS sql,
    confrelid IS NOT DISTINCT FROM to_regclass('auth.users') AS references_accounts
  FROM pg_constraint c JOIN tables t ON t.oid = conrelid WHERE contype IN ('c', 'f', 'u', 'x') AND conparentid = 0
), owners AS (
  SELECT DISTINCT ON (conrelid) c.oid, attname, confdeltype FROM constraints c JOIN pg_attribute ON attrelid = conrelid AND attnum = conkey[1]
  WHERE references_accounts AND atttypid = 'uuid'::regtype AND confdeltype IN ('c', 'n') ORDER BY conrelid, confdeltype, attnum
), access AS (
  SELECT t.*, a.oid AS role, has_schema_privilege(a.oid, relnamespace, 'USAGE') AS has_schema,
    relrowsecurity AND NOT bypasses AND (relforcerowsecurity OR NOT pg_has_role(a.oid, relowner, 'USAGE')) AS has_policies
  FROM tables t, app_role a
), steps (stage, rank, object, "table", is_guard, sql, difference, loss) AS (
  SELECT 'types', 0, format('schema %I', nspname), NULL, false, format('CREATE NAMESPACE IF NOT EXISTS %I', nspname), NULL, NULL
  FROM schemas WHERE nspname <> 'public'
UNION ALL
  SELECT 'types', 1, format('extension %I', extname), NULL, false,
    CASE WHEN extname IN ('vector', 'citext', 'unaccent', 'pgcrypto', 'uuid-ossp') THEN format('CREATE EXTENSION IF NOT EXISTS %I', extname) END,
    CASE WHEN extname NOT IN ('vector', 'citext', 'unaccent', 'pgcrypto', 'uuid-ossp') THEN 'its functions are not available' END, NULL
  FROM pg_extension WHERE extname <> 'plpgsql'
UNION ALL
  SELECT 'types', 2, format('type %s', t.oid::regtype), NULL, false, format('CREATE TYPE %I.%I AS ENUM (%s)', nspname, typname,
    (SELECT string_agg(quote_literal(enumlabel), ', ' ORDER BY enumsortorder) FROM pg_enum WHERE enumtypid = t.oid)), NULL, NULL
  FROM pg_type t JOIN schemas s ON s.oid = typnamespace WHERE typtype = 'e'
UNION ALL
  SELECT 'constraints', 0, object, NULL, false, NULL, concat_ws('; ',
      CASE WHEN supported_type IS NULL THEN format('the type %s is stored as text, and compares as text', format_type(base, modifier)) END,
      CASE WHEN attcollation <> 0 AND attcollation <> (SELECT oid FROM pg_collation WHERE collname = 'default') THEN 'its collation is ignored' END),
    CASE
      WHEN has_domain THEN 'it has the base type of its domain; add the constraints and the default of the domain to the table'
      WHEN attidentity <> '' AND counter IS NULL THEN 'only a counter that counts up by one is supported; give the column a default'
    END
  FROM columns
UNION ALL
  SELECT CASE WHEN calls_routine THEN 'code' ELSE 'constraints' END, 0, 'default of ' || object, NULL, false, concat_ws('; ',
    CASE WHEN counter IS NOT NULL AND attidentity = '' THEN format('ALTER SEQUENCE %s OWNED BY %s.%I', counter::regclass, table_name, attname) END,
    format('ALTER TABLE %s ALTER COLUMN %I SET DEFAULT ', table_name, attname) || default_sql,
    format('ALTER TABLE %s ALTER COLUMN %I RESTART WITH ', table_name, attname) || CASE WHEN counter IS NOT NULL THEN coalesce(
      pg_sequence_last_value(counter) + 1,
      -- Until `nextval` has been called, only the sequence's own row has its position.
      (xpath('//last_value/text()', query_to_xml(format('SELECT last_value FROM %s', counter::regclass), false, false, '')))[1]::text::bigint)
    END), NULL, NULL
  FROM columns WHERE counter IS NOT NULL OR default_sql IS NOT NULL AND attgenerated = ''
UNION ALL
  SELECT 'constraints', 0, CASE relkind WHEN 'S' THEN 'sequence ' ELSE 'relation ' END || name, NULL, false, NULL,
    CASE WHEN relkind = 'p' THEN 'its partitions become one table'
      WHEN relkind = 'r' AND relhassubclass THEN 'its queries do not include the tables that inherit from it' END,
    CASE
      WHEN relkind = 'm' THEN 'materialized views are not supported; use a view, or a table that a schedule fills'
      WHEN relkind = 'f' THEN 'foreign tables are not supported; copy its rows to an ordinary table first'
      WHEN relkind = 'S' AND oid NOT IN (SELECT counter FROM columns WHERE counter IS NOT NULL)
        THEN 'a sequence must be the counter of one column; use a serial column'
    END
  FROM relations
UNION ALL
  SELECT 'constraints', 1, format('index %s', indexrelid::regclass), NULL, false,
    regexp_replace(pg_get_indexdef(indexrelid), 'INDEX (.*?) ON (?:ONLY )?(\S)', 'INDEX IF NOT EXISTS \1 ON \2'), NULL, NULL
  FROM pg_index JOIN tables t ON t.oid = indrelid
  WHERE indisvalid AND indexrelid NOT IN (SELECT conindid FROM pg_constraint WHERE contype IN ('p', 'u', 'x'))
UNION ALL
  SELECT 'constraints', CASE contype WHEN 'f' THEN 3 ELSE 2 END, object, NULL, false,
    sql || CASE WHEN contype IN ('c', 'f') THEN ' NOT VALID' ELSE '' END, NULL, NULL
  FROM constraints WHERE NOT references_accounts
UNION ALL
  SELECT 'validation', 0, object, NULL, false, format('ALTER TABLE %s VALIDATE CONSTRAINT %I', table_name, conname), NULL, NULL
  FROM constraints WHERE NOT references_accounts AND contype IN ('c', 'f') AND convalidated
UNION ALL
  SELECT 'constraints', 4, object, NULL, false,
    CASE WHEN attname IS NOT NULL THEN format('ALTER TABLE %s SET TBLPROPERTIES (OWNER_COLUMN = %L, OWNER_CHECK = ''ACCOUNT'', ON_PURGE = %L)',
      table_name, attname, CASE o.confdeltype WHEN 'c' THEN 'DELETE' ELSE 'SET NULL' END) END,
    CASE WHEN attname IS NULL THEN 'it is not enforced, and the purge of an account leaves these rows; only one reference to auth.users '
      'with ON DELETE CASCADE or SET NULL becomes the owner column' END, NULL
  FROM constraints c LEFT JOIN owners o USING (oid) WHERE references_accounts
UNION ALL
  SELECT 'constraints', 5, 'comment on ' || name, NULL, false, format('COMMENT ON %s IS %L',
    CASE objsubid WHEN 0 THEN 'TABLE ' || name ELSE format('COLUMN %s.%I', name, attname) END, description), NULL, NULL
  FROM pg_description JOIN tables t ON classoid = 'pg_class'::regclass AND objoid = t.oid
  LEFT JOIN pg_attribute ON attrelid = t.oid AND attnum = objsubid
UNION ALL
  SELECT 'code', 0, lower(kind) || ' ' || name, NULL, false,
    CASE WHEN loss IS NULL THEN regexp_replace(pg_get_functiondef(oid), '^CREATE OR REPLACE', 'CREATE') END,
    CASE WHEN loss IS NULL AND prosrc ~* '\mfloat\M' THEN 'FLOAT has 32 bits in its body; write DOUBLE PRECISION' END, loss
  FROM routines
UNION ALL
  SELECT 'code', 1, 'view ' || name, NULL, false, format('CREATE VIEW %s AS %s', name, rtrim(pg_get_viewdef(oid), ';')),
    CASE WHEN EXISTS (TABLE app_role) AND coalesce(reloptions::text, '') !~ 'security_invoker=(true|on|1|yes)'
      THEN 'it runs with the permissions of its caller, not its owner; use a definer to show more' END, NULL
  FROM relations WHERE relkind = 'v'
UNION ALL
  SELECT 'access', 0, format('trigger %I on %s', tgname, tgrelid::regclass), t.name, true,
    CASE WHEN t.name IS NOT NULL THEN pg_get_triggerdef(g.oid) END, NULL,
    CASE WHEN t.name IS NULL THEN 'its table is not imported; for accounts, use the setting accounts.on_sign_in' END
  FROM pg_trigger g LEFT JOIN tables t ON t.oid = tgrelid
  WHERE NOT tgisinternal AND tgenabled IN ('O', 'A') AND (t.name IS NOT NULL OR tgrelid = to_regclass('auth.users'))
UNION ALL
  SELECT 'access', 0, format('rule %I on %s', rulename, name), name, true, NULL, NULL, 'rules are not supported; use a trigger'
  FROM pg_rewrite JOIN tables t ON t.oid = ev_class
UNION ALL
  SELECT 'access', 1, format('privileges of %s %s', lower(kind), name), NULL, false, format('GRANT EXECUTE ON %s %s TO %s', kind, name,
    CASE WHEN (SELECT has_schema_privilege(oid, pronamespace, 'USAGE') AND has_function_privilege(oid, r.oid, 'EXECUTE') FROM app_role)
      THEN 'user' ELSE 'service' END), NULL, NULL
  FROM routines r WHERE loss IS NULL AND prorettype <> 'trigger'::regtype
UNION ALL
  SELECT 'access', 2, format('%s privilege on %s', command, name), name, true,
    format('CREATE POLICY "No %s privilege" ON %s AS RESTRICTIVE FOR %1$s %3$s (false)', command, name, clause), NULL,
    CASE WHEN command <> 'DELETE' AND has_schema AND has_any_column_privilege(role, oid, replace(command, 'DELETE', 'SELECT'))
      THEN 'only UPDATE can be granted for single columns, so the command is denied; move the other columns to their own table' END
  FROM access, (VALUES ('SELECT', 'USING'), ('INSERT', 'WITH CHECK'), ('DELETE', 'USING')) commands (command, clause)
  WHERE NOT (has_schema AND has_table_privilege(role, oid, command))
UNION ALL
  SELECT 'access', 2, 'UPDATE privilege on ' || name, name, true, format('REVOKE UPDATE ON %s FROM user', name) || coalesce((
    SELECT format('; GRANT UPDATE (%s) ON %s TO user', string_agg(quote_ident(attname), ', ' ORDER BY attnum), name) FROM columns
    WHERE attrelid = a.oid AND has_schema AND attgenerated = '' AND has_column_privilege(role, attrelid, attnum, 'UPDATE') HAVING count(*) > 0), ''), NULL, NULL
  FROM access a
  WHERE NOT (has_schema AND has_table_privilege(role, oid, 'UPDATE')) OR oid IN (SELECT attrelid FROM columns WHERE attgenerated <> '')
UNION ALL
  SELECT 'access', 3, 'privileges on ' || name, name, false, format('CREATE POLICY "Granted" ON %s USING (true)', name), NULL, NULL
  FROM access WHERE NOT has_policies
UNION ALL
  SELECT 'access', 3, format('policy %I on %s', polname, t.name), t.name, NOT polpermissive,
    CASE WHEN applies THEN concat(format('CREATE POLICY %I ON %s', polname, t.name), CASE WHEN NOT polpermissive THEN ' AS RESTRICTIVE' END,
      ' FOR ', CASE polcmd WHEN 'r' THEN 'SELECT' WHEN 'a' THEN 'INSERT' WHEN 'w' THEN 'UPDATE' WHEN 'd' THEN 'DELETE' ELSE 'ALL' END,
      ' USING (' || pg_get_expr(polqual, polrelid) || ')', ' WITH CHECK (' || pg_get_expr(polwithcheck, polrelid) || ')',
      ' WITH (security_invoker = auto)') END,
    CASE WHEN NOT applies THEN 'it is skipped, because it does not apply to the role of signed-in users' END,
    CASE WHEN a.oid IS NULL THEN 'the role of your users is unknown; name it with --role' END
  FROM pg_policy JOIN tables t ON t.oid = polrelid LEFT JOIN access a ON a.oid = polrelid,
    LATERAL (SELECT has_policies AND EXISTS (SELECT FROM unnest(polroles) r WHERE CASE r WHEN 0 THEN true ELSE pg_has_role(role, r, 'USAGE') END) AS applies) x
), checked_steps AS (
  SELECT stage, rank, object, "table", is_guard, CASE WHEN NOT tests_role THEN sql END AS sql, difference,
    CASE WHEN tests_role THEN 'it tests the current role, which is an account here; use auth.uid() or auth.role()' ELSE loss END AS loss
  FROM steps, LATERAL (SELECT stage = 'access' AND sql ~ 'CURRENT_USER|SESSION_USER|CURRENT_ROLE'
    AND EXISTS (SELECT FROM pg_roles WHERE strpos(sql, quote_literal(rolname)) > 0) AS tests_role) x
), reviews AS (
  SELECT 'review', rank, object, "table", false, 'ALTER ' || object || ' WITH (security_invoker = auto)', NULL, NULL
  FROM checked_steps WHERE object ^@ 'policy' AND sql IS NOT NULL
UNION ALL
  SELECT 'review', 0, lower(kind) || ' ' || name, NULL, false, format('ALTER %s %s VALIDATE', kind, name), NULL, NULL FROM routines WHERE loss IS NULL
)
SELECT json_build_object('stage', stage, 'object', object, 'table', "table", 'is_guard', is_guard, 'difference', nullif(difference, ''), 'loss', loss,
  -- In Supabase, auth.uid() is a UUID, and NULL for a service. A policy applies only to users, and needs no cast.
  'sql', CASE WHEN sql ^@ 'CREATE POLICY' OR sql ^@ 'COMMENT' THEN sql ELSE replace(sql, 'auth.uid()', 'TRY_CAST(auth.uid() AS UUID)') END)::text
FROM (TABLE checked_steps UNION ALL TABLE reviews) s WHERE sql IS NOT NULL OR difference <> '' OR loss IS NOT NULL
ORDER BY rank, object, sql
