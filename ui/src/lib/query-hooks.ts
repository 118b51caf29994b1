// React Query hooks that run SQL statements and cache their results.
import {
  keepPreviousData,
  type UseMutationResult,
  type UseQueryResult,
  useMutation,
  useQuery,
  useQueryClient,
} from "@tanstack/react-query";
import type { QueryAnswer } from "kalam-link";
import { type RowSet, rowSetOf } from "./format-cells";
import { useConnection } from "./session-context";
import { notify } from "./toasts";

export interface Statement {
  sql: string;
  params?: unknown[];
  /** Throws if the response reports a failure in its rows. */
  verify?: (response: QueryAnswer) => void;
}

interface ReadOptions {
  params?: unknown[];
  /** The interval at which to refetch while the page is visible. */
  everyMs?: number;
  /** Whether the query is too costly to repeat each time the window regains the focus. */
  isCostly?: boolean;
}

function useSqlQuery<T>(
  sql: string,
  { params, everyMs, isCostly }: ReadOptions,
  select: (response: QueryAnswer) => T,
): UseQueryResult<T> {
  const { client } = useConnection();
  return useQuery({
    queryKey: ["sql", sql, params],
    queryFn: ({ signal }) => client.query(sql, params, { signal }),
    select,
    refetchInterval: everyMs,
    refetchOnWindowFocus: !isCostly,
    placeholderData: keepPreviousData,
  });
}

function objectsOf<T>(response: QueryAnswer): T[] {
  return response.rows<T>();
}

/** Returns a query's rows as objects. BIGINT values and timestamps are strings. */
export function useRows<T>(
  sql: string,
  options: ReadOptions = {},
): UseQueryResult<T[]> {
  return useSqlQuery(sql, options, objectsOf<T>);
}

/** Returns a query's rows in the form that a grid takes. */
export function useRowSet(
  sql: string,
  options: ReadOptions = {},
): UseQueryResult<RowSet> {
  return useSqlQuery(sql, options, rowSetOf);
}

/** The number of SQL characters shown in the toast when the response has no message. */
const SHOWN_CHARS = 80;

/** Returns a mutation that runs a statement, shows a toast on success, and refetches the screen's queries. */
export function useSqlMutation(): UseMutationResult<
  QueryAnswer,
  Error,
  Statement
> {
  const { client } = useConnection();
  const cache = useQueryClient();
  return useMutation({
    mutationFn: async ({ sql, params, verify }) => {
      const response = await client.query(sql, params);
      verify?.(response);
      return response;
    },
    onSuccess: ({ results }, { sql }) =>
      notify(results.at(-1)?.message ?? `Done: ${sql.slice(0, SHOWN_CHARS)}`),
    onSettled: () => void cache.invalidateQueries(),
  });
}

/** Returns a SQL condition that searches the columns for `$1`, ignoring case. */
export function searchCondition(columns: string): string {
  return `strpos(lower(concat_ws(' ', ${columns})), lower(trim($1))) > 0`;
}
