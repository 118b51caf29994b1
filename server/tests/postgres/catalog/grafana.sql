-- Queries with the constructs of Grafana's PostgreSQL data source (postgresMetaQuery.ts). They are not copies, because
-- Grafana is licensed under the AGPL.

SELECT current_setting('server_version_num')::int / 10000 AS major;

SELECT extname, extversion FROM pg_extension WHERE extname = 'postgis';

SELECT schema_name FROM information_schema.schemata WHERE schema_name NOT IN ('pg_toast', 'other') ORDER BY 1;

SELECT quote_ident(table_schema) || '.' || quote_ident(table_name) AS "table"
FROM information_schema.tables
WHERE quote_ident(table_schema) IN ('public', 'shop')
ORDER BY CASE WHEN table_schema IN (
  SELECT CASE trim(entries[n]) WHEN '"$user"' THEN user ELSE trim(entries[n]) END
  FROM string_to_array(current_setting('search_path'), ',') entries,
    generate_series(array_lower(entries, 1), array_upper(entries, 1)) AS n
) THEN 'z' ELSE 'a' END, 1;

SELECT quote_ident(column_name) AS "column", data_type
FROM information_schema.columns
WHERE table_name = (parse_ident('shop."Orders"'))[array_length(parse_ident('shop."Orders"'), 1)];
