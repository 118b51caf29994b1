// The query methods that the client and `client.as(user)` share.
import {
  deleteFrom,
  insertInto,
  invalid,
  updateSet,
} from "./build-statements.js";
import { enclosable, loadCore } from "./core.js";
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
import { newRequestId } from "./request-id.js";
import {
  columnWriter,
  type PiecesOptions,
  writePieces,
} from "./stream-into.js";
import { parseExactly } from "./timestamps.js";
import { inTransaction, withoutBegin } from "./transaction.js";
import type {
  QueryAnswer,
  QueryOptions,
  Row,
  TransactionOptions,
  TransactionStatement,
} from "./types.js";
import { RowReader, type ValueOptions } from "./values.js";

/** @internal Sends statements to the server, and throws if one fails. */
export type Send = (
  sql: string,
  params: readonly unknown[] | undefined,
  options: QueryOptions,
) => Promise<Envelope>;

/** @internal The transport and value settings that queries use. */
export interface QueryContext {
  platform: Platform;
  values: ValueOptions;
  namespace: string | undefined;
  send: Send;
  files: FileTransfers;
  /** Runs `body` in a new interactive transaction. It is absent inside a transaction. */
  transact?: <T>(
    body: (send: Send) => Promise<T>,
    options: TransactionOptions,
  ) => Promise<T>;
}

/** @internal The user on whose behalf requests run. */
export interface Impersonation {
  user: string;
  /** The `EXECUTE AS USER 'name'` prefix of each statement. */
  prefix: string;
}

/**
 * The methods that run SQL and transfer files. The client has them, and `client.as(user)` returns a set that
 * impersonates another user. The function of an interactive transaction receives a set that runs in the transaction.
 *
 * @example
 * ```ts
 * const greet = (whose: Queries) => whose.insert("chat.messages", { body: "Hello" });
 * await greet(client);
 * await greet(client.as("ada"));
 * ```
 */
export class Queries {
  readonly #context: QueryContext;
  readonly #impersonation: Impersonation | undefined;
  #isInSavepoint = false;

  /** @internal */
  constructor(context: QueryContext, impersonation?: Impersonation) {
    this.#context = context;
    this.#impersonation = impersonation;
  }

