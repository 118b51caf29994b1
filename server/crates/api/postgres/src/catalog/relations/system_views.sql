-- The catalog relations that are constant or derive from others. system_relations.txt declares their columns and types.
-- A column that a query omits is NULL, or zero, false or empty if it is NOT NULL.

CREATE VIEW pg_catalog.pg_am AS
SELECT * FROM (VALUES (2, 'heap', 't'), (403, 'btree', 'i'), (16001, 'fulltext', 'i'), (16002, 'vector', 'i'),
  (405, 'hash', 'i'), (783, 'gist', 'i'), (2742, 'gin', 'i'), (3580, 'brin', 'i'), (4000, 'spgist', 'i'),
  (16011, 'hnsw', 'i'), (16012, 'ivfflat', 'i'))
  AS methods (oid, amname, amtype);

CREATE VIEW pg_catalog.pg_collation AS
SELECT *, 11 AS collnamespace, 10 AS collowner, true AS collisdeterministic, -1 AS collencoding
FROM (VALUES (100, 'default', 'd'), (950, 'C', 'c'), (951, 'POSIX', 'c')) AS collations (oid, collname, collprovider);

CREATE VIEW pg_catalog.pg_language AS
SELECT *, 10 AS lanowner, true AS lanpltrusted
FROM (VALUES (14, 'sql', false), (16004, 'plpgsql', true)) AS languages (oid, lanname, lanispl);

CREATE VIEW pg_catalog.pg_database AS
SELECT 5 AS oid, current_database() AS datname, 10 AS datdba, 6 AS encoding, 'c' AS datlocprovider,
  true AS datallowconn, -1 AS datconnlimit, 1663 AS dattablespace, 'C' AS datcollate, 'C' AS datctype;

CREATE VIEW pg_catalog.pg_tablespace AS
SELECT 1663 AS oid, 'pg_default' AS spcname, 10 AS spcowner;

CREATE VIEW pg_catalog.pg_sequences AS
SELECT nspname AS schemaname, relname AS sequencename, pg_get_userbyid(relowner) AS sequenceowner, seqtypid AS data_type,
  seqstart AS start_value, seqmin AS min_value, seqmax AS max_value, seqincrement AS increment_by, seqcycle AS cycle,
  seqcache AS cache_size
FROM pg_sequence JOIN pg_class c ON c.oid = seqrelid JOIN pg_namespace n ON n.oid = relnamespace;

CREATE VIEW pg_catalog.pg_user AS
SELECT rolname AS usename, oid AS usesysid, rolcreatedb AS usecreatedb, rolsuper AS usesuper,
  rolreplication AS userepl, rolbypassrls AS usebypassrls, rolpassword AS passwd
FROM pg_roles;

CREATE VIEW pg_catalog.pg_tables AS
SELECT nspname AS schemaname, relname AS tablename, pg_get_userbyid(relowner) AS tableowner, relhasindex AS hasindexes,
  relhasrules AS hasrules, relhastriggers AS hastriggers, relrowsecurity AS rowsecurity
FROM pg_class JOIN pg_namespace n ON n.oid = relnamespace
WHERE relkind = 'r';

CREATE VIEW pg_catalog.pg_views AS
SELECT nspname AS schemaname, relname AS viewname, pg_get_userbyid(relowner) AS viewowner,
  pg_get_viewdef(c.oid) AS definition
FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
WHERE relkind = 'v';

CREATE VIEW pg_catalog.pg_indexes AS
SELECT nspname AS schemaname, t.relname AS tablename, i.relname AS indexname, pg_get_indexdef(i.oid) AS indexdef
FROM pg_index
JOIN pg_class t ON t.oid = indrelid
JOIN pg_class i ON i.oid = indexrelid
JOIN pg_namespace n ON n.oid = t.relnamespace;

