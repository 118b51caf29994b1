// Shows rows of all users of a USER table. The query is audited, so it is never polled.
import type { ReactNode } from "react";
import { QueryContent } from "~/components/placeholders";
import { UserGrid } from "~/components/user-name";
import { allUsers, type Table } from "~/lib/catalog";
import { plural } from "~/lib/format";
import { useRowSet } from "~/lib/query-hooks";
import { identifier } from "~/lib/sql-text";
import { PAGE_ROWS } from "./read-page";

export function AllUsersRows({ table }: { table: Table }): ReactNode {
  const columns = table.columns.map(({ name }) => identifier(name)).join(", ");
  const sql = `SELECT _user, ${columns} FROM ${allUsers(table)} LIMIT ${PAGE_ROWS}`;
  const rows = useRowSet(sql, { isCostly: true });
  return (
    <>
      <p className="banner">
        You are reading the rows of all users. This is recorded in the audit
        log.
      </p>
      <QueryContent query={rows}>
        {(set) => (
          <>
            <UserGrid label="Rows of all users" set={set} columns={["_user"]} />
            <footer className="bar">
              <code className="cut page-sql" title={sql}>
                {sql}
              </code>
              <output>
                {set.rows.length === PAGE_ROWS && "First "}
                {plural(set.rows.length, "row")}
              </output>
            </footer>
          </>
        )}
      </QueryContent>
    </>
  );
}
