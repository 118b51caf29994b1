// The query methods that the client and `client.as(user)` share.
import {
  callRoutine,
  checkSql,
  deleteFrom,
  insertInto,
  invalid,
  updateSet,
} from "./build-statements.js";
import { enclosable, isOrdered, loadCore, renumbered } from "./core.js";
import type {
  CallParameters,
  ColumnName,
  IfRegistered,
  RoutineName,
  RoutineType,
  TableName,
  TableType,
} from "./database-types.js";
import type { FileScope, FileTransfers } from "./file-transfers.js";
import type {
  FileInfo,
  FileLink,
  FileLinkOptions,
  FileOptions,
  UploadOptions,
} from "./file-types.js";
import type { Envelope } from "./http.js";
import type { Platform } from "./platform.js";
import { answerOf, insideTransaction } from "./query-answer.js";
import { newRequestId } from "./request-id.js";
import type {
  CheckedSql,
  CheckedStatements,
  RowOf,
  SqlArguments,
} from "./statement-types.js";
import { StreamBatches } from "./stream-batches.js";
import {
  columnWriter,
  type PiecesOptions,
  writePieces,
} from "./stream-into.js";
import { inTransaction, paramsOf, withoutBegin } from "./transaction.js";
import type {
  QueryAnswer,
  QueryOptions,
  Row,
  TransactionOptions,
  TransactionStatement,
} from "./types.js";
import { toCheckedParams, type ValueOptions, withJsonCasts } from "./values.js";

/** The number of parameters from which one more might exceed the server's limit. */
const USER_PARAMETER_MAX = 1_000;

/** @internal Sends statements to the server, and throws if one fails. `params` is JSON text. */
export type Send = (
  sql: string,
  params: string | undefined,
  options: QueryOptions,
) => Promise<Envelope>;

/** @internal The transport and value settings that queries use. */
export interface QueryContext {
  platform: Platform;
  values: ValueOptions;
  namespace: string | undefined;
  send: Send;
  /** The client's ordered writes. It is absent inside a transaction. */
  queues?: {
    /** Whether writes are ordered unless a call says otherwise. */
    isDefault: boolean;
    sendAs(user: string | undefined): Send;
    sync(options: QueryOptions): Promise<void>;
    /** Waits until the queued writes have their outcomes. */
    settled(options: QueryOptions): Promise<unknown>;
  };
  /** Returns whether any HTTP request has had a response. */
  wasReached: () => boolean;
  /** Absent if streams cannot share requests. */
  batches?: StreamBatches | undefined;
  files: FileTransfers;
  /** Returns a function that throws if the user has changed since its first call. */
  newUserCheck: () => () => void;
  /** Runs `body` in a new interactive transaction. It is absent inside a transaction. */
  transact?: <T>(
    body: (send: Send) => Promise<T>,
    options: TransactionOptions,
  ) => Promise<T>;
}

/** @internal The user on whose behalf requests run. */
export interface Impersonation {
  user: string;
  /** The `EXECUTE AS USER 'name'` prefix, for a statement that cannot take the user as a parameter. */
  prefix: string;
}

/**
 * The methods that run SQL and transfer files. The client has them, and `client.as(user)` returns a set that
 * impersonates another user. The function of an interactive transaction receives a set that runs in the transaction. In
 * `where`, `null` matches NULL. An empty `where`, an empty `set` and an invalid table name fail with `INVALID_INPUT`.
 * `rows` and `set` ignore `_seq`, so you can write back a live query's row.
 *
 * @example
 * ```ts
 * const greet = (whose: Queries) => whose.insert("chat.messages", { body: "Hello" });
 * await greet(client);
 * await greet(client.as("ada"));
 * ```
 */
// biome-ignore lint/suspicious/noExplicitAny: a client with any schema must be assignable to the type without one.
export class Queries<D = any> {
  readonly #context: QueryContext;
  readonly #impersonation: Impersonation | undefined;
  #isInSavepoint = false;

  /** @internal */
  constructor(context: QueryContext, impersonation?: Impersonation) {
    this.#context = context;
    this.#impersonation = impersonation;
  }

  /** @internal Without a tag, Vue wraps the object in a proxy, which cannot read private fields. */
  get [Symbol.toStringTag](): string {
    return "Queries";
  }

