-- Queries with the constructs of Metabase's schema sync (driver/postgres.clj). They are not copies, because Metabase is
-- licensed under the AGPL.

SELECT typname FROM pg_type WHERE oid IN (SELECT DISTINCT enumtypid FROM pg_enum);

SELECT "r"."relname" AS "name", "description", NULLIF("s"."n_live_tup", 0) AS "rows"
FROM "pg_catalog"."pg_class" AS "r"
INNER JOIN "pg_namespace" AS "ns" ON "ns"."oid" = "relnamespace"
LEFT JOIN "pg_stat_user_tables" AS "s" ON ("schemaname" = "nspname") AND ("s"."relname" = "r"."relname")
LEFT JOIN "pg_description" ON ("classoid" = 'pg_class'::regclass) AND ("objoid" = "r"."oid") AND ("objsubid" = 0)
WHERE ("nspname" !~ '^pg_|^information') AND relkind in ('r', 'v')
ORDER BY "name" ASC;

with readable as (
  select NULL as role, ns as schema, rel as table,
    has_table_privilege(current_user, '"' || ns || '"."' || replace(rel, '"', '""') || '"', 'select') as select,
    rel <> 'titles' and has_any_column_privilege(current_user, format('%I.%I', ns, rel), 'update') as update
  from (
    select schemaname as ns, matviewname as rel from pg_matviews
    union select schemaname, viewname from pg_views
    union select schemaname, tablename from pg_tables
  ) everything
  where ns in ('public', 'shop') and pg_catalog.has_schema_privilege(current_user, ns, 'usage')
)
select r.* from readable r;

SELECT col.table_name AS "table-name", col.ordinal_position - 1 AS "column-index", FORMAT('"%s"."%s"', udt_schema, udt_name),
  COL_DESCRIPTION(CAST(CAST(FORMAT('%I.%I', CAST(table_schema AS text), col.table_name) AS regclass) AS oid), ordinal_position),
  keyed.column_name IS NOT NULL AS "key?",
  NOT (LOWER(column_default) LIKE 'nextval(%' OR is_identity <> 'NO' OR is_generated = 'ALWAYS') AS manual
FROM information_schema.columns AS col
LEFT JOIN (
  SELECT used.table_name, column_name
  FROM information_schema.key_column_usage used
  INNER JOIN information_schema.table_constraints con ON con.constraint_name = used.constraint_name
  WHERE constraint_type = 'PRIMARY KEY'
) AS keyed ON (keyed.table_name = col.table_name) AND (keyed.column_name = col.column_name)
WHERE table_schema IN ('public', 'shop')
UNION ALL
SELECT relname, relnatts - 1, NULL, NULL, FALSE, FALSE FROM pg_class WHERE relname = 'titles' AND relkind = 'm'
ORDER BY "table-name" ASC, "column-index" ASC;

SELECT conname, child.attname, parent.attname
FROM pg_constraint
INNER JOIN pg_attribute AS parent ON parent.attrelid = confrelid
INNER JOIN pg_attribute AS child ON child.attrelid = conrelid
WHERE (contype = 'f'::char) AND (parent.attnum = ANY(confkey)) AND (child.attnum = ANY(conkey));

SELECT TRIM(BOTH '"' FROM PG_CATALOG.PG_GET_INDEXDEF(indexrelid, place, FALSE))
FROM (SELECT *, (INFORMATION_SCHEMA._PG_EXPANDARRAY("indkey"))."n" AS place FROM pg_index) AS expanded
WHERE indrelid = {{shop."Orders"}} AND PG_CATALOG.PG_GET_EXPR(indpred, indrelid) IS NULL;
