// Gives the model SQL on the user's task list. The web app shows the changes, and can undo them.
import type { UIMessage } from "ai";
import type { KalamClient } from "kalam-link";
import { startRun, undoRun } from "kalam-link/agent";
import type { ChatRequest } from "kalam-link/ai";
import type { Turn } from "./history.ts";

const UNDONE =
  "This change was undone, because the answer was interrupted. Repeat it.";

/** Starts the answer's run. It first undoes the changes of earlier attempts and earlier answers to the same question. */
export async function startTaskRun(
  service: KalamClient,
  { user, db, row, attempt, signal }: ChatRequest,
  question: UIMessage,
) {
  const prefix = `${row.conversation_id}/${question.id}/`;
  const id = prefix + row.id;
  const replaced = await db.query(
    "SELECT DISTINCT run FROM agent.changes WHERE starts_with(run, $1) AND run <> $2 AND status = 'applied'",
    [prefix, id],
    { signal },
  );
  for (const { run } of replaced.rows())
    await undoRun(db, run, { keepEdits: true, signal });
  return startRun(service, {
    user,
    id,
    tables: { tasks: ["insert", "update", "delete"] },
    maxRows: 200,
    seconds: 3_600,
    // The previous attempt can have made a change without storing its result.
    restart: attempt > 1,
    signal,
  });
}

/** Tells the model that the changes of the previous attempt are undone. */
export function markUndone(turn: Turn): Turn {
  return turn.map((message) => ({
    ...message,
    parts: message.parts.map((part) =>
      part.type === "tool-sql" &&
      part.state === "output-available" &&
      Object(part.output).changed
        ? { ...part, output: { error: UNDONE } }
        : part,
    ),
  }));
}