  /**
   * Runs one or more SQL statements, with `params` as the values of `$1`, `$2`, … When impersonating a user, it accepts
   * only one statement, and rejects anything else with `INVALID_INPUT`. Use `transaction` to run several.
   *
   * A `Set` is sent as an array, a `Map` as an object, and a value with `toJSON`, such as a `URL`, as that method's
   * result. A value that JSON cannot represent, such as a promise or a `Blob`, fails with `INVALID_PARAMETER` before it
   * is sent. So does a string with an unpaired surrogate.
   *
   * Binary parameters are sent as base64 if they total more than 64 KB, so 7 MB fit in a request by default. JSON and
   * EMBEDDING columns reject base64, so pass `Array.from(bytes)` for those columns.
   *
   * @example
   * ```ts
   * const { rows } = await client.query("SELECT * FROM chat.messages WHERE id = $1", [7n]);
   * ```
   */
  async query<S extends string = string>(
    sql: CheckedSql<S>,
    ...[params, options]: SqlArguments<S, QueryOptions>
  ): Promise<QueryAnswer<RowOf<S>>> {
    checkSql(sql);
    const encoded = toCheckedParams(params, sql);
    const text = withJsonCasts(sql, params);
    const total = params?.length ?? 0;
    // All calls wait for the same promise, so they reach the queue in their order.
    await loadCore(this.#context.platform.loadModule);
    // An undo cannot be queued, and would destroy the edits that it overtakes.
    if (/^\s*undo\b/i.test(sql))
      await this.#context.queues?.settled(options ?? {});
    return this.#call(
      ...this.#forUser(text, encoded, total),
      isOrdered(sql),
      options,
    );
  }

