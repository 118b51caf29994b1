import type { ReactNode } from "react";
import { Link } from "wouter";
import { Button } from "~/components/button";
import { SearchField } from "~/components/fields";
import { JobButton, Jobs } from "~/components/jobs";
import { List } from "~/components/list";
import { PageHeader, Section } from "~/components/page-elements";
import { QueryContent } from "~/components/placeholders";
import { tablePath } from "~/lib/catalog";
import { bytes, count, matches, plural } from "~/lib/format";
import { useDraft } from "~/lib/input-drafts";
import { useRows } from "~/lib/query-hooks";
import { tableName } from "~/lib/sql-text";
import { Storages } from "./storages";

type Sizes = Record<
  | "namespace_id"
  | "table_name"
  | "storage_id"
  | "hot_rows"
  | "hot_bytes"
  | "cold_rows"
  | "cold_bytes"
  | "segments"
  | "files"
  | "file_bytes",
  string
>;

const nameOf = (table: Sizes): string =>
  tableName(table.namespace_id, table.table_name);

function usage(items: string, unit: string, size: string): ReactNode {
  return (
    <span>
      {plural(Number(items), unit)} <small>· {bytes(size)}</small>
    </span>
  );
}

export function Page(): ReactNode {
  const sizes = useRows<Sizes>(
    "SELECT * FROM system.table_sizes ORDER BY namespace_id, table_name",
  );
  const [search, setSearch] = useDraft("search/storage", "");
  return (
    <>
      <PageHeader
        title="Storage and jobs"
        about="The hot tier is stored in RocksDB, the cold tier in Parquet files"
      >
        <Button onClick={() => sizes.refetch()}>Refresh sizes</Button>
      </PageHeader>
      <div className="content">
        <Section
          title="Tables"
          actions={
            <SearchField
              label="Search tables"
              value={search}
              onChange={setSearch}
            />
          }
        >
          <QueryContent query={sizes}>
            {(tables) => (
              <List
                isSearchable
                label="Tables"
                items={tables.filter((table) => matches(search, nameOf(table)))}
                keyOf={nameOf}
                empty="No USER or SHARED table found. Create one on the Data screen."
                columns={{
                  table: (table) => (
                    <Link
                      href={tablePath({
                        namespace: table.namespace_id,
                        name: table.table_name,
                      })}
                    >
                      {nameOf(table)}
                    </Link>
                  ),
                  hot: (table) => usage(table.hot_rows, "row", table.hot_bytes),
                  cold: (table) =>
                    usage(table.cold_rows, "row", table.cold_bytes),
                  segments: (table) => count(table.segments),
                  files: (table) =>
                    usage(table.files, "file", table.file_bytes),
                  storage: (table) => table.storage_id,
                }}
                actions={(table) =>
                  ["Flush", "Compact"].map((verb) => (
                    <JobButton
                      key={verb}
                      verb={verb}
                      subject={nameOf(table)}
                      sql={`STORAGE ${verb.toUpperCase()} TABLE ${nameOf(table)}`}
                    />
                  ))
                }
              />
            )}
          </QueryContent>
        </Section>
        <Storages />
        <Jobs empty="No jobs have run since the server started. Flush a table to start one." />
      </div>
    </>
  );
}
