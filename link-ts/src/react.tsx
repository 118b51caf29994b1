// The `kalam-link/react` entry point: a context provider and hooks.
import type {
  CheckedSql,
  KalamClient,
  KalamError,
  ParamsOf,
  RegisteredDatabase,
  Row,
  RowOf,
  SqlArguments,
  TableRow,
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
import type {
  ChatHelpers,
  ChatSource,
  StoredChat,
  UnsentMessage,
} from "./ai/store.js";
import {
  type LiveListOptions,
  type LiveListPages,
  type LiveListState,
  listKey,
  listStore,
} from "./store/live-list.js";
import {
  type LiveQueryOptions,
  type LiveQueryState,
  queryStore,
} from "./store/query-store.js";
import { userChangesOf } from "./user-changes.js";
import { toParams } from "./values.js";

export type {
  LiveListOptions,
  LiveListPages,
  LiveListState,
  LiveQueryOptions,
  LiveQueryState,
  StoredChat,
  UnsentMessage,
};

const Client = createContext<KalamClient | undefined>(undefined);
/** The number of times that the client's user has changed. Unlike a subscription, a context reaches a hidden Activity. */
const User = createContext(0);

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
  const { subscribe, count } = userChangesOf(props.client);
  const user = useSyncExternalStore(subscribe, count, count);
  // React 18 requires `.Provider`.
  return (
    <Client.Provider value={props.client}>
      <User.Provider value={user}>{props.children}</User.Provider>
    </Client.Provider>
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
export function useKalam(): KalamClient<RegisteredDatabase> {
  const client = useContext(Client);
  if (client) return client;
  throw new Error("this component is not inside a KalamProvider");
}

/**
 * Returns the rows of a live query and re-renders when they change. Components with equal SQL and parameters share one
 * subscription, which is closed when the last of them unmounts. `null` as `sql` skips the query.
 *
 * @example
 * ```tsx
 * const { rows, status } = useLiveQuery<Message>("SELECT * FROM chat.messages WHERE room = $1", [room]);
 * ```
 */
export function useLiveQuery<T = Row, S extends string = string>(
  sql: CheckedSql<S> | null,
  ...[params = [], options = {}]: SqlArguments<S, LiveQueryOptions<RowOf<S, T>>>
): LiveQueryState<RowOf<S, T>> {
  const { initialRows: given, keepPrevious = false, ...others } = options;
  const client = useKalam();
  const user = useContext(User);
  const stable = useStable(params);
  const key = JSON.stringify([sql, toParams(params)]);
  // biome-ignore lint/correctness/useExhaustiveDependencies: the rows belong to the first query that they were passed with.
  const givenKey = useMemo(() => key, [given, sql === null]);
  const initialRows = useIsFirstUser() && givenKey === key ? given : undefined;
  // biome-ignore lint/correctness/useExhaustiveDependencies: callers pass new options on every render.
  const store = useMemo(
    // React subscribes again when a hidden Activity is shown.
    () => queryStore<T>(client, sql, stable, { ...others, keepsRows: true }),
    [client, sql, stable],
  );
  const state = useSyncExternalStore(
    store.subscribe,
    store.get,
    store.getInitial,
  );
  const shown = useRef<{
    client: KalamClient;
    user: number;
    store: object;
    rows: readonly T[];
  }>(undefined);
  const isFirstLoad =
    state.status === "loading" &&
    !state.isSkipped &&
    shown.current?.store !== store;
  useEffect(() => {
    if (state.isSkipped) shown.current = undefined;
    else if (!isFirstLoad)
      shown.current = { client, user, store, rows: state.rows };
  });
  const previous =
    keepPrevious &&
    shown.current?.client === client &&
    shown.current.user === user
      ? shown.current.rows
      : undefined;
  const rows = isFirstLoad ? (previous ?? initialRows) : undefined;
  return useMemo(() => (rows ? { ...state, rows } : state), [state, rows]);
}

/**
 * Returns a paginated live list for infinite scroll. `loadMore` and `loadPrevious` add a page, and all loaded pages stay
 * live. `null` skips the list. It has the restrictions of `liveList`.
 *
 * @example
 * ```tsx
 * const { rows, hasMore, loadMore } = useLiveList<Message>({
 *   table: "chat.messages", where: "room = $1", params: [room], by: "id", descending: true,
 * });
 * ```
 */
export function useLiveList<T = Row, N extends string = string>(
  options: LiveListOptions<TableRow<N, T>, N> | null,
): LiveListPages<TableRow<N, T>> {
  const client = useKalam();
  const isFirstUser = useIsFirstUser();
  const key = listKey(options);
  // biome-ignore lint/correctness/useExhaustiveDependencies: `key` is the serialized options.
  const list = useMemo(
    () =>
      listStore(
        client,
        isFirstUser || !options ? options : { ...options, initialRows: [] },
      ),
    [client, key, isFirstUser],
  );
  return useSyncExternalStore(list.subscribe, list.get, list.getInitial);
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
  user: number;
  sql: string;
  params: readonly unknown[];
}

type ParamsArgument<S> =
  [] extends ParamsOf<S> ? [params?: ParamsOf<S>] : [params: ParamsOf<S>];

const PENDING = { rows: [], isLoading: true, error: undefined };

/**
 * Runs a query on mount and whenever `sql` or `params` changes. The rows are not live.
 *
 * @example
 * ```tsx
 * const { rows, isLoading, refetch } = useQuery<Room>("SELECT * FROM chat.rooms");
 * ```
 */
export function useQuery<T = Row, S extends string = string>(
  sql: CheckedSql<S>,
  ...[params = []]: ParamsArgument<S>
): QueryState<RowOf<S, T>> {
  const client = useKalam();
  const user = useContext(User);
  const stable = useStable(params);
  const [run, setRun] = useState(0);
  const [state, setState] = useState<SettledQuery<T>>();
  // biome-ignore lint/correctness/useExhaustiveDependencies: `refetch` changes `run` to rerun the effect.
  useEffect(() => {
    const abort = new AbortController();
    const settle = (rows: readonly T[], error?: KalamError) => {
      if (abort.signal.aborted) return;
      setState({
        client,
        user,
        sql,
        params: stable,
        rows,
        isLoading: false,
        error,
      });
    };
    setState((before) => before && { ...before, isLoading: true });
    client.query(sql, stable, { signal: abort.signal }).then(
      (response) => settle(response.rows<T>()),
      // A query that was not aborted always fails with a KalamError.
      (error: unknown) => settle([], error as KalamError),
    );
    return () => abort.abort();
  }, [client, user, sql, stable, run]);
  const refetch = useCallback(() => setRun((before) => before + 1), []);
  const isCurrent =
    state?.client === client &&
    state.user === user &&
    state.sql === sql &&
    state.params === stable;
  const { rows, isLoading, error } = isCurrent ? state : PENDING;
  return { rows, isLoading, error, refetch };
}

/** Returns false once the user of the component's first client has changed. `initialRows` belongs to the first user. */
function useIsFirstUser(): boolean {
  const now = { client: useKalam(), user: useContext(User) };
  const [first] = useState(now);
  return first.client !== now.client || first.user === now.user;
}

/** Returns the same array while its serialized values are unchanged. Callers pass a new array, or modify theirs. */
function useStable(params: readonly unknown[]): readonly unknown[] {
  const text = toParams(params);
  // biome-ignore lint/correctness/useExhaustiveDependencies: `text` is the serialized parameters.
  return useMemo(() => (text ? [...params] : []), [text]);
}
