// The public client, which combines HTTP queries with the features that use the WebSocket.
import { type AgentToken, requestAgentToken } from "./agent-token.js";
import type { AuthKind, AuthProvider } from "./auth.js";
import { checkTableName, qualified } from "./build-statements.js";
import type { Connection } from "./connection.js";
import { Consumer } from "./consumer.js";
import { ConsumerGroup } from "./consumer-group.js";
import { loadCore, statementBounds } from "./core.js";
import type { SocketConstructor } from "./core-host.js";
import type {
  IfRegistered,
  RegisteredFormats,
  TableName,
  TableType,
} from "./database-types.js";
import { type KalamError, uncaught, unlessAborted } from "./errors.js";
import { FileTransfers } from "./file-transfers.js";
import { FollowedChanges } from "./follow-changes.js";
import { type Envelope, Http, httpAddress } from "./http.js";
import type { LiveQuery } from "./live-query.js";
import { globalFetch, type Platform } from "./platform.js";
import { Presence } from "./presence.js";
import { Queries, type QueryContext } from "./query-methods.js";
import { allowForHiddenResend } from "./resend.js";
import { writeWithRetry } from "./retry.js";
import { requestBody, runQuery } from "./run-query.js";
import { createSocketParts, type SocketParts } from "./socket-parts.js";
import type {
  CheckedSql,
  RowOf,
  SqlArguments,
  SubscribeArguments,
} from "./statement-types.js";
import { StreamBatches } from "./stream-batches.js";
import type { Subscriptions } from "./subscriptions.js";
import { syncQueries } from "./sync.js";
import { TokenSource } from "./tokens.js";
import type { ConsumeOptions, TopicHandler } from "./topic.js";
import type {
  EndOptions,
  LiveOptions,
  QueryAnswer,
  ReconnectOptions,
  Row,
  RowChanges,
  SubscribeOptions,
  SubscriptionEvent,
  SubscriptionInfo,
} from "./types.js";
import { userChangesOf } from "./user-changes.js";
import type { ValueOptions } from "./values.js";
import { WriteQueues } from "./write-queues.js";

/**
 * Options for {@link createClient}.
 *
 * @example
 * ```ts
 * const options: ClientOptions = {
 *   url: ["https://one.example.com", "https://two.example.com"],
 *   auth: Auth.basic("alice", "Secret123!"),
 *   namespace: "chat",
 * };
 * createClient(options);
 * ```
 */
export interface ClientOptions extends RegisteredFormats {
  /**
   * The server's URL, such as `http://host:8080`. Pass the URLs of a cluster's nodes to fail over between them. The scheme
   * is `http`, `https`, `ws` or `wss`.
   */
  url: string | string[];
  /** The credentials, or a function that returns them. Defaults to `Auth.none()`. */
  auth?: AuthKind | AuthProvider;
  /** The namespace for unqualified table names, in queries and live queries. Defaults to `default`. */
  namespace?: string;
  /**
   * Whether writes run in the order of their calls, unless a call says otherwise. Defaults to true. In Cloudflare Workers,
   * which end a request's I/O with its response, it defaults to false.
   */
  ordered?: boolean;
  /** The backoff and the attempt limit for reconnection. */
  reconnect?: ReconnectOptions;
  /** A replacement for the global `fetch`. */
  fetch?: typeof fetch;
  /** A replacement for the global `WebSocket`. */
  WebSocket?: SocketConstructor;
}

/** @internal The parts of a client. */
export interface ClientParts {
  http: Http;
  tokens: TokenSource;
  values: ValueOptions;
  connection: Connection;
  subscriptions: Subscriptions;
}

/**
 * A KalamDB client, created by {@link createClient}. Queries use HTTP. Live queries, subscriptions, presence, topic
 * consumers and interactive transactions share one WebSocket.
 *
 * @example
 * ```ts
 * async function latest(client: KalamClient): Promise<Message | undefined> {
 *   return client.queryOne<Message>("SELECT * FROM chat.messages ORDER BY id DESC LIMIT 1");
 * }
 * ```
 */
