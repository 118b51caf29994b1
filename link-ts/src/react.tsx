import type {
  KalamClient,
  KalamError,
  LiveQuery,
  LiveStatus,
  Row,
} from "kalam-link";
import {
  createContext,
  type ReactNode,
  useCallback,
  useContext,
  useEffect,
  useMemo,
  useRef,
  useState,
  useSyncExternalStore,
} from "react";
import {
  LiveList,
  type LiveListOptions,
  type LiveListState,
} from "./live-list.js";
import { toParams } from "./values.js";

export type { LiveListOptions, LiveListState };

const Client = createContext<KalamClient | undefined>(undefined);

/**
 * Gives a client to the hooks below it.
 *
 * @example
 * ```tsx
 * <KalamProvider client={client}>
 *   <Chat />
 * </KalamProvider>
 * ```
 */
export function KalamProvider(props: {
  client: KalamClient;
  children?: ReactNode;
}) {
  // React 18 has no shorter form.
  return (
    <Client.Provider value={props.client}>{props.children}</Client.Provider>
  );
}

/**
 * The client of the nearest {@link KalamProvider}.
 *
 * @example
 * ```tsx
 * const client = useKalam();
 * const send = (body: string) => client.insert("chat.messages", { body });
 * ```
 */
export function useKalam(): KalamClient {
  const client = useContext(Client);
  if (client) return client;
  throw new Error("there is no KalamProvider around this component");
}

/**
 * What {@link useLiveQuery} gives.
 *
 * @example
 * ```ts
 * const count = ({ rows, status }: LiveQueryState<Message>) => `${rows.length} (${status})`;
 * ```
 */
export interface LiveQueryState<T> {
  rows: readonly T[];
  status: LiveStatus;
  error: KalamError | undefined;
}

/**
 * What {@link useLiveQuery} shows while its status is `loading`.
 *
 * @example
 * ```ts
 * const fromServer = (initialRows: Message[]): LiveQueryOptions<Message> => ({ initialRows });
 * ```
 */
export interface LiveQueryOptions<T> {
  /** On a server, during hydration, and until the first load is complete. */
  initialRows?: readonly T[];
  /** Whether the rows of the query before stay while a changed one loads (yes). Those of another client never do. */
  keepPrevious?: boolean;
}

const LOADING: LiveQueryState<never> = {
  rows: [],
  status: "loading",
  error: undefined,
};

/**
 * The rows of a query, kept up to date while the component is there.
 *
 * @example
 * ```tsx
 * const { rows, status } = useLiveQuery<Message>("SELECT * FROM chat.messages WHERE room = $1", [room]);
 * ```
 */
export function useLiveQuery<T = Row>(
  sql: string,
  params: readonly unknown[] = [],
  { initialRows, keepPrevious = true }: LiveQueryOptions<T> = {},
): LiveQueryState<T> {
  const client = useKalam();
  const stable = useStable(params);
  const store = useMemo(
    () => new LiveStore<T>(() => client.live<T>(sql, stable)),
    [client, sql, stable],
  );
  const state = useSyncExternalStore(
    store.subscribe,
    store.state,
    store.loading,
  );
  const shown = useRef<{
    client: KalamClient;
    store: LiveStore<T>;
    rows: readonly T[];
  }>(undefined);
  // A query that loads a second time does so for another user, who must not see the rows of before.
  const isFirstLoad =
    state.status === "loading" && shown.current?.store !== store;
  useEffect(() => {
    if (!isFirstLoad) shown.current = { client, store, rows: state.rows };
  });
  const previous =
    keepPrevious && shown.current?.client === client
      ? shown.current.rows
      : undefined;
  const rows = isFirstLoad ? (previous ?? initialRows) : undefined;
  return useMemo(() => (rows ? { ...state, rows } : state), [state, rows]);
}

/**
 * The first page of a long list, and more with each `loadMore`. All that is loaded stays live.
 *
 * @example
 * ```tsx
 * const { rows, hasMore, loadMore } = useLiveList<Message>({
 *   table: "chat.messages", where: "room = $1", params: [room], by: "id", descending: true,
 * });
 * ```
 */
