// Starts the run of an agent.
import type { KalamClient } from "kalam-link";
import { newRequestId } from "../request-id.js";
import { type SqlTool, sqlTool } from "./tool.js";
import { type SkippedChange, skipConflicts } from "./undo.js";

/**
 * Options for {@link startRun}.
 *
 * @example
 * ```ts
 * const options: RunOptions = { user: "ada", id: "message-17", tables: { "app.tasks": ["update"], "app.lists": [] } };
 * ```
 */
export interface RunOptions {
  /** The user whose rows the model works on. The account must have the role `user`. */
  user: string;
  /** The id under which the changes are recorded and undone, of at most 128 bytes. */
  id: string;
  /** The tables that the model can read, each with the statements that can change it. */
  tables: Record<string, readonly ("insert" | "update" | "delete")[]>;
  /** The number of row changes in the whole run. Defaults to 100. */
  maxRows?: number;
  /** The time for which the tool works. Defaults to 600. */
  seconds?: number;
  /**
   * Whether to undo the earlier changes with this `id` first, so that a retried or regenerated answer does not repeat them.
   * Rows that the user has edited since then stay as they are. By default, the run continues, with the rest of its `maxRows`.
   */
  restart?: boolean;
  /** Aborts the start of the run. */
  signal?: AbortSignal;
}

/**
 * A run, from {@link startRun}.
 *
 * @example
 * ```ts
 * const count = (run: Run) => run.tools.sql.execute({ sql: "SELECT count(*) FROM app.tasks" });
 * ```
 */
export interface Run {
  /** The `tools` option of the AI SDK. */
  tools: { sql: SqlTool };
  /** The earlier changes that `restart` could not undo. */
  skipped: SkippedChange[];
}

/**
 * Returns a tool with which a model runs SQL on the listed tables of one user. Requires the role `service` or higher.
 *
 * @example
 * ```ts
 * const { tools } = await startRun(client, { user: "ada", id: "message-17", tables: { "app.tasks": ["insert", "update"] } });
 * streamText({ model, prompt: "Move today's tasks to Friday.", tools });
 * ```
 */
export async function startRun(
  service: KalamClient,
  { user, id, tables, maxRows, seconds, restart, signal }: RunOptions,
): Promise<Run> {
  const token = await service.requestAgentToken(
    {
      user,
      run: id,
      tables,
      max_rows: maxRows,
      seconds,
      namespace_id: service.namespace,
    },
    signal,
  );
  const { skipped } = restart
    ? await skipConflicts(service.as(user), id, "RESTART", signal && { signal })
    : { skipped: [] };
  // After a restart, a repeated call must be executed again.
  const sql = sqlTool(token, restart ? newRequestId() : "");
  return { tools: { sql }, skipped };
}
