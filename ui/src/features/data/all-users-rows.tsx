// Shows rows of all users of a USER table. The query is audited, so it is never polled.
import type { ReactNode } from "react";
import { QueryContent } from "~/components/placeholders";
import { UserGrid } from "~/components/user-name";
import { allUsers, WITHOUT_ROOT } from "~/lib/catalog";
import { plural } from "~/lib/format";
import { useDraft } from "~/lib/input-drafts";
import { useRowSet } from "~/lib/query-hooks";
import { useConnection } from "~/lib/session-context";
import { identifier } from "~/lib/sql-text";
import { Filters } from "./filters";
import { PAGE_ROWS } from "./read-page";
import type { Column, Target } from "./row-statements";

const isId = ({ column_name, data_type, default_value }: Column): boolean =>
  /(^|_)id$/.test(column_name) ||
  /^uuid$/i.test(data_type) ||
  /^snowflake_id/i.test(default_value ?? "");

export function AllUsersRows({ target }: { target: Target }): ReactNode {
  const { table } = target;
  const [conditions, setConditions] = useDraft<string[]>(
    `all-users/${table.id}`,
    [],
  );
  // Ids come last, so that they do not push the content off the screen.
  const columns = target.columns
    .toSorted((a, b) => Number(isId(a)) - Number(isId(b)))
    .map(({ column_name }) => identifier(column_name))
    .join(", ");
  const seesRoot = useConnection().isAtLeast("system");
  const all = seesRoot ? conditions : [WITHOUT_ROOT, ...conditions];
  const where = all.length > 0 ? ` WHERE ${all.join(" AND ")}` : "";
  const sql = `SELECT _user, ${columns} FROM ${allUsers(table)}${where} LIMIT ${PAGE_ROWS}`;
  const rows = useRowSet(sql, { isCostly: true });
  return (
    <>
      <p className="banner">
        You are reading the rows of all users{seesRoot ? "" : " except root"}.
        This is recorded in the audit log.
      </p>
      <div className="bar">
        <Filters
          target={target}
          conditions={conditions}
          onChange={setConditions}
        />
      </div>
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
