// Shows the schema and examples in a tab that has not run a query yet.
import { type ReactNode, useState } from "react";
import { Link } from "wouter";
import { Button } from "~/components/button";
import { SearchField } from "~/components/fields";
import { List } from "~/components/list";
import { Badge, Section } from "~/components/page-elements";
import { QueryContent } from "~/components/placeholders";
import {
  applicationTables,
  type Table,
  tablePath,
  useCatalog,
} from "~/lib/catalog";
import { shortcutText } from "~/lib/commands";
import { matches } from "~/lib/format";
import { useQueryTabs } from "~/lib/open-queries";
import { useConnection } from "~/lib/session-context";
import { examplesFor } from "./examples";

const COLUMNS_SHOWN_MAX = 12;

export function Overview(): ReactNode {
  const isAdministrator = useConnection().isAtLeast("dba");
  const catalog = useCatalog();
  const tables = applicationTables(catalog.data);
  const isNew = isAdministrator && catalog.isSuccess && tables.length === 0;
  return (
    <div className="overview">
      <div className="content">
        <div>
          <h2>{isNew ? "Your database is ready" : "Run a query"}</h2>
          <p className="muted">
            {isNew && "It has no tables yet, so start with an example. "}
            {shortcutText("Enter")} runs the selection, or the whole script.{" "}
            {shortcutText("Shift+Enter")} runs the statement at the cursor.
          </p>
        </div>
        <QueryContent query={catalog}>
          {() => (
            <>
              <Examples tables={tables} />
              {!isNew && <Schema tables={tables} />}
            </>
          )}
        </QueryContent>
      </div>
    </div>
  );
}

function Examples({ tables }: { tables: Table[] }): ReactNode {
  const { open } = useQueryTabs();
  const examples = examplesFor(tables, useConnection().isAtLeast("dba"));
  return (
    <Section title="Examples">
      <div className="examples">
        {examples.map(({ name, about, sql }) => (
          <button
            key={name}
            type="button"
            className="item"
            onClick={() => open({ name, sql })}
          >
            <strong>{name}</strong> <small>{about}</small>
          </button>
        ))}
      </div>
    </Section>
  );
}

function Schema({ tables }: { tables: Table[] }): ReactNode {
  const { open, active } = useQueryTabs();
  const [search, setSearch] = useState("");
  const found = tables.filter(({ id, columns }) =>
    matches(search, id, ...columns.map(({ name }) => name)),
  );
  return (
    <Section
      title="Schema"
      actions={
        <SearchField
          label="Search the schema"
          value={search}
          onChange={setSearch}
        />
      }
    >
      <List
        isSearchable
        label="Schema"
        items={found}
        keyOf={({ id }) => id}
        empty={
          search
            ? "No matching tables. Try a different search."
            : "You cannot see any tables. Ask a dba if you need one."
        }
        columns={{
          table: (table) => <Link href={tablePath(table)}>{table.id}</Link>,
          type: ({ kind }) => <Badge>{kind.toLowerCase()}</Badge>,
          columns: (table) => <code>{columnList(table)}</code>,
        }}
        actions={({ id, name }) => (
          <Button
            label={`Query ${id}`}
            onClick={() =>
              open({
                name,
                sql: `SELECT * FROM ${id} LIMIT 100;`,
                asUser: active.asUser,
              })
            }
          >
            Query
          </Button>
        )}
      />
    </Section>
  );
}

function columnList({ columns }: Table): string {
  const shown = columns
    .slice(0, COLUMNS_SHOWN_MAX)
    .map(({ name, type }) => `${name} ${type}`)
    .join(", ");
  const hidden = columns.length - COLUMNS_SHOWN_MAX;
  return hidden > 0 ? `${shown} and ${hidden} more` : shown;
}
