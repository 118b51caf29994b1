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
import { type ReactNode, useMemo } from "react";
import { Button } from "~/components/button";
import { Grid } from "~/components/grid/grid";
import { Empty, Loaded } from "~/components/states";
import { useCommands } from "~/lib/commands";
import { useForm } from "~/lib/drafts";
import { count, plural } from "~/lib/format";
import { useQueryTabs, useWatchLive } from "~/lib/open-queries";
import { useRowSet } from "~/lib/queries";
import { Filters } from "./filters";
import { useRowEditing } from "./row-editing";
import { type Order, onBehalf, select, type Target } from "./row-statements";

const PAGE_ROWS = 200;

function nextOrder(order: Order | null, column: string): Order | null {
  if (order?.column !== column) return { column, direction: "ascending" };
  return order.direction === "ascending"
    ? { column, direction: "descending" }
    : null;
}

export function Rows({ target }: { target: Target }): ReactNode {
  const { table, columns, asUser } = target;
  const { values, set: change } = useForm(`rows/${table.id}/${asUser}`, {
    conditions: [] as string[],
    order: null as Order | null,
    skipped: 0,
  });
  const { conditions, skipped } = values;
  // The column may have been dropped since.
  const order = [
    "_seq",
    ...columns.map((column) => column.column_name),
  ].includes(values.order?.column ?? "")
    ? values.order
    : null;
  const sql = select(target, conditions, order);
  const query = useRowSet(
    onBehalf(target, `${sql} LIMIT ${PAGE_ROWS + 1} OFFSET ${skipped}`),
  );
  const { data } = query;
  const page = useMemo(
    () => ({
      fields: data?.fields ?? [],
      rows: data?.rows.slice(0, PAGE_ROWS) ?? [],
    }),
    [data],
  );
  const { editing, selected, insertRow, deleteSelected, dialog } =
    useRowEditing(target, page);
  const { open } = useQueryTabs();
  const watchLive = useWatchLive();
  const isWritable = !table.kind.endsWith("VIEW");
  const tools = [
    { name: "Refresh", icon: RefreshCw, run: () => query.refetch() },
    {
      name: "Open in SQL Studio",
      icon: SquareTerminal,
      run: () => open({ name: table.name, sql: onBehalf(target, sql) }),
    },
    !asUser && {
      name: "Watch live",
      icon: Radio,
      run: () => watchLive({ sql: `${sql} LIMIT ${PAGE_ROWS}`, params: [] }),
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
          {tools.map(
            (tool) =>
              tool && (
                <Button
                  key={tool.name}
                  look="quiet"
                  icon={tool.icon}
                  label={tool.name}
                  onClick={tool.run}
                />
              ),
          )}
          {isWritable && (
            <Button look="primary" icon={Plus} onClick={insertRow}>
              Insert row
            </Button>
          )}
        </div>
      </div>
      <Loaded query={query}>
        {() =>
          page.rows.length > 0 ? (
            <Grid
              key={skipped}
              label="Rows"
              set={page}
              rowsBefore={skipped}
              editing={isWritable ? editing : undefined}
              sorting={{
                order,
                onSort: (column) =>
                  change({ order: nextOrder(order, column), skipped: 0 }),
              }}
            />
          ) : (
            <Empty icon={Inbox} title="No rows">
              {conditions.length > 0 || skipped > 0
                ? "Remove a filter or go back a page."
                : isWritable &&
                  "Insert one, or drop a CSV, JSON or Parquet file here."}
              {table.kind === "USER" &&
                " In this table each user has rows of their own."}
            </Empty>
          )
        }
      </Loaded>
      <footer className="bar">
        <code className="cut page-sql" title={onBehalf(target, sql)}>
          {onBehalf(target, sql)}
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
          disabled={!data?.rows[PAGE_ROWS]}
          onClick={() => change({ skipped: skipped + PAGE_ROWS })}
        />
      </footer>
      {dialog}
    </>
  );
}