CREATE VIEW pg_catalog.pg_policies AS
SELECT nspname AS schemaname, relname AS tablename, polname AS policyname, ARRAY['public'] AS roles,
  CASE WHEN polpermissive THEN 'PERMISSIVE' ELSE 'RESTRICTIVE' END AS permissive,
  CASE polcmd WHEN 'r' THEN 'SELECT' WHEN 'a' THEN 'INSERT' WHEN 'w' THEN 'UPDATE' WHEN 'd' THEN 'DELETE'
    ELSE 'ALL' END AS cmd,
  polqual AS qual, polwithcheck AS with_check
FROM pg_policy JOIN pg_class c ON c.oid = polrelid JOIN pg_namespace n ON n.oid = relnamespace;

CREATE VIEW pg_catalog.pg_stat_user_tables AS
SELECT c.oid AS relid, nspname AS schemaname, relname
FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
WHERE relkind = 'r' AND nspname <> 'pg_catalog';

CREATE VIEW pg_catalog.pg_statio_all_tables AS
SELECT relid, schemaname, relname FROM pg_stat_user_tables;

CREATE VIEW pg_catalog.pg_stat_user_indexes AS
SELECT relid, indexrelid, schemaname, t.relname, i.relname AS indexrelname
FROM pg_stat_user_tables t JOIN pg_index ON indrelid = relid JOIN pg_class i ON i.oid = indexrelid;

CREATE VIEW information_schema.schemata AS
SELECT current_database() AS catalog_name, nspname AS schema_name, pg_get_userbyid(nspowner) AS schema_owner
FROM pg_namespace;

CREATE VIEW information_schema.tables AS
SELECT current_database() AS table_catalog, nspname AS table_schema, relname AS table_name, 'NO' AS is_typed,
  CASE relkind WHEN 'r' THEN 'BASE TABLE' ELSE 'VIEW' END AS table_type,
  CASE relkind WHEN 'r' THEN 'YES' ELSE 'NO' END AS is_insertable_into
FROM pg_class JOIN pg_namespace n ON n.oid = relnamespace
WHERE relkind IN ('r', 'v');

CREATE VIEW information_schema.views AS
SELECT current_database() AS table_catalog, schemaname AS table_schema, viewname AS table_name,
  definition AS view_definition, 'NONE' AS check_option, 'NO' AS is_updatable, 'NO' AS is_insertable_into,
  'NO' AS is_trigger_updatable, 'NO' AS is_trigger_deletable, 'NO' AS is_trigger_insertable_into
FROM pg_views;

CREATE VIEW information_schema.columns AS
SELECT current_database() AS table_catalog, n.nspname AS table_schema, relname AS table_name, attname AS column_name,
  attnum AS ordinal_position, CASE attgenerated WHEN '' THEN adbin END AS column_default,
  CASE WHEN attnotnull THEN 'NO' ELSE 'YES' END AS is_nullable,
  CASE WHEN typelem <> 0 THEN 'ARRAY' WHEN typname = 'vector' OR typtype = 'e' THEN 'USER-DEFINED'
    ELSE format_type(t.oid, NULL) END AS data_type,
  CASE WHEN typname IN ('varchar', 'bpchar') THEN nullif(atttypmod, -1) - 4 END AS character_maximum_length,
  CASE WHEN typname IN ('varchar', 'bpchar') AND atttypmod BETWEEN 4 AND 268435456 THEN 4 * (atttypmod - 4)
    WHEN typname IN ('text', 'varchar') THEN 1073741824 END AS character_octet_length,
  CASE typname WHEN 'int2' THEN 16 WHEN 'int4' THEN 32 WHEN 'int8' THEN 64 WHEN 'float4' THEN 24 WHEN 'float8' THEN 53
    WHEN 'numeric' THEN (nullif(atttypmod, -1) - 4) >> 16 END AS numeric_precision,
  CASE WHEN typname IN ('int2', 'int4', 'int8', 'float4', 'float8') THEN 2 WHEN typname = 'numeric' THEN 10 END
    AS numeric_precision_radix,
  CASE WHEN typname IN ('int2', 'int4', 'int8') THEN 0 WHEN typname = 'numeric' THEN (nullif(atttypmod, -1) - 4) & 65535 END
    AS numeric_scale,
  CASE WHEN typname = 'date' THEN 0 WHEN typcategory = 'D' THEN coalesce(nullif(atttypmod, -1), 6) END AS datetime_precision,
  current_database() AS udt_catalog, tn.nspname AS udt_schema, typname AS udt_name, attnum::text AS dtd_identifier,
  'NO' AS is_self_referencing, 'NO' AS identity_cycle, CASE attgenerated WHEN '' THEN 'NEVER' ELSE 'ALWAYS' END AS is_generated,
  CASE WHEN attgenerated <> '' THEN adbin END AS generation_expression,
  CASE attidentity WHEN '' THEN 'NO' ELSE 'YES' END AS is_identity,
  CASE attidentity WHEN 'a' THEN 'ALWAYS' WHEN 'd' THEN 'BY DEFAULT' END AS identity_generation,
  seqstart::text AS identity_start, seqincrement::text AS identity_increment, seqmax::text AS identity_maximum,
  seqmin::text AS identity_minimum,
  CASE relkind WHEN 'r' THEN 'YES' ELSE 'NO' END AS is_updatable
