import { ShieldCheck } from "lucide-react";
import { type ReactNode, useState } from "react";
import { Link, Redirect, useLocation } from "wouter";
import { SearchField } from "~/components/fields";
import { PageHeader } from "~/components/page-elements";
import { Empty, QueryContent } from "~/components/placeholders";
import { applicationTables, type Table, useCatalog } from "~/lib/catalog";
import { matches } from "~/lib/format";
import { useRows } from "~/lib/query-hooks";
import { tableName } from "~/lib/sql-text";
import { TablePolicies } from "./table-policies";
import "./policies.css";

type PolicyCount = Record<"namespace_id" | "table_name" | "policies", string>;

/** Lists the tables that can have policies, with the number of their policies. */
const POLICY_COUNTS = `SELECT t.namespace_id, t.table_name, count(p.policy_name) AS policies FROM system.tables t
  LEFT JOIN system.policies p ON p.namespace_id = t.namespace_id AND p.table_name = t.table_name
  WHERE t.table_type = 'SHARED' OR (t.table_type = 'STREAM' AND t.access_level = 'PUBLIC')
  GROUP BY t.namespace_id, t.table_name`;

export function Page(): ReactNode {
  const catalog = useCatalog();
  const counts = useRows<PolicyCount>(POLICY_COUNTS, { everyMs: 10_000 });
  return (
    <QueryContent query={catalog}>
      {(namespaces) => (
        <QueryContent query={counts}>
          {(rows) => {
            const policies = new Map(
              rows.map((row) => [
                tableName(row.namespace_id, row.table_name),
                Number(row.policies),
              ]),
            );
            return (
              <Tables
                tables={applicationTables(namespaces).filter(({ id }) =>
                  policies.has(id),
                )}
                policies={policies}
              />
            );
          }}
        </QueryContent>
      )}
    </QueryContent>
  );
}

function Tables({
  tables,
  policies,
}: {
  tables: Table[];
  policies: Map<string, number>;
}): ReactNode {
  const [path] = useLocation();
  const [search, setSearch] = useState("");
  const current = tables.find((table) => pathOf(table) === path);
  const first = tables.find(({ id }) => policies.get(id)) ?? tables[0];
  if (first && path === "/policies")
    return <Redirect to={pathOf(first)} replace />;
  return (
    <div className="split">
      <nav className="side policy-tables" aria-label="Tables">
        <SearchField
          label="Search tables"
          value={search}
          onChange={setSearch}
        />
        <div>
          {tables
            .filter(({ id }) => matches(search, id))
            .map((table) => (
              <Link
                key={table.id}
                className="item"
                href={pathOf(table)}
                aria-current={table === current ? "page" : undefined}
              >
                <span className="cut">{table.id}</span>
                <small title="Number of policies">
                  {policies.get(table.id)}
                </small>
              </Link>
            ))}
        </div>
      </nav>
      <div className="pane">
        {current ? (
          <TablePolicies key={current.id} table={current} />
        ) : (
          <>
            <PageHeader title="Policies" about="Row-level security" />
            <Empty
              icon={ShieldCheck}
              title={first ? "Choose a table" : "No table can have policies"}
            >
              Policies apply to SHARED tables and public STREAM tables. A USER
              table needs none, because each user sees only their own rows.
            </Empty>
          </>
        )}
      </div>
    </div>
  );
}

function pathOf({ namespace, name }: Table): string {
  return `/policies/${namespace}/${name}`;
}
