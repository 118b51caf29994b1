-- Follows scope.sql, and finds the relations and routines that each piece of code can use. PostgreSQL records no dependencies for a
-- routine's body, so every name counts as a mention. A *subject* is a table, a view, a routine, whose name ends with `()`, or a table's write
-- command, such as `DELETE on public.notes`. Code that only a write runs belongs to that command, and not to the table.
, named_objects AS (
  SELECT c.oid, n.oid AS namespace, nspname::text, relname::text AS word, false AS is_routine, format('%I.%I', nspname, relname) AS subject
  FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace WHERE relkind IN ('r', 'p', 'v', 'm', 'f', 'S')
UNION ALL
  SELECT p.oid, n.oid, nspname, proname, true, format('%I.%I()', nspname, proname) FROM pg_proc p JOIN pg_namespace n ON n.oid = pronamespace
  -- KalamDB rejects the built-in functions that it lacks. The others are safe unless they depend on the session or the catalog.
  WHERE NOT (nspname = 'pg_catalog' AND (provolatile = 'i' OR proname ~ ('^(now|(clock|statement|transaction)_timestamp|random|gen_random_uuid|uuidv.'
      '|concat(_ws)?|format|quote_.*|length|convert_.*|age|extract|date(_.*)?|time.*|make_.*|to_(char|date|number|timestamp)|generate_series'
      '|numeric|array_to_string|enum_.*|.*json.*|.*to_ts(vector|query)|ts_headline)$')))
    AND ('pg_proc'::regclass::oid, p.oid) NOT IN (SELECT classid, objid FROM pg_depend WHERE deptype = 'e' AND refobjid IN (TABLE built_in_extensions))
), search_paths AS (
  -- The routine 0 stands for a session.
  SELECT routine, nspname::text, position FROM (
    SELECT oid, substr(setting, 13) FROM own_routines, unnest(proconfig) setting WHERE setting ^@ 'search_path='
    UNION ALL (SELECT 0, value FROM settings WHERE name = 'search_path' ORDER BY precedence DESC LIMIT 1)
  ) paths (routine, path), regexp_split_to_table(path, '\s*,\s*') WITH ORDINALITY entries (entry, position)
  JOIN pg_namespace ON nspname = replace(btrim(entry, '"'), '$user', $3)
), sources (subject, object, kind, routine, definer, source) AS (
  SELECT name || '()', lower(kind) || ' ' || name, CASE prorettype WHEN 'trigger'::regtype THEN 'trigger function' ELSE 'routine' END,
    CASE WHEN prosrc <> '' THEN oid END, CASE WHEN prosecdef THEN proowner END,
    CASE prosrc WHEN '' THEN pg_get_functiondef(oid) ELSE concat(pg_get_expr(proargdefaults, 0), '; ', prosrc) END
  FROM own_routines
UNION ALL
  SELECT name, 'view ' || name, 'view', NULL, NULL, pg_get_viewdef(oid) FROM relations WHERE relkind = 'v'
UNION ALL
  SELECT subject, object, 'policy', NULL, NULL, concat_ws('; ', pg_get_expr(polqual, polrelid), pg_get_expr(polwithcheck, polrelid))
  FROM policies WHERE applies
UNION ALL
  SELECT subject, object, 'trigger', NULL, NULL, substring(pg_get_triggerdef(oid) FROM ' FOR EACH .*') FROM triggers, unnest(subjects) subject
UNION ALL
  SELECT subject, 'default of ' || object, 'default', NULL, NULL, default_sql FROM columns, unnest(writes) subject
  WHERE default_sql IS NOT NULL AND counter IS NULL
UNION ALL
  SELECT subject, format('constraint %I on %s', conname, name), 'check', NULL, NULL, pg_get_expr(conbin, conrelid)
  FROM pg_constraint JOIN tables t ON t.oid = conrelid, unnest(writes) subject WHERE contype = 'c'
), code AS (
  -- `bare` has no comments, no strings, and none of the claims that KalamDB provides.
  SELECT *, regexp_replace(source, $re$("[^"]*")|--[^\n\r]*|/\*(?:[^*]|\*+[^*/])*\*+/|'[^']*'|\mauth\.(?:uid|email|role)\(\)
    |(?:\mauth\.jwt\(\)(?:\sAS\sjwt)?|\mcurrent_setting\('request\.jwt\.claims'[\w:,\s]*\)+::jsonb?)\)?\s*->>\s*'(?:sub|email|role)'
    |\mcurrent_setting\('request\.jwt\.claim\.(?:sub|email|role)'$re$, ' \1 ', 'gix') COLLATE "C" AS bare
  FROM sources
), other_languages AS (
  -- KalamDB checks a text search configuration only when the expression runs.
  SELECT subject, object, configuration[1] FROM code, regexp_match(source,
    $re$(?:to_tsvector|to_tsquery|ts_headline)\s*\(\s*'(?!(?:pg_catalog\.)?(?:simple|english)')([\w.]+)'\s*(?:::\s*regconfig\s*)?,$re$, 'i') configuration
  WHERE configuration IS NOT NULL
), tokens AS MATERIALIZED (
  SELECT subject, object, kind, routine, definer, word, lead(word) OVER w AS next,
    CASE WHEN lag(word) OVER w = '.' THEN lag(word, 2) OVER w END AS qualifier,
    CASE WHEN lag(word) OVER w = '.' THEN lag(word, 3) OVER w ELSE lag(word) OVER w END AS keyword
  FROM (SELECT *, row_number() OVER () AS number FROM code) c,
    regexp_matches(replace(bare, '"  "', '""'), '"((?:[^"]|"")*)"|((?:[\w$]|[^\x01-\x7f])+|\S)', 'g') WITH ORDINALITY matches (token, position),
    LATERAL (SELECT coalesce(replace(token[1], '""', '"'), lower(token[2]))::name::text AS word) folded
  WINDOW w AS (PARTITION BY number ORDER BY position)
), mentions AS MATERIALIZED (
  SELECT DISTINCT t.subject, object, t.kind, t.routine, definer, qualifier, keyword, o.subject AS used, o.oid, namespace, o.nspname, is_routine
  FROM tokens t JOIN named_objects o USING (word) LEFT JOIN own_routines r ON r.oid = t.routine
  WHERE CASE WHEN is_routine THEN next = '(' AND o.subject <> t.subject
      ELSE keyword IN ('from', 'join', 'into', 'update', 'using', 'table', 'only', 'truncate', ',', '(') AND next IS DISTINCT FROM '.' END
    AND CASE WHEN qualifier IS NOT NULL THEN qualifier = o.nspname
      -- A routine without a search path has that of its caller.
      ELSE o.nspname IN ('pg_catalog', 'extensions', r.nspname)
        OR o.nspname IN (SELECT nspname FROM search_paths p WHERE p.routine = r.oid OR NOT r.has_path) END
), homes AS MATERIALIZED (
  -- KalamDB resolves a routine's unqualified names in one namespace, so this is the first one in the path that the body uses.
  SELECT DISTINCT ON (r.oid) r.oid AS routine, p.nspname AS home
  FROM own_routines r JOIN search_paths p ON p.routine = CASE WHEN has_path THEN r.oid ELSE 0 END,
    LATERAL (SELECT (r.oid, p.nspname) IN (SELECT routine, nspname FROM mentions WHERE qualifier IS NULL AND routine > 0) AS is_used) usage
  WHERE p.nspname = ANY($1) AND (has_path OR is_used) ORDER BY r.oid, is_used DESC, position
)