  /**
   * Runs statements atomically, in one request. The response has one result per statement. Error messages number the
   * statements from 1.
   *
   * @example
   * ```ts
   * await client.transaction([
   *   ["INSERT INTO chat.messages (room, body) VALUES ($1, $2)", ["lobby", "Hello"]],
   *   ["UPDATE chat.rooms SET unread = unread + 1 WHERE name = $1", ["lobby"]],
   * ]);
   * ```
   */
  transaction<const L extends readonly TransactionStatement[]>(
    statements: CheckedStatements<L>,
    options?: QueryOptions,
  ): Promise<QueryAnswer>;
  /**
   * Runs `body` in an interactive transaction over the WebSocket, and returns its result. The transaction commits when
   * `body` resolves, and rolls back when it throws. Inside a transaction, this creates a savepoint and takes no options.
   *
   * `body` runs again after a conflict, and after a lost connection before the commit. It should therefore have no
   * effects outside the transaction. If the outcome of the commit is unknown, the call rejects with `COMMIT_UNKNOWN`.
   *
   * A failed statement aborts the transaction even if you catch the error, unless it runs in a savepoint. Run nothing
   * else on `tx` until that savepoint has finished. The options `requestId` and `maxStalenessMs` do not apply to a
   * statement on `tx`. Aborting a statement only stops the wait, so pass the signal to `transaction` to roll back.
   * File methods run outside the transaction, even on `tx`. Upload first, because `body` may run again.
   *
   * @example
   * ```ts
   * await client.transaction(async (tx) => {
   *   const latest = await tx.queryOne<Message>("SELECT * FROM chat.messages ORDER BY id DESC LIMIT 1");
   *   if (latest?.body !== "Hello") await tx.insert("chat.messages", { room: "lobby", body: "Hello" });
   * });
   * ```
   */
  transaction<T>(
    body: (tx: Queries<D>) => T | Promise<T>,
    options?: TransactionOptions,
  ): Promise<T>;
  async transaction(
    work: ((tx: Queries<D>) => unknown) | readonly TransactionStatement[],
    options?: QueryOptions & TransactionOptions,
  ): Promise<unknown> {
    if (typeof work !== "function")
      return this.#inOneRequest([...work], options);
    await loadCore(this.#context.platform.loadModule);
    const { transact, queues: _, batches: __, ...context } = this.#context;
    if (!transact) return this.#inSavepoint(work, options);
    const namespace = options?.namespace ?? context.namespace;
    const body = async (send: Send) =>
      work(
        new Queries<D>({ ...context, namespace, send }, this.#impersonation),
      );
    return transact(body, options ?? {});
  }

  async #inSavepoint(
    body: (tx: Queries<D>) => unknown,
    options: TransactionOptions | undefined,
  ): Promise<unknown> {
    if (options || this.#isInSavepoint)
      throw invalid("nested transactions take no options, and cannot overlap");
    this.#isInSavepoint = true;
    // A name refers to its innermost savepoint, so one name serves all levels.
    const run = (command: string) =>
      this.#context.send(`${command} kalam_nested`, undefined, {});
    try {
      await run("SAVEPOINT");
      try {
        const tx = new Queries<D>(this.#context, this.#impersonation);
        const result = await body(tx);
        await run("RELEASE");
        return result;
      } catch (error) {
        // If this fails, the transaction cannot commit, and the first error is the more useful one.
        await run("ROLLBACK TO kalam_nested; RELEASE").catch(() => {});
        throw error;
      }
    } finally {
      this.#isInSavepoint = false;
    }
  }

  async #inOneRequest(
    statements: readonly TransactionStatement[],
    options: QueryOptions | undefined,
  ): Promise<QueryAnswer> {
    const values = paramsOf(statements);
    const encoded = toCheckedParams(
      values,
      statements.map((own) => (typeof own === "string" ? own : own[0])).join(),
    );
    let params = encoded;
    await loadCore(this.#context.platform.loadModule);
    const { sql, hasExecute } = inTransaction(
      statements,
      (one) => {
        const [sql, own] = this.#forUser(one, encoded, values.length, true);
        if (own !== encoded) params = own;
        return sql;
      },
      this.#context.transact
        ? undefined
        : ["SAVEPOINT kalam_batch", "RELEASE kalam_batch"],
    );
    const answer = await this.#call(sql, params, !hasExecute, options).catch(
      (error) => {
        throw withoutBegin(error, statements.length);
      },
    );
    return insideTransaction(answer);
  }

  /**
   * Runs a query and returns its first row, or `undefined` if there are no rows. Of several statements, the last one
   * counts.
   */
  async queryOne<T = Row, S extends string = string>(
    sql: CheckedSql<S>,
    ...[params, options]: SqlArguments<S, QueryOptions>
  ): Promise<RowOf<S, T> | undefined> {
    return (await this.query(sql, params, options)).rows<T>()[0];
  }

  /**
   * Inserts one or more rows and returns them as stored. A missing or `undefined` column gets its default. An empty array
   * inserts nothing.
   */
  async insert<T = Row, N extends TableName<D> = TableName<D>>(
    table: N,
    rows: TableType<D, N, "Insert"> | readonly TableType<D, N, "Insert">[],
    options?: QueryOptions,
  ): Promise<TableType<D, N, "Row", T>[]> {
    const all = [rows].flat() as Row[];
    if (all.length === 0) return [];
    const { sql, params } = insertInto(table, all);
    return (await this.query(sql, params, options)).rows();
  }

  /**
   * Inserts the rows of an Arrow IPC stream atomically, and returns their number. This is the fastest way to write many
   * rows. The stream's fields name the columns. `tableToIPC` in `apache-arrow` creates such a stream. It cannot be part of
   * a transaction.
   */
  async insertArrow(
    table: string,
    stream: Uint8Array,
    options: Omit<QueryOptions, "maxStalenessMs" | "ordered" | "sync"> = {},
  ): Promise<number> {
    if (!this.#context.transact)
      throw invalid("insertArrow cannot be part of a transaction");
    const scope = this.#fileScope(table, options);
    return this.#context.files.insertArrow(scope, stream, options);
  }

  /**
   * Updates the rows whose columns equal the values in `where`, and returns their number. `where` must not be empty.
   * Columns that are `undefined` in `set` are left unchanged.
   */
  async update<N extends TableName<D>>(
    table: N,
    where: TableType<D, N, "Update">,
    set: TableType<D, N, "Update">,
    options?: QueryOptions,
  ): Promise<number> {
    const { sql, params } = updateSet(table, where as Row, set as Row);
    return count(await this.query(sql, params, options));
  }

  /**
   * Deletes the rows whose columns equal the values in `where`, and returns their number. `where` must not be empty.
   */
  async delete<N extends TableName<D>>(
    table: N,
    where: TableType<D, N, "Update">,
    options?: QueryOptions,
  ): Promise<number> {
    const { sql, params } = deleteFrom(table, where as Row);
    return count(await this.query(sql, params, options));
  }

  /**
   * Calls a function or procedure, and returns its rows. A scalar result is one row, whose column is named after the
   * function. The arguments are an object of named values, or an array of positional ones. An `undefined` argument gets
   * its default, but is NULL before another positional argument.
   *
   * The call is an ordered, idempotent write with the errors and permissions of `CALL`. Pass `ordered: false` for a
   * function that only reads.
   *
   * @example
   * ```ts
   * await client.call("chat.accept_invitation", { room_id: "lobby" });
   * ```
   */
  async call<T = Row, N extends RoutineName<D> = RoutineName<D>>(
    routine: N,
    ...[args, options]: CallParameters<D, N, QueryOptions>
  ): Promise<RoutineType<D, N, "Returns", T[]>> {
    const { sql, params } = callRoutine(routine, args as object);
    return (await this.query(sql, params, options)).rows() as never;
  }

  /**
   * Streams text, such as the tokens of a language model, into a column and returns the complete text. Chunks are
   * batched. The first write replaces the value, and later writes append the new text. Rejects with `NOT_FOUND` if no
   * row matches `where`. Temporary failures are retried for a minute, unless the client has never had an HTTP response.
   * After a failed write or an abort, the call rejects when the next piece arrives or the pieces end. If `pieces` throws,
   * the earlier text is stored, and the call then rejects with that error.
   *
   * A piece that is empty, `null` or `undefined` is skipped. Bytes, such as a Node stream's Buffers, are decoded as
   * UTF-8. Other values are converted to strings, but an object without its own `toString` fails with `INVALID_INPUT`.
   * A character that is split over two pieces is written when it is complete.
   *
   * @example
   * ```ts
   * async function reply(user: string, id: bigint, tokens: AsyncIterable<string>) {
   *   await client.as(user).streamInto("chat.messages", { id }, "body", tokens);
   * }
   * ```
   */
  async streamInto<N extends TableName<IfRegistered<D>>>(
    table: N,
    where: TableType<IfRegistered<D>, N, "Update">,
    column: ColumnName<IfRegistered<D>, N>,
    pieces:
      | AsyncIterable<string | Uint8Array | null | undefined>
      | Iterable<string | Uint8Array | null | undefined>,
    options: PiecesOptions = {},
  ): Promise<string> {
    await loadCore(this.#context.platform.loadModule);
    const {
      send,
      transact,
      namespace,
      batches = new StreamBatches(),
    } = this.#context;
    const checkUser = this.#context.newUserCheck();
    checkUser();
    const call = { ...options, checkUser };
    const write = columnWriter(table, where as Row, column, {
      batches,
      checkUser,
      namespace: options.namespace ?? namespace,
      signal: options.signal,
      canRetry: transact && this.#context.wasReached,
      encode: ({ sql, params }) =>
        this.#forUser(sql, toCheckedParams(params), params.length),
      run: async (sql, params, id) =>
        count(await this.#send(send, sql, params, { ...call, ...id })),
    });
    return batches.during(() => writePieces(pieces, write, batches, options));
  }

  /**
   * Uploads a `File` or `Blob`, and returns the value to write to a FILE column of `table`. Only the uploader can write
   * the value, and only to one row. An oversized file fails with `FILE_TOO_LARGE`. Before it sends more than 1 MB, the
   * client checks the size limit and the permissions. To stream a file from disk in Node, use `fs.openAsBlob`.
   * When you impersonate a user, use the same `client.as(user)` for the upload and the write.
   *
   * @example
   * ```ts
   * const attachment = await client.uploadFile("chat.messages", new File(["Sunscreen"], "list.txt"));
   * await client.insert("chat.messages", { body: "What to pack", attachment });
   * ```
   */
  uploadFile(
    table: string,
    contents: Blob,
    options: UploadOptions = {},
  ): Promise<FileInfo> {
    const scope = this.#fileScope(table, options);
    return this.#context.files.upload(scope, contents, options);
  }

  /**
   * Downloads a file of `table`. Read the contents with the response's `blob()`, `text()` or `body`. Rejects with
   * `FILE_NOT_FOUND` unless the caller can read the file's row.
   */
  async downloadFile(
    table: string,
    file: Pick<FileInfo, "id">,
    options: FileOptions = {},
  ): Promise<Response> {
    const scope = this.#fileScope(table, options);
    return this.#context.files.download(scope, file.id, options);
  }

  /**
   * Copies a file of `table` whose row the caller can read, and returns the value to write to a FILE column of `target`.
   * The contents stay on the server.
   */
  async copyFile(
    table: string,
    file: Pick<FileInfo, "id">,
    target: string,
    options: FileOptions = {},
  ): Promise<FileInfo> {
    const scope = this.#fileScope(table, options);
    return this.#context.files.copy(scope, file.id, target, options);
  }

  /**
   * Creates a signed URL for a file of `table`, for example for `<img>`. Anyone can use the URL until it expires, as
   * long as the caller can read the file's row.
   */
  async createFileLink(
    table: string,
    file: Pick<FileInfo, "id">,
    options: FileLinkOptions = {},
  ): Promise<FileLink> {
    const scope = this.#fileScope(table, options);
    return this.#context.files.createLink(scope, file.id, options);
  }

  #fileScope(table: string, options: FileOptions): FileScope {
    const namespace = options.namespace ?? this.#context.namespace;
    return { table, namespace, user: this.#impersonation?.user };
  }

  /**
   * Adds the impersonated user to a statement whose request has `total` parameters. As a further parameter, the user lets the
   * server cache one statement for all users. It must not take the place of a missing one, which `isChecked` rules out.
   */
  #forUser(
    sql: string,
    params: string | undefined,
    total: number,
    isChecked = false,
  ): [string, string | undefined] {
    if (!this.#impersonation) return [sql, params];
    const { user, prefix } = this.#impersonation;
    const statement = enclosable(sql);
    // SQL that escaped the parentheses would run with the caller's own permissions.
    if (statement === undefined)
      throw invalid("impersonation requires one complete statement");
    if (
      total >= USER_PARAMETER_MAX ||
      !/^(select|with|insert|update|delete|call)\b/i.test(statement) ||
      !(isChecked || renumbered(statement, 0, total))
    )
      return [`${prefix} (${statement})`, params];
    const last = toCheckedParams([user]) as string;
    return [
      `EXECUTE AS USER $${total + 1} (${statement})`,
      params ? `${params.slice(0, -1)},${last.slice(1)}` : last,
    ];
  }

  /** Sends a call of the application. It joins the queue if it `isWrite`, unless the options say otherwise. */
  async #call(
    sql: string,
    params: string | undefined,
    isWrite: boolean,
    options: QueryOptions = {},
  ): Promise<QueryAnswer> {
    const { queues, platform } = this.#context;
    if (options.sync && !queues)
      throw invalid("`sync` cannot be used inside a transaction");
    const isQueued =
      isWrite &&
      queues &&
      (options.ordered ?? queues.isDefault) &&
      options.maxStalenessMs === undefined;
    // An id has a cost: the server stores the response for a day, and fsyncs even for a STREAM table.
    const needsId =
      !isQueued && (!this.#impersonation || platform.resendsPosts);
    const answer = await this.#send(
      isQueued ? queues.sendAs(this.#impersonation?.user) : this.#context.send,
      sql,
      params,
      needsId
        ? { ...options, requestId: options.requestId ?? newRequestId() }
        : options,
    );
    if (options.sync) await queues?.sync(options);
    return answer;
  }

  async #send(
    send: Send,
    sql: string,
    params: string | undefined,
    options: QueryOptions,
  ): Promise<QueryAnswer> {
    options.signal?.throwIfAborted();
    const namespace = options.namespace ?? this.#context.namespace;
    const request =
      namespace === undefined ? options : { ...options, namespace };
    return answerOf(await send(sql, params, request), this.#context.values);
  }
}

function count(response: QueryAnswer): number {
  return response.results.at(-1)?.row_count ?? 0;
}
