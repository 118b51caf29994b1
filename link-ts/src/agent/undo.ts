// Undoes the run of an agent.
import type { Queries } from "kalam-link";
import { KalamError } from "../errors.js";
import type { Outbox } from "../offline/types.js";

/**
 * A change that an undo has not reverted. It stays in `agent.changes`, and the run's next undo tries it again.
 *
 * @example
 * ```ts
 * const explain = (run: Run) => run.skipped.map(({ table, reason }) => `A row of ${table} ${reason}.`);
 * ```
 */
export interface SkippedChange {
  /** The position of the change in `agent.changes`. */
  position: number;
  table: string;
  /** The row's primary key, as in the journal's `row_key`. */
  key: unknown;
  /** The rest of a sentence about the row, such as "was changed later". */
  reason: string;
}

/**
 * The result of {@link undoRun}. `changes` is the number of undone changes.
 *
 * - `undone`: No change of the run remains.
 * - `partial`: `keepEdits` has skipped some changes.
 * - `conflict`: Nothing has changed. `positions` are those of the conflicting changes in `agent.changes`.
 * - `not_found`: The journal has no such run, because the run has changed nothing, or its journal rows have expired.
 *
 * @example
 * ```ts
 * const label = (result: UndoResult) => (result.status === "conflict" ? "You have edited some of these rows." : result.status);
 * ```
 */
export type UndoResult =
  | { status: "undone"; changes: number }
  | { status: "partial"; changes: number; skipped: SkippedChange[] }
  | { status: "conflict"; positions: number[] }
  | { status: "not_found" };

/**
 * Reverts the changes of a run atomically. Call it with the user's client, or with `service.as(user)`. It first waits for the
 * client's earlier writes, including those in its outbox.
 * With `keepEdits`, the rows that were changed after the run stay as they are, and the other rows are reverted.
 *
 * @example
 * ```ts
 * const result = await undoRun(client, "message-17");
 * if (result.status === "conflict" && confirm("Keep your edits, and undo the rest?"))
 *   await undoRun(client, "message-17", { keepEdits: true });
 * ```
 */
export async function undoRun(
  db: Queries,
  id: string,
  { keepEdits, ...options }: { keepEdits?: boolean; signal?: AbortSignal } = {},
): Promise<UndoResult> {
  await (db as { outbox?: Outbox }).outbox?.flush(options);
  try {
    if (keepEdits) {
      const result = await skipConflicts(db, id, "SKIP CONFLICTS", options);
      return result.skipped[0]
        ? { status: "partial", ...result }
        : { status: "undone", changes: result.changes };
    }
    const { results } = await db.query("UNDO RUN $1", [id], options);
    return { status: "undone", changes: results[0]?.row_count ?? 0 };
  } catch (error) {
    if (!(error instanceof KalamError)) throw error;
    if (error.details === "UNKNOWN_RUN") return { status: "not_found" };
    const [, list] = /^UNDO_CONFLICT (.+)/.exec(error.details ?? "") ?? [];
    if (!list) throw error;
    return { status: "conflict", positions: list.split(",").map(Number) };
  }
}

/** Runs UNDO RUN with a clause that returns the outcome of each change. */
export async function skipConflicts(
  db: Queries,
  id: string,
  clause: "SKIP CONFLICTS" | "RESTART",
  options: { signal?: AbortSignal } | undefined,
): Promise<{ changes: number; skipped: SkippedChange[] }> {
  const rows = (await db.query(`UNDO RUN $1 ${clause}`, [id], options)).rows();
  const skipped = rows
    .filter(({ status }) => status === "kept")
    .map(({ position, table_name, row_key, reason }) => ({
      position: Number(position),
      table: String(table_name),
      key: typeof row_key === "string" ? JSON.parse(row_key) : row_key,
      reason: String(reason),
    }));
  return { changes: rows.length - skipped.length, skipped };
}