  /**
   * Runs one or more SQL statements, with `params` as the values of `$1`, `$2`, … When impersonating a user, it accepts
   * only one statement.
   *
   * @example
   * ```ts
   * const { rows } = await client.query("SELECT * FROM chat.messages WHERE id = $1", [7n]);
   * ```
   */
  async query(
    sql: string,
    params?: readonly unknown[],
    options?: QueryOptions,
  ): Promise<QueryAnswer> {
    await loadCore(this.#context.platform.loadModule);
    return this.#send(
      this.#wrapForUser(sql),
      params,
      this.#withRequestId(options),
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
  transaction(
    statements: readonly TransactionStatement[],
    options?: QueryOptions,
  ): Promise<QueryAnswer>;
  /**
   * Runs `body` in an interactive transaction over the WebSocket, and returns its result. The transaction commits when
   * `body` resolves, and rolls back when it throws. Inside a transaction, this creates a savepoint and takes no options.
   *
   * `body` runs again after a conflict, and after a lost connection before the commit. It should therefore have no
   * effects outside the transaction. If the outcome of the commit is unknown, the call rejects with `COMMIT_UNKNOWN`.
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
    body: (tx: Queries) => T | Promise<T>,
    options?: TransactionOptions,
  ): Promise<T>;
  async transaction(
    work: ((tx: Queries) => unknown) | readonly TransactionStatement[],
    options?: QueryOptions & TransactionOptions,
  ): Promise<unknown> {
    await loadCore(this.#context.platform.loadModule);
    if (typeof work !== "function") return this.#inOneRequest(work, options);
    const { transact, ...context } = this.#context;
    if (!transact) return this.#inSavepoint(work, options);
    const namespace = options?.namespace ?? context.namespace;
    const body = async (send: Send) =>
      work(new Queries({ ...context, namespace, send }, this.#impersonation));
    return transact(body, options ?? {});
  }

  async #inSavepoint(
    body: (tx: Queries) => unknown,
    options: TransactionOptions | undefined,
  ): Promise<unknown> {
    if (options || this.#isInSavepoint)
      throw invalid("nested transactions take no options, and cannot overlap");
    this.#isInSavepoint = true;
    // A name refers to its innermost savepoint, so one name serves all levels.
    const run = (command: string) =>
      this.#context.send(`${command} kalam_nested`, [], {});
    try {
      await run("SAVEPOINT");
      try {
        const tx = new Queries(this.#context, this.#impersonation);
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
    const { sql, params } = inTransaction(
      statements,
      (one) => this.#wrapForUser(one),
      this.#context.transact
        ? undefined
        : ["SAVEPOINT kalam_batch", "RELEASE kalam_batch"],
    );
    const { results, took, rows } = await this.#send(
      sql,
      params,
      this.#withRequestId(options),
    ).catch((error) => {
      throw withoutBegin(error, statements.length);
    });
    return {
      results: results.slice(1, -1),
      took,
      rows: <T = Row>(statement = statements.length - 1) =>
        rows<T>(statement + 1),
    };
  }

  /** Runs a query and returns its first row, or `undefined` if there are no rows. */
  async queryOne<T = Row>(
    sql: string,
    params?: readonly unknown[],
    options?: QueryOptions,
  ): Promise<T | undefined> {
    return (await this.query(sql, params, options)).rows<T>()[0];
  }

  /** Inserts one or more rows and returns them as stored. A missing or `undefined` column gets its default. */
  async insert<T = Row>(
    table: string,
    rows: object | readonly object[],
    options?: QueryOptions,
  ): Promise<T[]> {
    const { sql, params } = insertInto(table, [rows].flat() as Row[]);
    return (await this.query(sql, params, options)).rows<T>();
  }

  /**
   * Inserts the rows of an Arrow IPC stream atomically, and returns their number. This is the fastest way to write many
   * rows. The stream's fields name the columns. It cannot be part of a transaction.
   */
  async insertArrow(
    table: string,
    stream: Uint8Array,
    options: Omit<QueryOptions, "maxStalenessMs"> = {},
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
  async update(
    table: string,
    where: object,
    set: object,
    options?: QueryOptions,
  ): Promise<number> {
    const { sql, params } = updateSet(table, where as Row, set as Row);
    return count(await this.query(sql, params, options));
  }

  /**
   * Deletes the rows whose columns equal the values in `where`, and returns their number. `where` must not be empty.
   */
  async delete(
    table: string,
    where: object,
    options?: QueryOptions,
  ): Promise<number> {
    const { sql, params } = deleteFrom(table, where as Row);
    return count(await this.query(sql, params, options));
  }

  /**
   * Streams text, such as the tokens of a language model, into a column and returns the complete text. Chunks are
   * batched. The first write replaces the value, and later writes append the new text. Rejects with `NOT_FOUND` if no
   * row matches `where`.
   *
   * @example
   * ```ts
   * async function reply(user: string, id: bigint, tokens: AsyncIterable<string>) {
   *   await client.as(user).streamInto("chat.messages", { id }, "body", tokens);
   * }
   * ```
   */
  async streamInto(
    table: string,
    where: object,
    column: string,
    pieces: AsyncIterable<string> | Iterable<string>,
    options: PiecesOptions = {},
  ): Promise<string> {
    await loadCore(this.#context.platform.loadModule);
    // These writes are idempotent, so they need no request id on a single server.
    const write = columnWriter(
      table,
      where as Row,
      column,
      async ({ sql, params }) =>
        count(await this.#send(this.#wrapForUser(sql), params, options)),
    );
    return writePieces(pieces, write, options);
  }

  /**
   * Uploads a `File` or `Blob`, and returns the value to write to a FILE column of `table`. Only the uploader can write
   * the value, and only to one row.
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

  #wrapForUser(sql: string): string {
    if (!this.#impersonation) return sql;
    const statement = enclosable(sql);
    // SQL that escaped the parentheses would run with the caller's own permissions.
    if (statement === undefined)
      throw invalid("impersonation requires one complete statement");
    return `${this.#impersonation.prefix} (${statement})`;
  }

  /**
   * Adds a default request id, except for impersonated calls on platforms that never resend requests. Ids have a cost:
   * the server stores the response for a day, and fsyncs even for a STREAM table.
   */
  #withRequestId(options: QueryOptions = {}): QueryOptions {
    return this.#impersonation && !this.#context.platform.resendsPosts
      ? options
      : { ...options, requestId: options.requestId ?? newRequestId() };
  }

  async #send(
    sql: string,
    params: readonly unknown[] | undefined,
    options: QueryOptions,
  ): Promise<QueryAnswer> {
    const { send, values } = this.#context;
    const namespace = options.namespace ?? this.#context.namespace;
    const request =
      namespace === undefined ? options : { ...options, namespace };
    const envelope = await send(sql, params, request);
    const { results, took } = envelope;
    return {
      results,
      took,
      rows: <T = Row>(statement = results.length - 1): T[] => {
        const { schema = [], rows = [] } = results[statement] ?? {};
        const reader = new RowReader(schema, values);
        const exact = rows.some(reader.isRounded)
          ? parseExactly<Envelope>(envelope.text).results[statement]?.rows
          : undefined;
        return (exact ?? rows).map((cells) => reader.object<T>(cells));
      },
    };
  }
}

function count(response: QueryAnswer): number {
  return response.results.at(-1)?.row_count ?? 0;
}
