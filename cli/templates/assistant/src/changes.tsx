// Shows what an answer has changed in the task list, and undoes it.
import { useAuiState } from "@assistant-ui/react";
import { undoRun } from "kalam-link/agent";
import { useKalam, useLiveQuery } from "kalam-link/react";
import { createContext, type ReactNode, useContext, useState } from "react";
import { formatDate } from "./dates";
import type { Tasks } from "./schema";
import { useAction } from "./shared/use-action";

/** The id of a run is `conversation/question/answer`. */
const useJournal = (conversation: string) =>
  useLiveQuery(
    "SELECT run, position, row_key, old_values, new_values, status FROM agent.changes WHERE starts_with(run, $1) ORDER BY position",
    [`${conversation}/`],
  ).rows;
type Change = ReturnType<typeof useJournal>[number];

/** The journal has the encoding of the HTTP API, in which a date is a number of days. */
type Values = Partial<Pick<Tasks, "id" | "title" | "done">> & {
  due?: number | null;
};
const DAY_MS = 86_400_000;

const JournalContext = createContext<readonly Change[]>([]);

/** Loads the changes of all answers in a conversation with one live query. */
export function Journal(props: { conversation: string; children: ReactNode }) {
  const changes = useJournal(props.conversation);
  return <JournalContext value={changes}>{props.children}</JournalContext>;
}

export function Changes() {
  const id = useAuiState(({ message }) => message.id);
  const changes = useContext(JournalContext).filter(({ run }) =>
    run.endsWith(`/${id}`),
  );
  return changes[0] && <Card run={changes[0].run} changes={changes} />;
}

function Card({ run, changes }: { run: string; changes: Change[] }) {
  const client = useKalam();
  const tasks = useLiveQuery("SELECT id, title FROM ai.tasks").rows;
  const isRunning = useAuiState(
    ({ message }) => message.status?.type === "running",
  );
  const action = useAction();
  const [conflicts, setConflicts] = useState<number[]>([]);
  const undo = (keepEdits: boolean) =>
    action.run(async () => {
      const result = await undoRun(client, run, { keepEdits });
      setConflicts(result.status === "conflict" ? result.positions : []);
    });
  const count = (wanted: string) =>
    changes.filter(({ status }) => status === wanted).length;
  const canUndo = count("applied") > 0;
  const titles = new Map(tasks.map(({ id, title }) => [id, title]));
  return (
    <section className="changes" aria-label="Changes">
      <div>
        <strong aria-live="polite">
          {canUndo
            ? `${changes.length} ${changes[1] ? "changes" : "change"} to your tasks`
            : `${count("undone")} of ${changes.length} undone`}
        </strong>
        {canUndo && !conflicts[0] && (
          <button
            type="button"
            disabled={isRunning || action.isBusy}
            onClick={() => undo(false)}
          >
            Undo
          </button>
        )}
      </div>
      {canUndo && conflicts[0] && (
        <div>
          <p role="status">The marked tasks have changed since this answer.</p>
          <button type="button" onClick={() => setConflicts([])}>
            Cancel
          </button>
          <button
            type="button"
            className="primary"
            disabled={action.isBusy}
            onClick={() => undo(true)}
          >
            Keep them, undo the rest
          </button>
        </div>
      )}
      <ul>
        {changes.map((change) => (
          <Item
            key={change.position}
            change={change}
            titles={titles}
            hasConflict={conflicts.includes(change.position)}
          />
        ))}
      </ul>
      {action.failure && <p role="alert">{action.failure}</p>}
    </section>
  );
}

function Item({
  change,
  titles,
  hasConflict,
}: {
  change: Change;
  titles: Map<string, string>;
  hasConflict: boolean;
}) {
  const { status } = change;
  const { id = "" } = change.row_key as Values;
  const [old, next] = [change.old_values, change.new_values] as Values[];
  return (
    <li className={status}>
      <span>
        {next?.title ?? old?.title ?? titles.get(id) ?? "A deleted task"}
      </span>
      {status === "kept" && <mark>Kept</mark>}
      {status === "applied" && hasConflict && <mark>Changed since</mark>}
      <small>{describe(old, next)}</small>
    </li>
  );
}

/** An insert has no old values, a delete has no new values, and an update has only the changed columns. */
function describe(old: Values | undefined, next: Values | undefined): string {
  if (!next) return "Deleted";
  if (!old) return next.due ? `Added for ${dateOf(next)}` : "Added";
  const parts = [
    "title" in next && `Was “${old.title}”`,
    "due" in next && `${dateOf(old)} → ${dateOf(next)}`,
    "done" in next && (next.done ? "Done" : "Reopened"),
  ];
  return parts.filter(Boolean).join(", ") || "Moved";
}

const dateOf = ({ due }: Values) =>
  typeof due === "number" ? formatDate(new Date(due * DAY_MS)) : "No date";