export function useLiveList<T = Row>(
  options: LiveListOptions<T>,
): LiveListState<T> {
  const client = useKalam();
  const text = JSON.stringify({ ...options, params: toParams(options.params) });
  // biome-ignore lint/correctness/useExhaustiveDependencies: the text says what the options are.
  const list = useMemo(() => new LiveList(client, options), [client, text]);
  return useSyncExternalStore(list.subscribe, list.state, list.state);
}

/** A live query that lives while somebody looks at it. */
class LiveStore<T> {
  readonly #open: () => LiveQuery<T>;
  #query: LiveQuery<T> | undefined;
  #state: LiveQueryState<T> = LOADING;
  #watchers = 0;

  constructor(open: () => LiveQuery<T>) {
    this.#open = open;
  }

  readonly subscribe = (told: () => void): (() => void) => {
    this.#watchers += 1;
    this.#query ??= this.#open();
    const query = this.#query;
    const end = query.onRows((rows, status) => {
      // The rows of before are better than a part of the new ones.
      if (status === "loading" && this.#state.status === "catching_up") return;
      this.#state = { rows, status, error: query.error };
      told();
    });
    return () => {
      end();
      this.#watchers -= 1;
      if (this.#watchers > 0) return;
      query.close();
      this.#query = undefined;
      this.#age();
    };
  };

  /** React may come back, after a hidden Activity for one: the rows are then those of before. */
  #age(): void {
    const { rows, status } = this.#state;
    const isComplete = status !== "loading" && status !== "failed";
    this.#state = isComplete
      ? { rows, status: "catching_up", error: undefined }
      : LOADING;
  }

  readonly state = (): LiveQueryState<T> => this.#state;

  /** On a server nothing is live. */
  readonly loading = (): LiveQueryState<T> => LOADING;
}

/**
 * What {@link useQuery} gives.
 *
 * @example
 * ```ts
 * const text = ({ rows, isLoading }: QueryState<Message>) => (isLoading ? "…" : `${rows.length}`);
 * ```
 */
export interface QueryState<T> {
  rows: readonly T[];
  isLoading: boolean;
  error: KalamError | undefined;
  /** Runs it again. */
  refetch: () => void;
}

/** What a query gave last, and which one it was: the rows of another are not shown for it. */
interface Answered<T> extends Omit<QueryState<T>, "refetch"> {
  client: KalamClient;
  sql: string;
  params: readonly unknown[];
}

const UNANSWERED = { rows: [], isLoading: true, error: undefined };

/**
 * The rows of a query, once.
 *
 * @example
 * ```tsx
 * const { rows, isLoading, refetch } = useQuery<Room>("SELECT * FROM chat.rooms");
 * ```
 */
export function useQuery<T = Row>(
  sql: string,
  params: readonly unknown[] = [],
): QueryState<T> {
  const client = useKalam();
  const stable = useStable(params);
  const [run, setRun] = useState(0);
  const [state, setState] = useState<Answered<T>>();
  // biome-ignore lint/correctness/useExhaustiveDependencies: a new run is a reason to run.
  useEffect(() => {
    const abort = new AbortController();
    const settle = (rows: readonly T[], error?: KalamError) => {
      if (abort.signal.aborted) return;
      setState({ client, sql, params: stable, rows, isLoading: false, error });
    };
    setState((before) => before && { ...before, isLoading: true });
    client.query(sql, stable, { signal: abort.signal }).then(
      (answer) => settle(answer.rows<T>()),
      // Whatever a query fails with that nobody aborted is a KalamError.
      (error: unknown) => settle([], error as KalamError),
    );
    return () => abort.abort();
  }, [client, sql, stable, run]);
  const refetch = useCallback(() => setRun((before) => before + 1), []);
  const isOfThis =
    state?.client === client && state.sql === sql && state.params === stable;
  const { rows, isLoading, error } = isOfThis ? state : UNANSWERED;
  return { rows, isLoading, error, refetch };
}

/** The same array as long as its values are the same on the wire: who calls a hook writes a new one each time. */
function useStable(params: readonly unknown[]): readonly unknown[] {
  const text = toParams(params);
  const kept = useRef({ text, params });
  if (kept.current.text !== text) kept.current = { text, params };
  return kept.current.params;
}
