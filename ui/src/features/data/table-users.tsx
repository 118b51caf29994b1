// Lists the users that have rows in a USER table. The query reads the whole table and is audited, so it is never polled
// and a search runs only when it is submitted.

import { Search } from "lucide-react";
import { type ReactNode, useState } from "react";
import { Button } from "~/components/button";
import { SearchField, Switcher } from "~/components/fields";
import { LIST_ROWS_MAX, List } from "~/components/list";
import { Badge, Section } from "~/components/page-elements";
import { QueryContent } from "~/components/placeholders";
import { UserName, UserNames } from "~/components/user-name";
import { allUsers, type Table, WITHOUT_ROOT } from "~/lib/catalog";
import { count } from "~/lib/format";
import { useQueryTabs } from "~/lib/open-queries";
import { useRows } from "~/lib/query-hooks";
import { useConnection } from "~/lib/session-context";
import { quoted } from "~/lib/sql-text";
import { useUserSearch } from "~/lib/user-names";

type RowCount = Record<"_user" | "row_count", string>;

const ORDERS = { "Most rows": "row_count DESC, _user", "By name": "_user" };

export function TableUsers({
  table,
  onViewRows,
}: {
  table: Table;
  onViewRows: (user: string) => void;
}): ReactNode {
  const [typed, setTyped] = useState("");
  const [search, setSearch] = useState("");
  const [order, setOrder] = useState<keyof typeof ORDERS>("Most rows");
  const { open } = useQueryTabs();
  const matching = useUserSearch(search);
  const conditions = [
    ...(useConnection().isAtLeast("system") ? [] : [WITHOUT_ROOT]),
    ...(search ? [`(${matching("_user", "_user")})`] : []),
  ].join(" AND ");
  const users = useRows<RowCount>(
    `SELECT _user, count(*) AS row_count FROM ${allUsers(table)} ${conditions && `WHERE ${conditions}`} GROUP BY _user ORDER BY ${ORDERS[order]} LIMIT ${LIST_ROWS_MAX + 1}`,
    { params: search ? [search] : [], isCostly: true },
  );
  const dropped = new Set(
    useRows<{ user_id: string }>(
      "SELECT user_id FROM system.users WHERE deleted_at IS NOT NULL",
    ).data?.map(({ user_id }) => user_id),
  );
  // A dropped user cannot be impersonated.
  const viewRows = (user: string) =>
    dropped.has(user)
      ? open({
          name: table.name,
          sql: `SELECT * FROM ${allUsers(table)} WHERE _user = ${quoted(user)} LIMIT 100;`,
        })
      : onViewRows(user);
  return (
    <div className="content">
      <Section
        title="Users with rows"
        actions={
          <div className="actions">
            <form
              className="spread"
              onSubmit={(event) => {
                event.preventDefault();
                if (typed.trim() === search) users.refetch();
                else setSearch(typed.trim());
              }}
            >
              <SearchField
                label="Search users"
                value={typed}
                onChange={setTyped}
              />
              <Button
                type="submit"
                icon={Search}
                label="Search and count"
                aria-busy={users.isFetching}
              />
            </form>
            <Switcher
              label="Order"
              options={["Most rows", "By name"]}
              value={order}
              onChange={setOrder}
            />
          </div>
        }
      >
        <QueryContent query={users}>
          {(items) => (
            <UserNames users={items.map(({ _user }) => _user)}>
              <List
                isSearchable
                label="Users with rows"
                items={items}
                keyOf={({ _user }) => _user}
                empty={
                  search
                    ? "No matching user has rows. Try a different search."
                    : "No user has rows in this table yet."
                }
                columns={{
                  user: ({ _user }) => (
                    <span>
                      <UserName user={_user} />{" "}
                      {dropped.has(_user) && <Badge tone="bad">dropped</Badge>}
                    </span>
                  ),
                  rows: ({ row_count }) => count(row_count),
                }}
                actions={({ _user }) => (
                  <Button
                    label={`View rows of ${_user}`}
                    onClick={() => viewRows(_user)}
                  >
                    View rows
                  </Button>
                )}
              />
            </UserNames>
          )}
        </QueryContent>
      </Section>
    </div>
  );
}