FROM pg_class c
JOIN pg_namespace n ON n.oid = relnamespace
JOIN pg_attribute ON attrelid = c.oid
JOIN pg_type t ON t.oid = atttypid
JOIN pg_namespace tn ON tn.oid = typnamespace
LEFT JOIN pg_attrdef ON adrelid = attrelid AND adnum = attnum
LEFT JOIN pg_depend ON refobjid = attrelid AND refobjsubid = attnum AND deptype = 'i'
LEFT JOIN pg_sequence ON seqrelid = objid
WHERE relkind IN ('r', 'v');

CREATE VIEW information_schema.sequences AS
SELECT current_database() AS sequence_catalog, nspname AS sequence_schema, relname AS sequence_name,
  format_type(seqtypid, NULL) AS data_type, 8 * typlen AS numeric_precision, 2 AS numeric_precision_radix,
  0 AS numeric_scale, '1' AS start_value, '1' AS minimum_value, seqmax::text AS maximum_value, '1' AS increment,
  'NO' AS cycle_option
FROM pg_sequence
JOIN pg_class c ON c.oid = seqrelid
JOIN pg_namespace n ON n.oid = relnamespace
JOIN pg_depend ON objid = seqrelid AND deptype = 'a'
JOIN pg_type t ON t.oid = seqtypid;

CREATE VIEW information_schema.table_constraints AS
SELECT current_database() AS constraint_catalog, nspname AS constraint_schema, conname AS constraint_name,
  current_database() AS table_catalog, nspname AS table_schema, relname AS table_name,
  CASE contype WHEN 'p' THEN 'PRIMARY KEY' WHEN 'u' THEN 'UNIQUE' WHEN 'f' THEN 'FOREIGN KEY' ELSE 'CHECK' END
    AS constraint_type,
  'NO' AS is_deferrable, 'NO' AS initially_deferred, 'YES' AS enforced,
  CASE contype WHEN 'u' THEN 'YES' END AS nulls_distinct
FROM pg_constraint JOIN pg_class c ON c.oid = conrelid JOIN pg_namespace n ON n.oid = connamespace;

CREATE VIEW information_schema.check_constraints AS
SELECT current_database() AS constraint_catalog, nspname AS constraint_schema, conname AS constraint_name,
  '(' || conbin || ')' AS check_clause
FROM pg_constraint JOIN pg_namespace n ON n.oid = connamespace
WHERE contype = 'c';

