// The panel for saved queries and query history. Both are stored on the server, so they are available in any browser.
import { Trash2 } from "lucide-react";
import { type ReactNode, useState } from "react";
import { Button } from "~/components/button";
import { SearchField, Switcher, TextField } from "~/components/fields";
import { QueryContent } from "~/components/placeholders";
import {
  type Closable,
  required,
  StatementDialog,
} from "~/components/statement-dialog";
import { useDialog } from "~/components/use-dialog";
import { shortcutText, useCommands } from "~/lib/commands";
import { formatDateTime, matches } from "~/lib/format";
import { useDraft } from "~/lib/input-drafts";
import { type QueryTab, useQueryTabs } from "~/lib/open-queries";
import {
  parameterText,
  parameterValues,
  type QueryText,
} from "~/lib/parameters";
import { useRows } from "~/lib/query-hooks";
import { quoted } from "~/lib/sql-text";

interface Entry {
  name: string;
  query: string;
  parameters: string | null;
  saved_at: string;
}

const SAVED = "SELECT * FROM system.saved_queries ORDER BY lower(name)";
const HISTORY = "SELECT * FROM system.query_history ORDER BY name DESC";
const PREVIEW_CHARS = 100;

function textOf({ query, parameters }: Entry): QueryText {
  return {
    sql: query,
    params: JSON.parse(parameters ?? "[]").map(parameterText),
  };
}

export function Library(): ReactNode {
  const [list, setList] = useDraft<"Saved" | "History">("library", "Saved");
  const [search, setSearch] = useState("");
  const { open } = useQueryTabs();
  const { dialog, show, close } = useDialog();
  const lists = {
    Saved: useRows<Entry>(SAVED),
    History: useRows<Entry>(HISTORY),
  };
  const isSaved = list === "Saved";
  const openSaved = (entry: Entry) =>
    open({ name: entry.name, ...textOf(entry) });
  const remove = (title: string, sql: string) =>
    show(
      <StatementDialog
        title={title}
        action="Delete"
        isDangerous
        sql={() => sql}
        onClose={close}
      />,
    );
  useCommands(
    (lists.Saved.data ?? []).map((entry) => ({
      name: `Open ${entry.name}`,
      run: () => openSaved(entry),
    })),
  );
  return (
    <section className="library" aria-label="Library">
      <Switcher
        label="List"
        options={["Saved", "History"]}
        value={list}
        onChange={setList}
      />
      <SearchField label="Search queries" value={search} onChange={setSearch} />
      <QueryContent query={lists[list]}>
        {(entries) =>
          entries.length === 0 ? (
            <p className="none">
              {isSaved
                ? `${shortcutText("S")} saves a query on the server, so you can open it in any browser.`
                : "Queries that you run appear here."}
            </p>
          ) : (
            <>
              <ul>
                {entries
                  .filter(({ name, query }) => matches(search, name, query))
                  .map((entry) => (
                    <li key={entry.name} className="spread">
                      <button
                        type="button"
                        className="item"
                        onClick={() =>
                          isSaved ? openSaved(entry) : open(textOf(entry))
                        }
                      >
                        <span className="cut">
                          {isSaved
                            ? entry.name
                            : formatDateTime(entry.saved_at)}
                        </span>
                        <code className="cut muted">
                          {entry.query.slice(0, PREVIEW_CHARS)}
                        </code>
                      </button>
                      {isSaved && (
                        <Button
                          look="quiet"
                          icon={Trash2}
                          label={`Delete ${entry.name}`}
                          onClick={() =>
                            remove(
                              "Delete saved query",
                              `DROP SAVED QUERY ${quoted(entry.name)}`,
                            )
                          }
                        />
                      )}
                    </li>
                  ))}
              </ul>
              {!isSaved && (
                <Button
                  look="quiet"
                  onClick={() => remove("Clear history", "CLEAR QUERY HISTORY")}
                >
                  Clear history
                </Button>
              )}
            </>
          )
        }
      </QueryContent>
      {dialog}
    </section>
  );
}

export function SaveDialog({
  tab,
  onSaved,
  onClose,
}: Closable & { tab: QueryTab; onSaved: (name: string) => void }): ReactNode {
  const [name, setName] = useState(tab.name);
  const isTaken = useRows<Entry>(SAVED).data?.some(
    (entry) => entry.name === name.trim(),
  );
  return (
    <StatementDialog
      title="Save query"
      action={isTaken ? "Replace" : "Save"}
      sql={() =>
        `SAVE QUERY ${quoted(required(name, "a name"))} AS $1 PARAMETERS $2`
      }
      params={[tab.sql, JSON.stringify(parameterValues(tab))]}
      onDone={() => onSaved(name.trim())}
      onClose={onClose}
    >
      <TextField
        label="Name"
        hint={
          isTaken
            ? "This replaces the saved query with the same name."
            : undefined
        }
        value={name}
        onChange={setName}
        onFocus={(event) => event.target.select()}
      />
    </StatementDialog>
  );
}
