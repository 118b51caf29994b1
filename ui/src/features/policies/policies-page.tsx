import { ShieldCheck } from "lucide-react";
import { type ReactNode, useState } from "react";
import { Link, Redirect, useLocation } from "wouter";
import { AccessBadge } from "~/components/access-summary";
import { SearchField } from "~/components/fields";
import { PageHeader } from "~/components/page-elements";
import { Empty, QueryContent } from "~/components/placeholders";
import {
  applicationTables,
  policiesPath,
  type Table,
  useCatalog,
} from "~/lib/catalog";
import { matches } from "~/lib/format";
import { type TableAccess, useTableAccess } from "~/lib/table-access";
import { TablePolicies } from "./table-policies";
import "./policies.css";

export function Page(): ReactNode {
  const catalog = useCatalog();
  const access = useTableAccess();
  return (
    <QueryContent query={catalog}>
      {(namespaces) => (
        <QueryContent query={access}>
          {(rows) => (
            <Tables
              tables={rows.filter(({ isPerUser }) => !isPerUser)}
              catalog={applicationTables(namespaces)}
            />
          )}
        </QueryContent>
      )}
    </QueryContent>
  );
}

function Tables({
  tables,
  catalog,
}: {
  tables: TableAccess[];
  catalog: Table[];
}): ReactNode {
  const [path] = useLocation();
  const [search, setSearch] = useState("");
  const current = tables.find((table) => policiesPath(table) === path);
  const definition = catalog.find(({ id }) => id === current?.id);
  const first =
    tables.find(({ level }) => level === "Open") ??
    tables.find(({ hasRowSecurity }) => hasRowSecurity) ??
    tables[0];
  if (first && path === "/policies")
    return <Redirect to={policiesPath(first)} replace />;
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
                href={policiesPath(table)}
                aria-current={table === current ? "page" : undefined}
              >
                <span className="cut">{table.id}</span>
                <AccessBadge access={table} />
              </Link>
            ))}
        </div>
      </nav>
      <div className="pane">
        {current && definition ? (
          <TablePolicies key={current.id} table={definition} access={current} />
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
