import {
  keepPreviousData,
  useQuery,
  useQueryClient,
} from "@tanstack/react-query";
import {
  ChevronLeft,
  ChevronRight,
  Inbox,
  Plus,
  Radio,
  RefreshCw,
  SquareTerminal,
  Trash2,
} from "lucide-react";
import type { ReactNode } from "react";
import { Button } from "~/components/button";
import { Grid } from "~/components/grid/grid";
import { Empty, QueryContent } from "~/components/placeholders";
import { useCommands } from "~/lib/commands";
import { count, plural } from "~/lib/format";
import { useForm } from "~/lib/input-drafts";
import { useQueryTabs, useWatchLive } from "~/lib/open-queries";
import { useConnection } from "~/lib/session-context";
import { rowsDraft, useForeignKeyLinks } from "./constraints";
import { FilePreview } from "./file-preview";
import { Filters } from "./filters";
import { completeCell, PAGE_ROWS, readPage } from "./read-page";
import { useRowEditing } from "./row-editing";
import {
  type Order,
  select,
  systemKey,
  type Target,
  withImpersonation,
} from "./row-statements";

const NO_ROWS = { fields: [], rows: [] };

function nextOrder(order: Order | null, column: string): Order | null {
  if (order?.column !== column) return { column, direction: "ascending" };
  return order.direction === "ascending"
    ? { column, direction: "descending" }
    : null;
}

export function Rows({
  target,
  onShowUsers,
}: {
  target: Target;
  /** Opens a view of the other users' rows, if the signed-in user may see them. */
  onShowUsers?: (view: "All users" | "Users") => void;
}): ReactNode {
  const { table, columns, asUser } = target;
  const { values, set: change } = useForm(rowsDraft(table.id, asUser), {
    conditions: [] as string[],
    order: null as Order | null,
    skipped: 0,
  });
  const { conditions, skipped } = values;
  // The sort column may have been dropped since the order was saved.
  const order = [
    ...systemKey(target),
    ...columns.map((column) => column.column_name),
  ].includes(values.order?.column ?? "")
    ? values.order
    : null;
  const sql = select(target, conditions, order);
  const { client } = useConnection();
  const cache = useQueryClient();
  const query = useQuery({
    queryKey: ["page", withImpersonation(target, sql), skipped, columns],
    queryFn: ({ signal }) =>
      readPage(client, { target, conditions, order, skipped }, signal),
    placeholderData: keepPreviousData,
  });
  const page = query.data ?? NO_ROWS;
  const { editing, selected, insertRow, deleteSelected, dialog } =
    useRowEditing(target, page);
  const linkOf = useForeignKeyLinks(target, page);
  const { open } = useQueryTabs();
  const watchLive = useWatchLive();
  const isWritable = !table.kind.endsWith("VIEW");
  const tools = [
    { name: "Refresh", icon: RefreshCw, run: () => cache.invalidateQueries() },
    {
      name: "Open in SQL Studio",
      icon: SquareTerminal,
      run: () => open({ name: table.name, sql, asUser }),
    },
    {
      name: "Watch live",
      icon: Radio,
      run: () =>
        watchLive({ sql: `${sql} LIMIT ${PAGE_ROWS}`, params: [], asUser }),
    },
  ];
  useCommands([
    isWritable && { name: "Insert row", keys: "I", run: insertRow },
    ...tools,
  ]);
  return (
    <>
      <div className="bar">
        <Filters
          target={target}
          conditions={conditions}
          onChange={(conditions) => change({ conditions, skipped: 0 })}
        />
        <div className="actions">
          {selected > 0 && (
            <Button look="danger" icon={Trash2} onClick={deleteSelected}>
              Delete {plural(selected, "row")}
            </Button>
          )}
          {tools.map(({ name, icon, run }) => (
            <Button
              key={name}
              look="quiet"
              icon={icon}
              label={name}
              onClick={run}
            />
          ))}
          {isWritable && (
            <Button look="primary" icon={Plus} onClick={insertRow}>
              Insert row
            </Button>
          )}
        </div>
      </div>
      {query.data?.isTruncated && (
        <div className="banner">
          Large values are truncated on this page. Open or copy a cell to get
          its whole value.
        </div>
      )}
      <QueryContent query={query}>
        {(page) =>
          page.rows.length > 0 ? (
            <Grid
              key={skipped}
              label="Rows"
              set={page}
              rowsBefore={skipped}
              complete={(cells, column) =>
                completeCell(client, page, cells, column)
              }
              linkOf={linkOf}
              renderFile={(file) =>
                isWritable && <FilePreview target={target} file={file} />
              }
              editing={isWritable ? editing : undefined}
              sorting={{
                order,
                onSort: (column) =>
                  change({ order: nextOrder(order, column), skipped: 0 }),
              }}
            />
          ) : (
            <Empty
              icon={Inbox}
              title={onShowUsers && !asUser ? "No rows of your own" : "No rows"}
              action={
                onShowUsers && (
                  <div className="spread">
                    <Button
                      look="primary"
                      onClick={() => onShowUsers("All users")}
                    >
                      Show the rows of all users
                    </Button>
                    <Button onClick={() => onShowUsers("Users")}>
                      List the users of this table
                    </Button>
                  </div>
                )
              }
            >
              {conditions.length > 0 || skipped > 0
                ? "Remove a filter or go back a page."
                : isWritable &&
                  "Insert a row, or drop a CSV, JSON or Parquet file here."}
              {table.kind === "USER" &&
                " In a USER table, each user sees only their own rows."}
            </Empty>
          )
        }
      </QueryContent>
      <footer className="bar">
        <code className="cut page-sql" title={withImpersonation(target, sql)}>
          {withImpersonation(target, sql)}
        </code>
        <output>
          {page.rows.length > 0 &&
            `Rows ${count(skipped + 1)}–${count(skipped + page.rows.length)}`}
        </output>
        <Button
          look="quiet"
          icon={ChevronLeft}
          label="Previous page"
          disabled={skipped === 0}
          onClick={() => change({ skipped: skipped - PAGE_ROWS })}
        />
        <Button
          look="quiet"
          icon={ChevronRight}
          label="Next page"
          disabled={!query.data?.hasNext}
          onClick={() => change({ skipped: skipped + PAGE_ROWS })}
        />
      </footer>
      {dialog}
    </>
  );
}