CREATE VIEW information_schema.key_column_usage AS
SELECT current_database() AS constraint_catalog, nspname AS constraint_schema, conname AS constraint_name,
  current_database() AS table_catalog, nspname AS table_schema, relname AS table_name, attname AS column_name,
  ordinal_position, CASE contype WHEN 'f' THEN ordinal_position END AS position_in_unique_constraint
FROM pg_constraint
CROSS JOIN unnest(conkey) WITH ORDINALITY AS keys (number, ordinal_position)
JOIN pg_class c ON c.oid = conrelid
JOIN pg_namespace n ON n.oid = connamespace
JOIN pg_attribute ON attrelid = conrelid AND attnum = number
WHERE contype <> 'c';

CREATE VIEW information_schema.constraint_column_usage AS
SELECT current_database() AS table_catalog, tn.nspname AS table_schema, relname AS table_name, attname AS column_name,
  current_database() AS constraint_catalog, n.nspname AS constraint_schema, conname AS constraint_name
FROM pg_constraint
JOIN pg_namespace n ON n.oid = connamespace
JOIN pg_class c ON c.oid = CASE contype WHEN 'f' THEN confrelid ELSE conrelid END
JOIN pg_namespace tn ON tn.oid = relnamespace
JOIN pg_attribute ON attrelid = c.oid AND attnum = ANY (coalesce(confkey, conkey));

CREATE VIEW information_schema.referential_constraints AS
SELECT current_database() AS constraint_catalog, n.nspname AS constraint_schema, conname AS constraint_name,
  current_database() AS unique_constraint_catalog, pn.nspname AS unique_constraint_schema,
  relname AS unique_constraint_name, 'NONE' AS match_option,
  CASE confupdtype WHEN 'c' THEN 'CASCADE' WHEN 'n' THEN 'SET NULL' WHEN 'r' THEN 'RESTRICT' ELSE 'NO ACTION' END
    AS update_rule,
  CASE confdeltype WHEN 'c' THEN 'CASCADE' WHEN 'n' THEN 'SET NULL' WHEN 'r' THEN 'RESTRICT' ELSE 'NO ACTION' END
    AS delete_rule
FROM pg_constraint
JOIN pg_namespace n ON n.oid = connamespace
JOIN pg_class i ON i.oid = conindid
JOIN pg_namespace pn ON pn.oid = relnamespace
WHERE contype = 'f';

CREATE VIEW information_schema.routines AS
SELECT current_database() AS specific_catalog, nspname AS specific_schema, proname || '_' || p.oid AS specific_name,
  current_database() AS routine_catalog, nspname AS routine_schema, proname AS routine_name,
  CASE prokind WHEN 'f' THEN 'FUNCTION' ELSE 'PROCEDURE' END AS routine_type, format_type(t.oid, NULL) AS data_type,
  CASE prokind WHEN 'f' THEN current_database() END AS type_udt_catalog,
  CASE prokind WHEN 'f' THEN 'pg_catalog' END AS type_udt_schema, typname AS type_udt_name,
  CASE prokind WHEN 'f' THEN '0' END AS dtd_identifier, CASE WHEN lanispl THEN 'EXTERNAL' ELSE 'SQL' END AS routine_body,
  nullif(prosrc, '') AS routine_definition, upper(lanname) AS external_language, 'GENERAL' AS parameter_style,
  'NO' AS is_deterministic, 'MODIFIES' AS sql_data_access, 'YES' AS schema_level_routine, 0 AS max_dynamic_result_sets,
  CASE WHEN proisstrict THEN 'YES' WHEN prokind = 'f' THEN 'NO' END AS is_null_call, 'NO' AS as_locator,
  CASE WHEN prosecdef THEN 'DEFINER' ELSE 'INVOKER' END AS security_type, 'NO' AS is_udt_dependent
FROM pg_proc p
JOIN pg_namespace n ON n.oid = pronamespace
JOIN pg_language l ON l.oid = prolang
LEFT JOIN pg_type t ON t.oid = prorettype AND prokind = 'f';
