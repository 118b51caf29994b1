// Runs a tab's SQL. The latest run is kept in the query cache, so it continues while another tab or screen is open.
import {
  type QueryClient,
  skipToken,
  useQuery,
  useQueryClient,
} from "@tanstack/react-query";
import { type KalamClient, KalamError } from "kalam-link";
import { type RowSet, rowSetOf } from "~/lib/format-cells";
import type { QueryTab } from "~/lib/open-queries";
import { impersonatedUser, parameterValues } from "~/lib/parameters";
import { mayHaveSecret } from "~/lib/secret-sql";
import { useConnection } from "~/lib/session-context";
import { notify } from "~/lib/toasts";
import { buildScript } from "./build-script";
import {
  type ErrorLocation,
  type Excerpt,
  locateError,
  type Script,
} from "./error-location";

export interface Result extends RowSet {
  message?: string;
}

/** A run that succeeded or failed. */
export interface FinishedRun {
  kind: "ended";
  /** The editor's text when the run started. */
  document: string;
  results: Result[];
  tookMs?: number;
  error?: Error;
  errorLocation?: ErrorLocation;
}

export type Run =
  | { kind: "running"; abort: AbortController }
  | { kind: "cancelled" }
  | FinishedRun;

/** A longer script is not saved to the history, because it would evict the rest. */
const HISTORY_CHARS_MAX = 100_000;

async function execute(
  client: KalamClient,
  document: string,
  sent: Excerpt,
  script: Script,
  params: unknown[],
  signal: AbortSignal,
): Promise<Run> {
  try {
    const response = await client.query(script.sql, params, { signal });
    return {
      kind: "ended",
      document,
      tookMs: response.took,
      results: response.results.map(({ message }, index) => ({
        ...rowSetOf(response, index),
        message,
      })),
    };
  } catch (error) {
    if (signal.aborted) return { kind: "cancelled" };
    if (!(error instanceof KalamError && error.status))
      return { kind: "ended", document, results: [], error: error as Error };
    const errorLocation = locateError(document, sent, script, error);
    // The position in the message refers to the script, not to the editor.
    if (error.reason)
      error.message = error.statement
        ? `Statement ${error.statement} failed: ${error.reason}`
        : error.reason;
    return {
      kind: "ended",
      document,
      error,
      errorLocation,
      results: error.results.map(({ schema = [], rows = [], message }) => ({
        fields: schema,
        rows,
        message,
      })),
    };
  }
}

function cancelRun(cache: QueryClient, tab: string): void {
  const run = cache.getQueryData<Run>(["run", tab]);
  if (run?.kind === "running") run.abort.abort();
}

export function discardRun(cache: QueryClient, tab: string): void {
  cancelRun(cache, tab);
  cache.resetQueries({ queryKey: ["run", tab] });
}

export function useRun(tab: QueryTab): {
  run?: Run;
  start: (excerpt: Excerpt) => void;
  cancel: () => void;
} {
  const { client } = useConnection();
  const cache = useQueryClient();
  const queryKey = ["run", tab.id];
  const { data: run } = useQuery<Run>({
    queryKey,
    queryFn: skipToken,
    gcTime: Infinity,
    structuralSharing: false,
  });
  const start = async (sent: Excerpt) => {
    if (
      cache.getQueryData<Run>(queryKey)?.kind === "running" ||
      sent.sql.trim() === ""
    )
      return;
    const abort = new AbortController();
    const params = parameterValues({ sql: sent.sql, params: tab.params });
    cache.setQueryData<Run>(queryKey, { kind: "running", abort });
    const script = await buildScript(client, sent.sql, impersonatedUser(tab));
    cache.setQueryData<Run>(
      queryKey,
      await execute(client, tab.sql, sent, script, params, abort.signal),
    );
    if (!mayHaveSecret(sent.sql) && script.sql.length <= HISTORY_CHARS_MAX)
      await client
        .query("SAVE QUERY TO HISTORY AS $1 PARAMETERS $2", [
          script.sql,
          JSON.stringify(params),
        ])
        .catch(({ message }: Error) =>
          notify(`Could not save the query to the history: ${message}`),
        );
    cache.invalidateQueries({
      predicate: ({ queryKey }) => queryKey[0] !== "run",
    });
  };
  return { run, start, cancel: () => cancelRun(cache, tab.id) };
}
