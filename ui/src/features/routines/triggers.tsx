import type { ReactNode } from "react";
import { Link } from "wouter";
import { List } from "~/components/list";
import { Section } from "~/components/page-elements";
import { QueryContent } from "~/components/placeholders";
import { tablePath } from "~/lib/catalog";
import { matches } from "~/lib/format";
import { useRows } from "~/lib/query-hooks";
import { identifier, tableName } from "~/lib/sql-text";

type Trigger = Record<
  | "namespace"
  | "name"
  | "trigger_name"
  | "action_timing"
  | "action_statement"
  | "events",
  string
> & {
  action_condition: string | null;
};

/** `information_schema.triggers` has one row for each event of a trigger. */
const TRIGGERS = `SELECT event_object_schema AS namespace, event_object_table AS name, trigger_name, action_timing, action_statement, action_condition,
  string_agg(event_manipulation, ' OR ' ORDER BY event_manipulation) AS events
  FROM information_schema.triggers GROUP BY 1, 2, 3, 4, 5, 6 ORDER BY 1, 2, 3`;

export function Triggers({
  search,
  dropButton,
}: {
  search: string;
  dropButton: (name: string, sql: string) => ReactNode;
}): ReactNode {
  const query = useRows<Trigger>(TRIGGERS);
  const tableOf = (row: Trigger) => tableName(row.namespace, row.name);
  const idOf = (row: Trigger) =>
    `${identifier(row.trigger_name)} ON ${tableOf(row)}`;
  const functionOf = (row: Trigger) =>
    row.action_statement.replace("EXECUTE FUNCTION ", "");
  return (
    <Section title="Triggers">
      <QueryContent query={query}>
        {(rows) => (
          <List
            isSearchable
            label="Triggers"
            items={rows.filter((row) =>
              matches(search, idOf(row), functionOf(row)),
            )}
            keyOf={idOf}
            empty="No triggers found. CREATE TRIGGER runs a function for each row that is written."
            columns={{
              name: (row) => <strong>{row.trigger_name}</strong>,
              table: (row) => <Link href={tablePath(row)}>{tableOf(row)}</Link>,
              fires: (row) =>
                `${row.action_timing} ${row.events}`.toLowerCase(),
              condition: (row) => <code>{row.action_condition ?? "–"}</code>,
              function: (row) => <code>{functionOf(row)}</code>,
            }}
            actions={(row) =>
              dropButton(idOf(row), `DROP TRIGGER ${idOf(row)}`)
            }
          />
        )}
      </QueryContent>
    </Section>
  );
}
