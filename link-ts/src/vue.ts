// The `kalam-link/vue` entry point: a plugin and composables.
import type {
  BrowserSession,
  CheckedSql,
  KalamClient,
  KalamError,
  LiveQuery,
  LiveStatus,
  ParamsOf,
  Presence,
  Queries,
  RegisteredDatabase,
  Row,
  RowOf,
  SqlArguments,
  TableRow,
} from "kalam-link";
import {
  type App,
  type ComputedRef,
  computed,
  type InjectionKey,
  inject,
  type MaybeRefOrGetter,
  shallowRef,
  toValue,
  unref,
  watchPostEffect,
} from "vue";
import type { HydratedStore } from "./store/lazy-store.js";
import {
  type LiveListOptions,
  type LiveListPages,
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

export type { LiveListOptions, LiveQueryOptions };

// Vue leaves these objects unwrapped, so a ref must also keep their types.
declare module "@vue/reactivity" {
  interface RefUnwrapBailTypes {
    kalamLink: Queries | LiveQuery<unknown> | Presence | BrowserSession;
  }
}

const CLIENT: InjectionKey<MaybeRefOrGetter<KalamClient>> =
  Symbol("kalam-link");

/**
 * Provides a client to the composables of an app. They throw without it. Pass a ref or a getter to replace the client
 * later.
 *
 * @example
 * ```ts
 * createApp({}).use(kalamPlugin, client).mount("#app");
 * ```
 */
export function kalamPlugin(
  app: App,
  client: MaybeRefOrGetter<KalamClient>,
): void {
  app.provide(CLIENT, client);
}

/**
 * Returns the current client of {@link kalamPlugin}. Call it in `setup`.
 *
 * @example
 * ```ts
 * const client = useKalam();
 * const send = (body: string) => client.insert("chat.messages", { body });
 * ```
 */
export function useKalam(): KalamClient<RegisteredDatabase> {
  return toValue(injectClient());
}

/**
 * The return value of {@link useLiveQuery}: the fields of `LiveQueryState` as read-only refs.
 *
 * @example
 * ```ts
 * const count = ({ rows }: LiveQueryRefs<Message>) => rows.value.length;
 * ```
 */
export interface LiveQueryRefs<T> {
  rows: ComputedRef<readonly T[]>;
  status: ComputedRef<LiveStatus>;
  error: ComputedRef<KalamError | undefined>;
  isSkipped: ComputedRef<boolean>;
}

/**
 * Returns the rows of a live query as refs. `sql` and `params` can be refs or getters, and `null` as `sql` skips the
 * query. Components with equal SQL and parameters share one subscription, which is closed when the last of them unmounts.
 * `initialRows` applies only to the first SQL and parameters.
 *
 * @example
 * ```ts
 * const { rows, status } = useLiveQuery<Message>("SELECT * FROM chat.messages WHERE room = $1", () => [room]);
 * ```
 */
export function useLiveQuery<T = Row, S extends string = string>(
  sql: CheckedSql<S, MaybeRefOrGetter<S | null>>,
  ...[params = [], given = {}]: SqlArguments<
    S,
    LiveQueryOptions<RowOf<S, T>>,
    MaybeRefOrGetter<ParamsOf<S>>
  >
): LiveQueryRefs<RowOf<S, T>> {
  const { initialRows, keepPrevious = false, ...options } = given;
  // The parameters of a skipped query may be impossible to compute.
  const values = () =>
    toValue(sql) === null ? [] : toValue<readonly unknown[]>(params).map(unref);
  const state = useStore<LiveQueryState<T>>(
    () => JSON.stringify([toValue(sql), toParams(values())]),
    (client, previous) => {
      const isKept = keepPrevious && previous?.client === client;
      const kept = isKept ? previous.store.get().rows : undefined;
      const rows = previous ? kept : initialRows;
      return queryStore(client, toValue(sql), values(), {
        ...options,
        ...(rows && { initialRows: rows }),
      });
    },
  );
  return queryRefs(state);
}

/**
 * The return value of {@link useLiveList}: the fields of `LiveListPages` as read-only refs, and its functions.
 *
 * @example
 * ```ts
 * const atEnd = ({ hasMore, loadMore }: LiveListRefs<Message>) => hasMore.value && loadMore();
 * ```
 */
export interface LiveListRefs<T> extends LiveQueryRefs<T> {
  hasMore: ComputedRef<boolean>;
  hasPrevious: ComputedRef<boolean>;
  isLoadingMore: ComputedRef<boolean>;
  isLoadingPrevious: ComputedRef<boolean>;
  loadMore: () => void;
  loadPrevious: () => void;
}

/**
 * Returns a paginated live list as refs. `options` can be a ref or a getter, and `null` skips the list. It has the
 * restrictions of `liveList`.
 *
 * @example
 * ```ts
 * const { rows, hasMore, loadMore } = useLiveList<Message>(() => ({
 *   table: "chat.messages", where: "room = $1", params: [room], by: "id", descending: true,
 * }));
 * ```
 */
export function useLiveList<T = Row, N extends string = string>(
  options: MaybeRefOrGetter<LiveListOptions<TableRow<N, T>, N> | null>,
): LiveListRefs<TableRow<N, T>> {
  const read = () => {
    const given = toValue(options);
    return given && { ...given, params: given.params?.map(unref) ?? [] };
  };
  const firstClient = useKalam();
  const { count } = userChangesOf(firstClient);
  const firstUser = count();
  const state = useStore<LiveListPages<T>>(
    () => listKey(read()),
    (client) => {
      const given = read();
      // `initialRows` belongs to the first user.
      const isStale = given && client === firstClient && count() !== firstUser;
      return listStore(client, isStale ? { ...given, initialRows: [] } : given);
    },
  );
  return {
    ...queryRefs(state),
    hasMore: computed(() => state.value.hasMore),
    hasPrevious: computed(() => state.value.hasPrevious),
    isLoadingMore: computed(() => state.value.isLoadingMore),
    isLoadingPrevious: computed(() => state.value.isLoadingPrevious),
    loadMore: () => state.value.loadMore(),
    loadPrevious: () => state.value.loadPrevious(),
  };
}

/** A store together with the arguments that it was created for. */
interface KeyedStore<S> {
  client: KalamClient;
  key: string;
  store: HydratedStore<S>;
}

/** Returns the state of a store, which is replaced when the client or the key changes. */
function useStore<S>(
  getKey: () => string,
  create: (client: KalamClient, previous?: KeyedStore<S>) => HydratedStore<S>,
): ComputedRef<S> {
  const provided = injectClient();
  const current = computed<KeyedStore<S>>((previous) => {
    const [client, key] = [toValue(provided), getKey()];
    return previous?.client === client && previous.key === key
      ? previous
      : { client, key, store: create(client, previous) };
  });
  const received = shallowRef<{ store: HydratedStore<S>; state: S }>();
  // This effect does not run during server rendering, and runs only after hydration.
  watchPostEffect((onCleanup) => {
    const { store } = current.value;
    onCleanup(
      store.subscribe((state) => {
        received.value = { store, state };
      }),
    );
  });
  return computed(() => {
    const { store } = current.value;
    const last = received.value;
    return last?.store === store ? last.state : store.getInitial();
  });
}

function queryRefs<T>(state: ComputedRef<LiveQueryState<T>>): LiveQueryRefs<T> {
  return {
    rows: computed(() => state.value.rows),
    status: computed(() => state.value.status),
    error: computed(() => state.value.error),
    isSkipped: computed(() => !!state.value.isSkipped),
  };
}

function injectClient(): MaybeRefOrGetter<KalamClient> {
  const client = inject(CLIENT, undefined);
  if (client) return client;
  throw new Error(
    "this app has no client: call `app.use(kalamPlugin, client)`",
  );
}
