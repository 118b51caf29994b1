// Statements and the cache of their answers.
import {
  keepPreviousData,
  type UseMutationResult,
  type UseQueryResult,
  useMutation,
  useQuery,
  useQueryClient,
} from "@tanstack/react-query";
import type { QueryAnswer } from "kalam-link";
import { type RowSet, rowSetOf } from "./cells";
import { useConnection } from "./connection";
import { notify } from "./notices";

export interface Statement {
  sql: string;
  params?: unknown[];
}

interface ReadOptions {
  params?: unknown[];
  /** Reads again at this pace while the page is visible. */
  everyMs?: number;
}

function useAnswer<T>(
  sql: string,
  { params, everyMs }: ReadOptions,
  select: (answer: QueryAnswer) => T,
): UseQueryResult<T> {
  const { client } = useConnection();
  return useQuery({
    queryKey: ["sql", sql, params],
    queryFn: ({ signal }) => client.query(sql, params, { signal }),
    select,
    refetchInterval: everyMs,
    placeholderData: keepPreviousData,
  });
}

function objectsOf<T>(answer: QueryAnswer): T[] {
  return answer.rows<T>();
}

/** Rows as objects. BIGINT and times are text. */
export function useRows<T>(
  sql: string,
  options: ReadOptions = {},
): UseQueryResult<T[]> {
  return useAnswer(sql, options, objectsOf<T>);
}

/** Rows for a grid. */
export function useRowSet(
  sql: string,
  options: ReadOptions = {},
): UseQueryResult<RowSet> {
  return useAnswer(sql, options, rowSetOf);
}

/** Of a statement whose answer has no message. */
const SHOWN_CHARS = 80;

/** Runs a statement that changes something, says so, and has the screen read again. */
export function useChange(): UseMutationResult<QueryAnswer, Error, Statement> {
  const { client } = useConnection();
  const cache = useQueryClient();
  return useMutation({
    mutationFn: ({ sql, params }) => client.query(sql, params),
    onSuccess: ({ results }, { sql }) =>
      notify(results.at(-1)?.message ?? `Done: ${sql.slice(0, SHOWN_CHARS)}`),
    onSettled: () => void cache.invalidateQueries(),
  });
}

/** The condition that one of the columns holds the text of `$1`, in any case. */
export function searching(columns: string): string {
  return `strpos(lower(concat_ws(' ', ${columns})), lower(trim($1))) > 0`;
}