// biome-ignore lint/suspicious/noExplicitAny: a client with any schema must be assignable to the type without one.
export class KalamClient<D = any> extends Queries<D> {
  /** The `namespace` option that the client was created with. */
  readonly namespace: string | undefined;
  /** @hidden Requests an agent token for `kalam-link/agent`. `request` is the body of `/v1/api/agent/token`. */
  readonly requestAgentToken: (
    request: object,
    signal: AbortSignal | undefined,
  ) => Promise<AgentToken>;
  readonly #context: QueryContext;
  readonly #socketParts: () => SocketParts;
  readonly #queues: WriteQueues;
  readonly #connectAs: (user: string) => KalamClient<D>;

  /** @internal `extend` receives the parts on which offline mode builds. */
  constructor(
    options: ClientOptions,
    platform: Platform,
    extend?: (parts: ClientParts) => void,
  ) {
    const { namespace } = options;
    const urls = [options.url].flat().map(httpAddress);
    const values = {
      timestamps: options.timestamps ?? "date",
      bigint: options.bigint,
      values: options.values,
    };
    const load = () => loadCore(platform.loadModule);
    const http = new Http(urls, options.fetch ?? globalFetch, {
      loadCore: load,
    });
    const tokens = new TokenSource(
      http,
      options.auth ?? { kind: "none" },
      platform.cancelsIo,
    );
    const queues = new WriteQueues(http, tokens);
    // A successful request proves that the credentials are valid.
    const recover = (envelope: Envelope) => {
      this.#connection.recover();
      return envelope;
    };
    const fail = (error: unknown) => {
      throw allowForHiddenResend(platform, error);
    };
    const context: QueryContext = {
      platform,
      values,
      namespace,
      files: new FileTransfers(http, tokens, platform, options.fetch),
      send: (...request) =>
        runQuery(http, tokens, ...request).then(recover, fail),
      queues: {
        isDefault: options.ordered ?? !platform.cancelsIo,
        sendAs: (user) => (sql, params, call) => {
          const isResent =
            user === undefined || http.hasFailover || !!platform.resendsPosts;
          return queues
            .send(user, requestBody(sql, params, call), isResent, call.signal)
            .then(recover, fail);
        },
        sync: ({ signal }) => this.#syncQueries(signal),
        settled: ({ signal }) => unlessAborted(queues.settled(), signal),
      },
      wasReached: http.wasReached,
      batches: platform.cancelsIo
        ? undefined
        : new StreamBatches((body, checkUser) =>
            tokens.send((token) => {
              checkUser();
              return http.post({ path: "/v1/api/sql/batch", body, token });
            }),
          ),
      newUserCheck: () => tokens.newUserCheck(),
      transact: (body, options) => {
        const checkUser = tokens.newUserCheck();
        return this.#socketParts().transactions.run((send) => {
          checkUser();
          return body(send);
        }, options);
      },
    };
    super(context);
    this.#context = context;
    this.#queues = queues;
    this.#connectAs = (user) =>
      new KalamClient(
        { ...options, auth: tokens.ofUser(user, load) },
        platform,
      );
    this.namespace = namespace;
    this.requestAgentToken = async (request, signal) => {
      await load();
      return requestAgentToken(http, tokens, request, signal);
    };
    const createParts = () =>
      createSocketParts(
        {
          urls,
          reconnect: options.reconnect ?? {},
          platform,
          tokens,
          socket: options.WebSocket,
          onUserChange: () => userChangesOf(this).notify(),
        },
        { values, namespace },
      );
    const first = createParts();
    this.#socketParts =
      platform.perRequest?.(first, createParts) ?? (() => first);
    const { connection, subscriptions } = first;
    connection.onDisconnect.add(() => http.resender.disconnected());
    connection.onConnect.add(() => http.resender.connected());
    extend?.({ http, tokens, values, connection, subscriptions });
  }

  get #connection(): Connection {
    return this.#socketParts().connection;
  }

  get #subscriptions(): Subscriptions {
    return this.#socketParts().subscriptions;
  }

  /** @internal Keeps Vue from wrapping the object in a proxy. */
  override get [Symbol.toStringTag](): string {
    return "KalamClient";
  }

  /**
   * Opens the WebSocket. This is optional, because live queries and subscriptions open it on demand. An open WebSocket
   * keeps a Node process running. In Node, the client therefore closes it with the last subscription, unless this method
   * has opened it.
   *
   * The promise rejects once every URL has failed, but the client keeps reconnecting. Aborting `signal` only stops the
   * wait.
   */
  async connect(options: { signal?: AbortSignal } = {}): Promise<void> {
    return this.#connection.connect(options.signal);
  }

  /**
   * Closes the WebSocket until the next `connect()`. Meanwhile, existing and new subscriptions and consumers wait, and
   * interactive transactions reject with `DISCONNECTED`. A Node process can exit even if subscriptions remain.
   */
  async disconnect(): Promise<void> {
    this.#connection.disconnect();
  }

  /** Returns whether the WebSocket is open and authenticated. */
  isConnected(): boolean {
    return this.#connection.isConnected;
  }

  /**
   * Resolves when every open live query reflects the client's earlier ordered writes. While the client is offline, it waits.
   *
   * @example
   * ```ts
   * const messages = client.live<Message>("SELECT * FROM chat.messages");
   * void client.insert("chat.messages", { body: "Hello" });
   * await client.sync();
   * console.log(messages.rows);
   * ```
   */
  async sync({ signal }: { signal?: AbortSignal } = {}): Promise<void> {
    await loadCore(this.#context.platform.loadModule);
    await unlessAborted(this.#queues.settled(), signal);
    await this.#syncQueries(signal);
  }

  async #syncQueries(signal: AbortSignal | undefined): Promise<void> {
    if (this.#subscriptions.size > 0)
      await syncQueries(this.#connection, signal);
  }

  /** @hidden Repeats a write while its error is retryable. The other entry points of the package use it. */
  writeWithRetry(
    sql: string,
    params: readonly unknown[],
    checkUser: () => void,
  ): Promise<QueryAnswer> {
    return writeWithRetry(this, sql, params, checkUser);
  }

  /** @hidden Returns a function that throws if the user has changed since its first call. */
  newUserCheck(): () => void {
    return this.#context.newUserCheck();
  }

  /** Returns the start and end offset of each statement in `sql`, as the server would split it. Sends no request. */
  async splitStatements(sql: string): Promise<{ from: number; to: number }[]> {
    await loadCore(this.#context.platform.loadModule);
    const bounds = [...statementBounds(sql)];
    return bounds.flatMap((from, at) =>
      at % 2 ? [] : { from, to: bounds[at + 1] as number },
    );
  }

  /**
   * Returns query methods that impersonate `user`: statements work on that user's rows, and row-level security applies as for
   * that user. Unlike the user, they can also write the per-user tables and columns that only services may write, so do not pass
   * them SQL, tables or columns that the user chooses. For exactly the user's permissions, use `connectAs`.
   * Requires the role `service` or higher. This call itself sends no request.
   *
   * Outside browsers, these methods are idempotent only with a `requestId` or several URLs, because idempotency makes the
   * server store each response.
   *
   * @example
   * ```ts
   * await client.as("ada").insert("chat.messages", { body: "Your order has left." });
   * ```
   */
  as(user: string): Queries<D> {
    const name = user.replaceAll("'", "''");
    return new Queries<D>(this.#context, {
      user,
      prefix: `EXECUTE AS USER '${name}'`,
    });
  }

  /**
   * Returns a client that is signed in as `user`, so that a service can subscribe to that user's rows. The account must have
   * the role `user`. The new client requests user tokens with this client's credentials, and has its own WebSocket.
   *
   * @example
   * ```ts
   * await using messages = client.connectAs("ada").live<Message>("SELECT * FROM chat.messages");
   * ```
   */
  connectAs(user: string): KalamClient<D> {
    return this.#connectAs(user);
  }

  /**
   * Consumes a topic and calls `handler` for each message. Delivery is at least once and in order per user and ordering key. Other
   * messages are handled concurrently, and the consumer resumes after a lost connection. Requires the role
   * `service` or higher.
   *
   * The promise resolves after `options.signal` is aborted. It rejects on errors that cannot be retried, such as
   * `NOT_FOUND` or `PERMISSION_DENIED`. In both cases, all handlers have finished by then. Rejected credentials and
   * reaching `attemptsMax` also reject it. An invalid topic name, `from` or `concurrency` fails with `INVALID_INPUT`.
   *
   * @example
   * ```ts
   * await client.consume<Message>("ai.questions", { group: "assistant" }, async ({ user, row, signal }) => {
   *   await client.as(user).update("chat.messages", { id: row.id }, { seen: true }, { signal });
   * });
   * ```
   */
  async consume<T = Row>(
    topic: string,
    options: ConsumeOptions<T>,
    handler: TopicHandler<T>,
  ): Promise<void> {
    const connection = this.#connection;
    const name = qualified(checkTableName(topic), this.namespace);
    const group = new ConsumerGroup(
      connection,
      this.#context.values,
      name,
      options.group,
    );
    return new Consumer(
      connection,
      group,
      options,
      handler,
      (user, sql, params) => this.#connectAs(user).live(sql, params),
    ).run();
  }

  /**
   * Reports the rows that enter, change in or leave a query's result, without keeping them in memory. Resolves to a
   * function that unsubscribes. After a resync, the listener receives `reset: true`, even if the new snapshot is empty.
   *
   * In a join, an aggregate or a view, a changed row can arrive as a removal and a new row. An aggregate without
   * `GROUP BY` has no key, so use `live` for it.
   */
  async follow<T = Row, S extends string = string>(
    sql: CheckedSql<S>,
    listener: (changes: RowChanges<RowOf<S, T>>) => void,
    ...[options = {}]: SubscribeArguments<S, SubscribeOptions & EndOptions>
  ): Promise<() => void> {
    const changes = new FollowedChanges(listener, options.onError ?? uncaught);
    const subscriptions = this.#subscriptions;
    const id = await subscriptions.events(
      sql,
      changes.handleEvent,
      options,
      changes.close,
    );
    return () => subscriptions.end(id);
  }

  /**
   * Keeps a row in a table for as long as the client is connected. The table must be a STREAM table with
   * `ON_DISCONNECT='DELETE'`. For another table type, `onError` receives `INVALID_INPUT`.
   *
   * The row is written again after every reconnect, whenever half of `TTL_SECONDS` has passed, and when the user's
   * permissions change. If no policy allows that, `onError` receives `PERMISSION_DENIED`. The client then deletes the old
   * row, if policies let the user read and delete it. A table with policies needs one `FOR DELETE`. Otherwise the old
   * row remains, and `onError` receives `PERMISSION_DENIED`.
   *
   * Use a TTL of several minutes, because a hidden browser tab may run its timers only once per minute.
   */
  presence<N extends TableName<IfRegistered<D>>>(
    table: N,
    row: TableType<IfRegistered<D>, N, "Insert">,
    options: EndOptions = {},
  ): Presence {
    return new Presence(
      qualified(checkTableName(table), this.namespace),
      row,
      { connection: this.#connection, subscriptions: this.#subscriptions },
      options.onError ?? uncaught,
    );
  }

  /**
   * Subscribes to the protocol events of a whole table. Resolves to a function that unsubscribes. The events are those
   * of {@link subscribeWithSql}. To keep the current rows instead, use {@link live}.
   */
  async subscribe<T = Row>(
    table: string,
    callback: (event: SubscriptionEvent<T>) => void,
    options: SubscribeOptions = {},
  ): Promise<() => void> {
    const name = qualified(table, this.namespace);
    return this.subscribeWithSql(`SELECT * FROM ${name}`, callback, options);
  }

  /**
   * Subscribes to the protocol events of a query. Resolves to a function that unsubscribes. Rows that were written
   * during a disconnect arrive as `initial_data_batch`, so code that handles only `change` misses them. Prefer `follow`,
   * which reports all rows in one format.
   *
   * A `subscription_ack` arrives at the start, and after each reconnect or resync. If its `resumed` is true, keep your
   * rows, including those of a subscription that you continue with `from`. Otherwise, replace them once the `live` event
   * completes the snapshot. Apply inserts and updates as upserts by primary key.
   */
  async subscribeWithSql<T = Row, S extends string = string>(
    sql: CheckedSql<S>,
    callback: (event: SubscriptionEvent<RowOf<S, T>>) => void,
    ...[options = {}]: SubscribeArguments<S, SubscribeOptions>
  ): Promise<() => void> {
    const subscriptions = this.#subscriptions;
    const id = await subscriptions.events<T>(
      sql,
      (event) => callback(event),
      options,
    );
    return () => subscriptions.end(id);
  }

  /**
   * Starts a live query, which keeps the result of `sql` up to date until it is closed.
   *
   * @example
   * ```ts
   * const messages = client.live<Message>("SELECT * FROM chat.messages WHERE room = $1 ORDER BY id", ["lobby"]);
   * messages.onRows((rows) => render(rows));
   * ```
   */
  live<T = Row, S extends string = string>(
    sql: CheckedSql<S>,
    ...[params, options = {}]: SqlArguments<S, LiveOptions<RowOf<S, T>>>
  ): LiveQuery<RowOf<S, T>> {
    return this.#subscriptions.live<T>(sql, params, options);
  }

  /** Returns the number of active subscriptions and live queries. */
  getSubscriptionCount(): number {
    return this.#subscriptions.size;
  }

  /** Returns the active subscriptions and live queries, oldest first. */
  getSubscriptions(): SubscriptionInfo[] {
    return this.#subscriptions.list();
  }

  /** Returns whether any active subscription or live query selects from `table`. A joined table counts too. */
  isSubscribedTo(table: string): boolean {
    return this.#subscriptions.selectsFrom(qualified(table, this.namespace));
  }

  /**
   * Returns the sequence number up to which a subscription has received all changes. Pass it as `from` to resume the
   * same query in another subscription.
   */
  getLastSeqId(id: string): number | undefined {
    return this.#subscriptions.list().find((one) => one.id === id)?.lastSeqId;
  }

  /** Closes a subscription or live query. `id` comes from {@link getSubscriptions}. */
  unsubscribe(id: string): void {
    this.#subscriptions.end(id);
  }

  /** Closes all subscriptions and live queries. */
  unsubscribeAll(): void {
    for (const { id } of this.#subscriptions.list())
      this.#subscriptions.end(id);
  }

  /**
   * Turns automatic reconnection on (the default) or off.
   *
   * While it is off, live queries fail when the connection is lost or no server responds. Live queries and
   * subscriptions resume after the next `connect()`.
   */
  setAutoReconnect(on: boolean): void {
    this.#connection.isAutoReconnect = on;
  }

  /** Sets the upper bounds of the first and of all reconnect delays, in milliseconds. Applies from the next failure. */
  setReconnectDelay(firstMs: number, maxMs?: number): void {
    this.#connection.setDelay(firstMs, maxMs);
  }

  /**
   * Sets the number of consecutive failed attempts after which the client gives up, both for the first connection and
   * when reconnecting. 0 means unlimited.
   */
  setMaxReconnectAttempts(attempts: number): void {
    this.#connection.setAttemptsMax(attempts);
  }

  /** Returns the number of connection attempts since the WebSocket was last open. */
  getReconnectAttempts(): number {
    return this.#connection.attempts;
  }

  /** Returns whether the client is trying to reconnect. */
  isReconnecting(): boolean {
    return this.#connection.attempts > 0 && !this.#connection.isConnected;
  }

  /** Calls `listener` each time the WebSocket is open and authenticated. Returns a function that removes it. */
  onConnect(listener: () => void): () => void {
    return listen(this.#connection.onConnect, listener);
  }

  /** Calls `listener` with the reason each time the connection is lost. Returns a function that removes it. */
  onDisconnect(listener: (message: string) => void): () => void {
    return listen(this.#connection.onDisconnect, listener);
  }

  /**
   * Calls `listener` with errors that do not belong to a specific call. Examples are rejected credentials and reaching
   * `attemptsMax`. Returns a function that removes it.
   */
  onError(listener: (error: KalamError) => void): () => void {
    return listen(this.#connection.onError, listener);
  }
}

function listen<F>(listeners: Set<F>, listener: F): () => void {
  listeners.add(listener);
  return () => {
    listeners.delete(listener);
  };
}
