import { useQuery } from "@tanstack/react-query";
import type { KalamClient } from "kalam-link";
import { Pencil, Plus, Trash2 } from "lucide-react";
import { type ReactNode, useState } from "react";
import { Button } from "~/components/button";
import { SearchField } from "~/components/fields";
import { LIST_ROWS_MAX, List } from "~/components/list";
import { Badge, PageHeader, Section } from "~/components/page-elements";
import { QueryContent } from "~/components/placeholders";
import { StatementDialog } from "~/components/statement-dialog";
import { useDialog } from "~/components/use-dialog";
import { matches } from "~/lib/format";
import { useQueryTabs } from "~/lib/open-queries";
import { useConnection } from "~/lib/session-context";
import { tableName } from "~/lib/sql-text";
import { Triggers } from "./triggers";

type RoutineRow = Record<
  | "routine_schema"
  | "routine_name"
  | "routine_type"
  | "security_type"
  | "returns_set",
  string
> & {
  data_type: string | null;
};

interface Routine extends RoutineRow {
  id: string;
  definition: string;
  grants: string[];
}

const TEMPLATE = `CREATE FUNCTION greet(greeting TEXT) RETURNS TEXT LANGUAGE plpgsql AS $$
BEGIN
  RETURN greeting || ', ' || CURRENT_USER();
END
$$;
GRANT EXECUTE ON FUNCTION greet TO user;
SELECT greet('Hello');`;

const COLUMNS: Record<string, (routine: Routine) => ReactNode> = {
  name: ({ id }) => <strong>{id}</strong>,
  arguments: ({ definition }) => (
    <code>
      {/\((.*?)\)\n {2}(RETURNS|LANGUAGE) /s.exec(definition)?.[1] || "–"}
    </code>
  ),
  returns: ({ data_type, returns_set }) =>
    data_type ? (
      <code>
        {returns_set === "YES" && "SETOF "}
        {data_type}
      </code>
    ) : (
      <Badge>procedure</Badge>
    ),
  "callable by": callersOf,
  security: ({ security_type }) =>
    security_type === "DEFINER" ? (
      <Badge tone="warning">definer: bypasses policies</Badge>
    ) : (
      <Badge>invoker</Badge>
    ),
};

export function Page(): ReactNode {
  const { client } = useConnection();
  const query = useQuery({
    queryKey: ["routines"],
    queryFn: () => readRoutines(client),
  });
  const [search, setSearch] = useState("");
  const { open } = useQueryTabs();
  const { dialog, show, close } = useDialog();
  const dropButton = (name: string, sql: string) => (
    <Button
      look="quiet"
      icon={Trash2}
      label={`Drop ${name}`}
      onClick={() =>
        show(
          <StatementDialog
            title={`Drop ${name}`}
            action="Drop"
            isDangerous
            sql={() => sql}
            onClose={close}
          />,
        )
      }
    />
  );
  const edit = ({ routine_name: name, definition }: Routine) =>
    open({ name, sql: definition.replace("CREATE", "CREATE OR REPLACE") });
  return (
    <>
      <PageHeader title="Routines" about="Functions, procedures and triggers">
        <SearchField
          label="Search routines"
          value={search}
          onChange={setSearch}
        />
        <Button
          look="primary"
          icon={Plus}
          onClick={() => open({ name: "New function", sql: TEMPLATE })}
        >
          New function
        </Button>
      </PageHeader>
      <div className="content">
        <Section title="Functions and procedures">
          <QueryContent query={query}>
            {(routines) => (
              <List
                isSearchable
                label="Functions and procedures"
                items={routines.filter(({ id }) => matches(search, id))}
                keyOf={({ id }) => id}
                empty="No routines found. Choose New function for logic that a browser cannot bypass."
                columns={COLUMNS}
                actions={(routine) => (
                  <>
                    <Button
                      look="quiet"
                      icon={Pencil}
                      label={`Edit ${routine.id}`}
                      onClick={() => edit(routine)}
                    />
                    {dropButton(
                      routine.id,
                      `DROP ${routine.routine_type} ${routine.id}`,
                    )}
                  </>
                )}
              />
            )}
          </QueryContent>
        </Section>
        <Triggers search={search} dropButton={dropButton} />
      </div>
      {dialog}
    </>
  );
}

/** Reads the routines with their definitions and grants, which only SHOW CREATE reports. */
async function readRoutines(client: KalamClient): Promise<Routine[]> {
  const listed = await client.query(
    "SELECT routine_schema, routine_name, routine_type, security_type, returns_set, data_type FROM information_schema.routines ORDER BY 1, 2",
  );
  const rows = listed.rows<RoutineRow>().map((row) => ({
    ...row,
    id: tableName(row.routine_schema, row.routine_name),
  }));
  const routines: Routine[] = [];
  while (rows.length > 0) {
    const some = rows.splice(0, LIST_ROWS_MAX);
    const shown = await client.query(
      some.map((row) => `SHOW CREATE ${row.routine_type} ${row.id}`).join(";"),
    );
    for (const [index, row] of some.entries()) {
      const [definition = "", ...grants] = shown
        .rows<{ create_statement: string }>(index)
        .map((one) => one.create_statement);
      routines.push({ ...row, definition, grants });
    }
  }
  return routines;
}

function callersOf({ data_type, grants }: Routine): string {
  if (data_type === "TRIGGER") return "Triggers";
  if (grants.some((sql) => / TO user;?$/.test(sql))) return "Every user";
  return grants.length > 0 ? "Services and administrators" : "Administrators";
}
