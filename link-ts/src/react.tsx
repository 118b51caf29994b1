// The `kalam-link/react` entry point: a context provider and hooks.
import type {
  KalamClient,
  KalamError,
  LiveOptions,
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
import type { ChatHelpers, ChatSource, StoredChat } from "./ai/store.js";
import {
  LiveList,
  type LiveListOptions,
  type LiveListState,
} from "./live-list.js";
import { toParams } from "./values.js";

export type { LiveListOptions, LiveListState, StoredChat };

const Client = createContext<KalamClient | undefined>(undefined);

/**
 * Provides a client to the hooks in its subtree. They throw without a provider. They run their query on mount and when
 * their arguments change, and compare `params` by value.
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
  // React 18 requires `.Provider`.
  return (
    <Client.Provider value={props.client}>{props.children}</Client.Provider>
  );
}

/**
 * Returns the client of the nearest {@link KalamProvider}. Throws if there is none.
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
  throw new Error("this component is not inside a KalamProvider");
}

/**
 * The return value of {@link useLiveQuery}.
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
 * Options for {@link useLiveQuery}. `optimistic` and `persist` are read when the query or its parameters change.
 *
 * @example
 * ```ts
 * const fromServer = (initialRows: Message[]): LiveQueryOptions<Message> => ({ initialRows });
 * ```
 */
export interface LiveQueryOptions<T>
  extends Pick<LiveOptions<T>, "optimistic" | "persist"> {
  /** The rows to return during server rendering and hydration, and until the initial snapshot is complete. */
  initialRows?: readonly T[];
  /**
   * Whether to keep the previous rows while a changed query loads. Defaults to true. Rows from a different client are
   * never kept.
   */
  keepPrevious?: boolean;
}

const LOADING: LiveQueryState<never> = {
  rows: [],
  status: "loading",
  error: undefined,
};

/**
 * Returns the rows of a live query and re-renders when they change. The query is closed on unmount.
 *
 * @example
 * ```tsx
 * const { rows, status } = useLiveQuery<Message>("SELECT * FROM chat.messages WHERE room = $1", [room]);
 * ```
 */
export function useLiveQuery<T = Row>(
  sql: string,
  params: readonly unknown[] = [],
  { initialRows, keepPrevious = true, ...offline }: LiveQueryOptions<T> = {},
): LiveQueryState<T> {
  const client = useKalam();
  const stable = useStable(params);
  // biome-ignore lint/correctness/useExhaustiveDependencies: callers pass new options on every render.
  const store = useMemo(
    () => new LiveStore<T>(() => client.live<T>(sql, stable, offline)),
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
  // If the same query is loading again, the user has changed and must not see the previous user's rows.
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
 * Returns a paginated live list for infinite scroll. `loadMore` adds a page, and all loaded pages stay live.
 *
 * The list splits n pages across about log₂ n live queries, so it can briefly show part of a commit. It can page through
 * more than 10,000 rows of a view, but fails with `SUBSCRIPTION_FAILED` if new rows push one of its live queries over
 * that limit. When the user's permissions change, it reloads as many rows as it had, at least one page, and updates
 * `hasMore`.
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
  // biome-ignore lint/correctness/useExhaustiveDependencies: `text` is the serialized options.
  const list = useMemo(() => new LiveList(client, options), [client, text]);
  return useSyncExternalStore(list.subscribe, list.state, list.state);
}

/**
 * Adds the stored history and the answers of other devices to the AI SDK's `useChat`. Call it once per conversation and
 * transport. It needs no provider.
 *
 * @example
 * ```tsx
 * const { messages, sendMessage, stop, loadMore } = useSyncedChat(useChat({ id: room, transport }), transport);
 * ```
 */
export function useSyncedChat<C extends ChatHelpers, R>(
  chat: C,
  transport: ChatSource<R>,
): C & StoredChat<R> {
  // biome-ignore lint/correctness/useExhaustiveDependencies: `chat` is new on every render, but its methods are not.
  const store = useMemo(
    () => transport.storeOf(chat),
    [transport, chat.sendMessage],
  );
  const { idleStatus, ...state } = useSyncExternalStore(
    store.subscribe,
    store.state,
    store.state,
  );
  const error = chat.error ?? state.error;
  const status = chat.status === "ready" ? idleStatus : chat.status;
  return { ...chat, ...state, error, status };
}

/** An external store that keeps a live query open while it has subscribers. */
class LiveStore<T> {
  readonly #open: () => LiveQuery<T>;
  #query: LiveQuery<T> | undefined;
  #state: LiveQueryState<T> = LOADING;
  #subscribers = 0;

  constructor(open: () => LiveQuery<T>) {
    this.#open = open;
  }

  readonly subscribe = (listener: () => void): (() => void) => {
    this.#subscribers += 1;
    this.#query ??= this.#open();
    const query = this.#query;
    const end = query.onRows((rows, status) => {
      // Keep the previous rows instead of showing a partial snapshot.
      if (status === "loading" && this.#state.status === "catching_up") return;
      this.#state = { rows, status, error: query.error };
      listener();
    });
    return () => {
      end();
      this.#subscribers -= 1;
      if (this.#subscribers > 0) return;
      query.close();
      this.#query = undefined;
      this.#markStale();
    };
  };

  /** Marks the rows as stale. React may subscribe again, for example when a hidden Activity is shown. */
  #markStale(): void {
    const { rows, status } = this.#state;
    const isComplete = status !== "loading" && status !== "failed";
    this.#state = isComplete
      ? { rows, status: "catching_up", error: undefined }
      : LOADING;
  }

  readonly state = (): LiveQueryState<T> => this.#state;

  /** The state for server rendering, where no live query runs. */
  readonly loading = (): LiveQueryState<T> => LOADING;
}

/**
 * The return value of {@link useQuery}.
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
  /** Runs the query again. */
  refetch: () => void;
}

/** The latest result together with its query, so that it is never shown for a different query. */
interface SettledQuery<T> extends Omit<QueryState<T>, "refetch"> {
  client: KalamClient;
  sql: string;
  params: readonly unknown[];
}

const PENDING = { rows: [], isLoading: true, error: undefined };

/**
 * Runs a query on mount and whenever `sql` or `params` changes. The rows are not live.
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
  const [state, setState] = useState<SettledQuery<T>>();
  // biome-ignore lint/correctness/useExhaustiveDependencies: `refetch` changes `run` to rerun the effect.
  useEffect(() => {
    const abort = new AbortController();
    const settle = (rows: readonly T[], error?: KalamError) => {
      if (abort.signal.aborted) return;
      setState({ client, sql, params: stable, rows, isLoading: false, error });
    };
    setState((before) => before && { ...before, isLoading: true });
    client.query(sql, stable, { signal: abort.signal }).then(
      (response) => settle(response.rows<T>()),
      // A query that was not aborted always fails with a KalamError.
      (error: unknown) => settle([], error as KalamError),
    );
    return () => abort.abort();
  }, [client, sql, stable, run]);
  const refetch = useCallback(() => setRun((before) => before + 1), []);
  const isCurrent =
    state?.client === client && state.sql === sql && state.params === stable;
  const { rows, isLoading, error } = isCurrent ? state : PENDING;
  return { rows, isLoading, error, refetch };
}

/** Returns the same array while its serialized values are unchanged. Callers pass a new array on every render. */
function useStable(params: readonly unknown[]): readonly unknown[] {
  const text = toParams(params);
  const kept = useRef({ text, params });
  if (kept.current.text !== text) kept.current = { text, params };
  return kept.current.params;
}
