import { type ReactNode, useState } from "react";
import { Link } from "wouter";
import { ACCESS_EXCEPTIONS, AccessBadge } from "~/components/access-summary";
import { SearchField } from "~/components/fields";
import { List } from "~/components/list";
import { PageHeader, Section } from "~/components/page-elements";
import { QueryContent } from "~/components/placeholders";
import { policiesPath, tablePath } from "~/lib/catalog";
import { matches } from "~/lib/format";
import { useConnection } from "~/lib/session-context";
import { useTableAccess } from "~/lib/table-access";
import { ConnectApp } from "./connect-app";
import { HealthChecks } from "./health-checks";
import "./overview.css";

export function Page(): ReactNode {
  const { isAtLeast } = useConnection();
  return (
    <>
      <PageHeader title="Overview" about={location.host} />
      <div className="content">
        <div className="overview">
          <HealthChecks />
          <ConnectApp />
        </div>
        {isAtLeast("dba") && <AccessList />}
      </div>
    </>
  );
}

function AccessList(): ReactNode {
  const query = useTableAccess();
  const [search, setSearch] = useState("");
  return (
    <Section
      title="Who can read and write"
      actions={
        <SearchField
          label="Search tables"
          value={search}
          onChange={setSearch}
        />
      }
    >
      <QueryContent query={query}>
        {(tables) =>
          tables.length === 0 ? (
            <p className="none">
              There are no tables yet.{" "}
              <Link href="/sql">Start with an example</Link> or{" "}
              <Link href="/data">create a table</Link>.
            </p>
          ) : (
            <>
              <List
                isSearchable
                label="Table access"
                items={tables
                  .filter(({ id, level }) => matches(search, id, level))
                  .sort(
                    (a, b) =>
                      Number(b.level === "Open") - Number(a.level === "Open"),
                  )}
                keyOf={({ id }) => id}
                empty="No matching tables. Try a different search."
                columns={{
                  table: (table) => (
                    <Link
                      href={(table.isPerUser ? tablePath : policiesPath)(table)}
                    >
                      {table.id}
                    </Link>
                  ),
                  access: (table) => <AccessBadge access={table} />,
                  rules: ({ description }) => description,
                }}
              />
              <footer className="bar">{ACCESS_EXCEPTIONS}</footer>
            </>
          )
        }
      </QueryContent>
    </Section>
  );
}
