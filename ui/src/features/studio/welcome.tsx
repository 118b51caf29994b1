// Shows examples in a tab that has not run a query yet.
import type { ReactNode } from "react";
import { Section } from "~/components/page-elements";
import { QueryContent } from "~/components/placeholders";
import { applicationTables, type Table, useCatalog } from "~/lib/catalog";
import { shortcutText } from "~/lib/commands";
import { useQueryTabs } from "~/lib/open-queries";
import { useConnection } from "~/lib/session-context";
import { examplesFor } from "./examples";

export function Welcome(): ReactNode {
  const isAdministrator = useConnection().isAtLeast("dba");
  const catalog = useCatalog();
  const tables = applicationTables(catalog.data);
  const isNew = isAdministrator && catalog.isSuccess && tables.length === 0;
  return (
    <div className="welcome">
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
          {() => <Examples tables={tables} />}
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
