-- Returns the JSON form of a `Step` for everything except the tables, their rows and the accounts. A step has a statement, a
-- difference, or the reason for a loss. Its subjects stay closed to users if it is missing.
, routines AS (
  SELECT p.*,
    CASE
      WHEN prokind NOT IN ('f', 'p') THEN 'aggregate and window functions cannot be defined; use built-in functions'
      WHEN count(*) OVER (PARTITION BY pronamespace, proname) > 1 THEN 'overloading is not supported; give each variant its own name'
      WHEN prosecdef AND NOT (rolsuper OR rolbypassrls) AND EXISTS (
        SELECT FROM tables WHERE NOT pg_has_role(proowner, relowner, 'USAGE') OR relrowsecurity AND relforcerowsecurity)
        THEN 'its owner has limited access, but a definer would have full access; review the body, and create it yourself'
      WHEN name || '()' IN (SELECT subject FROM code WHERE bare ~* '\m(current_user|session_user|current_role)\M')
        THEN 'it tests the current role, which is an account here; use auth.uid() or auth.role()'
      ELSE (
        SELECT format('it uses %s.%s, which is not imported; %s', used[1], used[2],
          CASE used[1] WHEN 'net' THEN 'send the request from a worker or a webhook' ELSE 'move that data to your own schema' END)
        FROM code, regexp_matches(bare, '\m(\w+)[" ]*\.[" ]*(\w+)', 'g') used JOIN pg_namespace n ON n.nspname = used[1]
        WHERE routine = p.oid AND n.oid NOT IN (SELECT oid FROM schemas) AND used[1] NOT IN ('pg_catalog', 'extensions')
          AND NOT (used[1] = 'auth' AND used[2] IN ('uid', 'email', 'role'))
        LIMIT 1)
    END AS loss,
    (SELECT string_agg(setting, ', ') FROM unnest(proconfig) entry, split_part(entry, '=', 1) setting
     WHERE setting ~ '^(.*_(timeout|mem)|enable_.*|jit|plan_cache_mode|(hnsw|ivfflat)\..*)$') AS tuning
  FROM own_routines p JOIN pg_roles owner ON owner.oid = proowner
), constraints AS (
  SELECT c.*, t.name AS table_name, writes, format('constraint %I on %s', conname, t.name) AS object,
    format('ALTER TABLE %s ADD CONSTRAINT %I %s', t.name, conname, regexp_replace(pg_get_constraintdef(c.oid), ' NOT VALID$', '')) AS sql,
    confrelid IS NOT DISTINCT FROM to_regclass('auth.users') AS references_accounts
  FROM pg_constraint c JOIN tables t ON t.oid = conrelid WHERE contype IN ('c', 'f', 'u', 'x') AND conparentid = 0
), owners AS (
  SELECT DISTINCT ON (conrelid) c.oid, attname, confdeltype FROM constraints c JOIN pg_attribute ON attrelid = conrelid AND attnum = conkey[1]
  WHERE references_accounts AND atttypid = 'uuid'::regtype AND confdeltype IN ('c', 'n') ORDER BY conrelid, confdeltype, attnum
), steps (stage, rank, object, subjects, sql, difference, loss) AS (
  SELECT 'types', 0, format('schema %I', nspname), NULL::text[], format('CREATE NAMESPACE IF NOT EXISTS %I', nspname), NULL, NULL
  FROM (SELECT nspname FROM schemas UNION SELECT 'kalam_auth' FROM triggers WHERE is_sign_up) s WHERE nspname <> 'public'
UNION ALL
  SELECT 'types', 1, format('extension %I', extname), NULL,
    CASE WHEN oid IN (TABLE built_in_extensions) THEN format('CREATE EXTENSION IF NOT EXISTS %I', extname) END,
    CASE WHEN oid NOT IN (TABLE built_in_extensions) THEN 'its functions are not available' END, NULL
  FROM pg_extension WHERE extname <> 'plpgsql'
UNION ALL
  SELECT 'types', 2, format('type %s', t.oid::regtype), ARRAY(SELECT table_name FROM columns WHERE base IN (t.oid, typarray)),
    format('CREATE TYPE %I.%I AS ENUM (%s)', nspname, typname,
    (SELECT string_agg(quote_literal(enumlabel), ', ' ORDER BY enumsortorder) FROM pg_enum WHERE enumtypid = t.oid)), NULL, NULL
  FROM pg_type t JOIN schemas s ON s.oid = typnamespace WHERE typtype = 'e'
UNION ALL
  SELECT 'constraints', 0, object, writes, NULL, concat_ws('; ',
      CASE WHEN supported_type IS NULL THEN format('the type %s is stored as text, and compares as text', format_type(base, modifier)) END,
      CASE WHEN element = 'halfvec' THEN 'it becomes ' || supported_type || ', so cast to that type in queries' END,
      CASE WHEN element = 'time' AND modifier BETWEEN 0 AND 5 THEN 'new values are not rounded' END,
      CASE WHEN attgenerated <> '' AND 'default of ' || object IN (SELECT object FROM other_languages) THEN 'it keeps its values, but is no longer generated' END,
      CASE WHEN attcollation <> 0 AND attcollation <> (SELECT oid FROM pg_collation WHERE collname = 'default') THEN 'its collation is ignored' END),
    CASE
      WHEN has_domain THEN 'it has the base type of its domain; add the constraints and the default of the domain to the table'
      WHEN attidentity <> '' AND counter IS NULL THEN 'only a counter that counts up by one is supported; give the column a default'
    END
  FROM columns
UNION ALL
  SELECT CASE WHEN calls_routine THEN 'code' ELSE 'constraints' END, 0, 'default of ' || object, writes, concat_ws('; ',
    CASE WHEN counter IS NOT NULL AND attidentity = '' THEN format('ALTER SEQUENCE %s OWNED BY %s.%I', counter::regclass, table_name, attname) END,
    format('ALTER TABLE %s ALTER COLUMN %I SET DEFAULT ', table_name, attname) || default_sql,
    format('ALTER TABLE %s ALTER COLUMN %I RESTART WITH ', table_name, attname) || CASE WHEN counter IS NOT NULL THEN coalesce(
      pg_sequence_last_value(counter) + 1,
      -- Until `nextval` has been called, only the sequence's own row has its position.
      (xpath('//last_value/text()', query_to_xml(format('SELECT last_value FROM %s', counter::regclass), false, false, '')))[1]::text::bigint)
    END), NULL, NULL
  FROM columns WHERE counter IS NOT NULL OR default_sql IS NOT NULL AND attgenerated = ''
UNION ALL
  SELECT 'constraints', 0, CASE relkind WHEN 'S' THEN 'sequence ' ELSE 'relation ' END || name, NULL, NULL,
    CASE WHEN relkind = 'p' THEN 'its partitions become one table'
      WHEN relkind = 'r' AND relhassubclass THEN 'its queries do not include the tables that inherit from it' END,
    CASE
      WHEN relkind = 'm' THEN 'materialized views are not supported; use a view, or a table that a schedule fills'
      WHEN relkind = 'f' THEN 'foreign tables are not supported; copy its rows to an ordinary table first'
      WHEN relkind = 'S' AND oid NOT IN (SELECT counter FROM columns WHERE counter IS NOT NULL)
        AND oid NOT IN (SELECT objid FROM pg_depend WHERE classid = 'pg_class'::regclass AND refobjsubid > 0 AND refobjid NOT IN (SELECT oid FROM tables))
        THEN 'a sequence must be the counter of one column; use a serial column'
    END
  FROM relations
UNION ALL
  SELECT 'constraints', 1, format('index %s', indexrelid::regclass), CASE WHEN indisunique THEN writes END,
    regexp_replace(pg_get_indexdef(indexrelid), 'INDEX (.*?) ON (?:ONLY )?(\S)', 'INDEX IF NOT EXISTS \1 ON \2'), NULL, NULL
  FROM pg_index JOIN tables t ON t.oid = indrelid
  WHERE (indisvalid OR indisunique AND indisready) AND indexrelid NOT IN (SELECT conindid FROM pg_constraint WHERE contype IN ('p', 'u', 'x'))
UNION ALL
  -- Of several foreign keys on the same columns, the oldest one decides a delete.
  SELECT 'constraints', CASE WHEN contype <> 'f' THEN 2
      WHEN c.oid = min(c.oid) OVER (PARTITION BY conrelid, conkey, confrelid) THEN 3 ELSE 4 END,
    object, writes || (SELECT removals FROM tables WHERE oid = confrelid),
    sql || CASE WHEN contype IN ('c', 'f') THEN ' NOT VALID' ELSE '' END, NULL, NULL
  FROM constraints c WHERE NOT references_accounts
UNION ALL
  SELECT 'constraints', 2, format('constraint %I on %s', conname, name), writes, NULL, NULL,
    'WITHOUT OVERLAPS is not enforced; check the periods in a trigger'
  FROM pg_constraint c JOIN tables t ON t.oid = conrelid WHERE contype = 'p' AND conexclop IS NOT NULL
UNION ALL
  SELECT DISTINCT 'constraints', 2, pg_describe_object(classid, objid, objsubid), writes || removals, NULL, NULL,
    'it belongs to one partition; define it for the whole table'
  FROM tables t, pg_partition_tree(t.oid) part, LATERAL (
    SELECT tableoid, oid, 0 FROM pg_constraint WHERE relid IN (conrelid, confrelid) AND conparentid = 0 AND coninhcount = 0
    UNION ALL SELECT 'pg_class'::regclass, oid, 0 FROM pg_index JOIN pg_class ON oid = indexrelid WHERE indrelid = relid AND indisunique AND NOT relispartition
    UNION ALL SELECT g.tableoid, g.oid, 0 FROM pg_trigger g LEFT JOIN pg_trigger parent ON parent.oid = g.tgparentid
      WHERE g.tgrelid = relid AND coalesce(g.tgenabled <> parent.tgenabled, NOT g.tgisinternal)
    UNION ALL SELECT 'pg_class'::regclass, relid, a.attnum FROM pg_attribute a JOIN pg_attribute root USING (attname)
      WHERE a.attrelid = relid AND root.attrelid = t.oid AND a.attnotnull > root.attnotnull
  ) own (classid, objid, objsubid) WHERE level > 0
UNION ALL
  SELECT 'validation', 0, object, writes, format('ALTER TABLE %s VALIDATE CONSTRAINT %I', table_name, conname), NULL, NULL
  FROM constraints WHERE NOT references_accounts AND contype IN ('c', 'f') AND convalidated
UNION ALL
  SELECT 'constraints', 4, object, writes,
    CASE WHEN attname IS NOT NULL THEN format('ALTER TABLE %s SET TBLPROPERTIES (OWNER_COLUMN = %L, OWNER_CHECK = ''ACCOUNT'', ON_PURGE = %L)',
      table_name, attname, CASE o.confdeltype WHEN 'c' THEN 'DELETE' ELSE 'SET NULL' END) END,
    CASE WHEN attname IS NULL THEN 'it is not enforced, and the purge of an account leaves these rows; only one reference to auth.users '
      'with ON DELETE CASCADE or SET NULL becomes the owner column' END, NULL
  FROM constraints c LEFT JOIN owners o USING (oid) WHERE references_accounts
UNION ALL
  SELECT 'constraints', 5, 'comment on ' || name, NULL, format('COMMENT ON %s IS %L',
    CASE objsubid WHEN 0 THEN 'TABLE ' || name ELSE format('COLUMN %s.%I', name, attname) END, description), NULL, NULL
  FROM pg_description JOIN tables t ON classoid = 'pg_class'::regclass AND objoid = t.oid
  LEFT JOIN pg_attribute ON attrelid = t.oid AND attnum = objsubid
UNION ALL
  SELECT 'code', 0, lower(kind) || ' ' || name, ARRAY[name || '()'],
    CASE WHEN loss IS NULL THEN regexp_replace(regexp_replace(regexp_replace(pg_get_functiondef(oid), '^CREATE OR REPLACE', 'CREATE'),
      format('\n SET "?(%s)"? TO [^\n]*', replace(tuning, ', ', '|')), '', 'g'),
      '\n(?: SET search_path TO [^\n]*\n)?(AS \$|RETURN )', concat(E'\n NOT VALID\n', ' SET search_path TO ' || quote_literal(home) || E'\n', '\1')) END,
    CASE WHEN loss IS NULL THEN concat('it runs without its settings for ' || tuning) END, loss
  FROM routines LEFT JOIN homes ON routine = oid AND (has_path OR home <> nspname)
UNION ALL
  SELECT 'code', 1, 'view ' || name, ARRAY[name], format('CREATE VIEW %s AS %s', name, rtrim(pg_get_viewdef(oid), ';')), NULL, NULL
  FROM relations WHERE relkind = 'v'
UNION ALL
  SELECT DISTINCT 'constraints', 4, 'owner column of kalam_auth.users', subjects,
    'ALTER TABLE kalam_auth.users SET TBLPROPERTIES (OWNER_COLUMN = ''id'', OWNER_CHECK = ''ACCOUNT'', ON_PURGE = ''DELETE'')', NULL, NULL
  FROM triggers WHERE is_sign_up
UNION ALL
  SELECT DISTINCT 'code', 2, 'service account kalam_auth', subjects, 'CREATE USER IF NOT EXISTS kalam_auth WITH INTERNAL ROLE service', NULL, NULL
  FROM triggers WHERE is_sign_up
UNION ALL
  -- With two arguments, the procedure runs as the account `kalam_auth`. Its name is no UUID, so the cast of auth.uid() is NULL.
  SELECT 'code', 2, 'procedure kalam_auth.on_sign_in', '{kalam_auth.on_sign_in()}', format(
    'CREATE PROCEDURE kalam_auth.on_sign_in(p_name text, p_email text) LANGUAGE plpgsql SECURITY DEFINER AS $procedure$
DECLARE
  v_id uuid := TRY_CAST(p_name AS UUID);
BEGIN
  IF v_id IS NOT NULL AND NOT EXISTS (SELECT 1 FROM kalam_auth.users WHERE id = v_id) THEN
    INSERT INTO kalam_auth.users (%s) VALUES (%s);
  END IF;
END $procedure$', string_agg(attname, ', ' ORDER BY attnum), string_agg(value, ', ' ORDER BY attnum)),
    'to run the triggers of auth.users for new accounts, set accounts.on_sign_in to this procedure; their metadata is empty', NULL
  FROM pg_attribute JOIN (VALUES ('^id$', 'v_id'), ('^email$', 'p_email'), ('^(role|aud)$', '''authenticated'''), ('^raw_(user|app)_meta_data$', '''{}'''),
    ('^(created|updated)_at$', 'now()'), ('^(email_)?confirmed_at$', 'CASE WHEN p_email IS NOT NULL THEN now() END'),
    ('^is_anonymous$', 'p_email IS NULL'), ('^is_sso_user$', 'false')) known (pattern, value) ON attname ~ pattern
  WHERE attrelid IN (SELECT tgrelid FROM triggers WHERE is_sign_up) HAVING count(*) > 0
UNION ALL
  SELECT 'access', 0, object, subjects,
    CASE WHEN is_sign_up THEN regexp_replace(pg_get_triggerdef(oid), ' ON auth\.users ', ' ON kalam_auth.users ')
      WHEN table_name IS NOT NULL THEN pg_get_triggerdef(oid) END, NULL,
    CASE WHEN subjects = '{}' OR is_sign_up AND tgtype > 7
      THEN 'it does not fire for a changed or deleted account; use the settings accounts.on_sign_in and accounts.on_delete' END
  FROM triggers
UNION ALL
  SELECT 'access', 0, format('rule %I on %s', rulename, name), ARRAY[command || ' on ' || name], NULL, NULL, 'rules are not supported; use a trigger'
  FROM pg_rewrite JOIN tables t ON t.oid = ev_class JOIN write_commands ON rule_code = ev_type::text
UNION ALL
  SELECT 'access', 1, lower(kind) || ' ' || name, ARRAY[name || '()'],
    format('REVOKE EXECUTE ON %s %s FROM user; GRANT EXECUTE ON %1$s %2$s TO service', kind, name), NULL, NULL
  FROM routines r WHERE loss IS NULL AND prorettype <> 'trigger'::regtype
UNION ALL
  SELECT 'access', 2, format('%s privilege on %s', command, name), ARRAY[name],
    format('CREATE POLICY "No %s privilege" ON %s AS RESTRICTIVE FOR %1$s %3$s (false)', command, name, clause), NULL,
    CASE WHEN command <> 'DELETE' AND has_schema AND has_any_column_privilege(role, oid, replace(command, 'DELETE', 'SELECT'))
      THEN 'only UPDATE can be granted for single columns, so the command is denied; move the other columns to their own table' END
  FROM access, (VALUES ('SELECT', 'USING'), ('INSERT', 'WITH CHECK'), ('DELETE', 'USING')) commands (command, clause)
  WHERE NOT (has_schema AND has_table_privilege(role, oid, command))
UNION ALL
  SELECT 'access', 2, 'UPDATE privilege on ' || name, ARRAY[name], format('REVOKE UPDATE ON %s FROM user', name) || coalesce((
    SELECT format('; GRANT UPDATE (%s) ON %s TO user', string_agg(quote_ident(attname), ', ' ORDER BY attnum), name) FROM columns
    WHERE attrelid = a.oid AND has_schema AND NOT is_read_only AND has_column_privilege(role, attrelid, attnum, 'UPDATE') HAVING count(*) > 0), ''), NULL, NULL
  FROM access a
  WHERE NOT (has_schema AND has_table_privilege(role, oid, 'UPDATE')) OR oid IN (SELECT attrelid FROM columns WHERE is_read_only)
UNION ALL
  SELECT 'access', 3, 'privileges on ' || name, ARRAY[name], format('CREATE POLICY "Granted" ON %s USING (true)', name), NULL, NULL
  FROM access WHERE NOT has_policies
UNION ALL
  SELECT 'access', 3, object, ARRAY[subject],
    CASE WHEN applies THEN concat(format('CREATE POLICY %I ON %s', polname, table_name), CASE WHEN NOT polpermissive THEN ' AS RESTRICTIVE' END,
      ' FOR ', CASE polcmd WHEN 'r' THEN 'SELECT' WHEN 'a' THEN 'INSERT' WHEN 'w' THEN 'UPDATE' WHEN 'd' THEN 'DELETE' ELSE 'ALL' END,
      -- A missing condition has no effect: a permissive policy allows nothing, and a restrictive policy denies nothing.
      ' USING (' || coalesce(pg_get_expr(polqual, polrelid), CASE WHEN polcmd <> 'a' THEN (NOT polpermissive)::text END) || ')',
      ' WITH CHECK (' || coalesce(pg_get_expr(polwithcheck, polrelid), CASE polcmd WHEN 'a' THEN (NOT polpermissive)::text END) || ')',
      ' WITH (security_invoker = auto)') END,
    CASE WHEN NOT applies THEN 'it is skipped, because it does not apply to the role of signed-in users' END,
    CASE WHEN has_policies IS NULL THEN 'the role of your users is unknown; name it with --role' END
  FROM policies
UNION ALL
  SELECT 'binding', 0, object, array_agg(subject ORDER BY subject), NULL, NULL,
    format('the text search configuration %s is not supported; use simple or english, or text_match()', configuration)
  FROM other_languages GROUP BY object, configuration
), checked_steps AS (
  SELECT stage, rank, object, subjects, CASE WHEN NOT tests_role THEN sql END AS sql, difference,
    CASE WHEN tests_role THEN 'it tests the current role, which is an account here; use auth.uid() or auth.role()' ELSE loss END AS loss
  FROM steps, LATERAL (SELECT stage = 'access' AND sql ~ 'CURRENT_USER|SESSION_USER|CURRENT_ROLE'
    AND EXISTS (SELECT FROM pg_roles WHERE strpos(sql, quote_literal(rolname)) > 0) AS tests_role) x
), reviews AS (
  SELECT 'review', rank, object, NULL::text[], 'ALTER ' || object || ' WITH (security_invoker = auto)', NULL, NULL
  FROM checked_steps WHERE object ^@ 'policy' AND sql IS NOT NULL
UNION ALL
  SELECT 'binding', 0, lower(kind) || ' ' || name, ARRAY[name || '()'], format('ALTER %s %s VALIDATE', kind, name), NULL, NULL FROM routines WHERE loss IS NULL
)
SELECT json_build_object('stage', stage, 'object', object, 'subjects', coalesce(array_remove(subjects, NULL), '{}'),
  'difference', nullif(difference, ''), 'loss', loss,
  -- In Supabase, auth.uid() is a UUID, and NULL for a service. A policy applies only to users, and needs no cast. The markers
  -- enclose each call outside of comments and strings. KalamDB has uuid_generate_v4() only as a whole default.
  'sql', CASE WHEN sql ^@ 'CREATE POLICY' THEN sql ELSE replace(replace(replace(regexp_replace(sql,
    $re$("[^"]*"|--[^\n\r]*|/\*(?:[^*]|\*+[^*/])*\*+/|\m[eE]'(?:[^'\\]|\\.|'')*'|'[^']*'|\$(?!function|procedure)\w*\$[^$]*\$\w*\$)|\m(auth)\.uid\(\)|\m(uuid_generate_v4)\(\)$re$,
    '\1<kalam:\2\3>', 'g'), '<kalam:auth>', 'TRY_CAST(auth.uid() AS UUID)'), '<kalam:>', ''), '<kalam:uuid_generate_v4>',
    coalesce((SELECT min(proname::text) FROM own_routines WHERE proname = 'uuid_generate_v4'), 'gen_random_uuid') || '()') END)::text
FROM (TABLE checked_steps UNION ALL TABLE reviews) s WHERE sql IS NOT NULL OR difference <> '' OR loss IS NOT NULL
ORDER BY rank, object, sql
