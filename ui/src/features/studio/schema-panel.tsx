// Lists the tables beside the editor. A table that the query names comes first and shows its columns.
import { SquareTerminal } from "lucide-react";
import { type ReactNode, useState } from "react";
import { Button } from "~/components/button";
import { SearchField } from "~/components/fields";
import { LIST_ROWS_MAX } from "~/components/list";
import { QueryContent } from "~/components/placeholders";
import { applicationTables, useCatalog } from "~/lib/catalog";
import { matches } from "~/lib/format";
import { useQueryTabs } from "~/lib/open-queries";

/** The panel renders on every keystroke, so it looks for table names only at the start of a long script. */
const SCANNED_CHARS_MAX = 20_000;

export function SchemaPanel(): ReactNode {
  const catalog = useCatalog();
  const { open, active } = useQueryTabs();
  const [search, setSearch] = useState("");
  const found = applicationTables(catalog.data).filter(({ id, columns }) =>
    matches(search, id, ...columns.map(({ name }) => name)),
  );
  const words = new Set(
    active.sql.slice(0, SCANNED_CHARS_MAX).toLowerCase().split(/\W+/),
  );
  const isNamed = (name: string) => words.has(name.toLowerCase());
  found.sort((a, b) => Number(isNamed(b.name)) - Number(isNamed(a.name)));
  return (
    <section className="schema" aria-label="Schema">
      <SearchField
        label="Search the schema"
        value={search}
        onChange={setSearch}
      />
      <QueryContent query={catalog}>
        {() => (
          <ul>
            {found
              .slice(0, LIST_ROWS_MAX)
              .map(({ id, name, kind, columns }) => (
                <li key={id}>
                  <details open={search !== "" || isNamed(name)}>
                    <summary className="cut" title={id}>
                      {id} <small>{kind.toLowerCase()}</small>
                    </summary>
                    {columns.map(({ name, type }) => (
                      <p key={name} className="spread">
                        <code>{name}</code> <small>{type.toLowerCase()}</small>
                      </p>
                    ))}
                  </details>
                  <Button
                    look="quiet"
                    icon={SquareTerminal}
                    label={`Query ${id}`}
                    onClick={() =>
                      open({
                        name,
                        sql: `SELECT * FROM ${id} LIMIT 100;`,
                        asUser: active.asUser,
                      })
                    }
                  />
                </li>
              ))}
            {found.length === 0 && <li className="none">No tables found.</li>}
            {found.length > LIST_ROWS_MAX && (
              <li className="none">Search to find the other tables.</li>
            )}
          </ul>
        )}
      </QueryContent>
    </section>
  );
}
