// Commits the intents of one conversation in order, each as one transaction. They go through the outbox if the client has one.
import type { FileUIPart, ToolUIPart, UIMessage } from "ai";
import type { KalamClient, Row, TransactionStatement } from "kalam-link";
import { quoted, updateSet } from "../build-statements.js";
import { unlessAborted } from "../errors.js";
import type { OfflineClient, Patch } from "../offline/types.js";
import { newRequestId } from "../request-id.js";
import { archive, prune, restore } from "./branch-moves.js";
import { type ChatFiles, mapFiles, replaceFiles } from "./files.js";
import {
  asConflict,
  expectTail,
  expectUnchanged,
  SERIALIZABLE,
} from "./guards.js";
import type { Step } from "./intents.js";
import { patchesOf } from "./patches.js";
import {
  contentOf,
  MESSAGES,
  type MessageRow,
  type RequestKey,
  toJson,
  toMessage,
} from "./rows.js";

const CONVERSATIONS = "ai.conversations";
const TITLE_LENGTH = 60;
/** The longest `parts` that Stop sends through an outbox, whose writes can have 1 MB. `text` repeats them, and a character can take three bytes. */
const QUEUED_LENGTH_MAX = 100_000;
const UNFINISHED = "(status IN ('waiting', 'running'))";
/** The steps whose effect depends on rows that they do not write. */
const READING = ["expectTail", "expectUnchanged", "seed"];

type Columns = (message: UIMessage) => Row | Promise<Row>;

export interface WriteOptions {
  columns?: Columns | undefined;
  branches?: boolean | undefined;
}

export interface WriteFailure {
  error: Error;
  /** The steps that would fail again, because the server has rejected their content. */
  rejected: readonly Step[];
  /** Whether `outbox.rejected` lists the write. */
  isListed: boolean;
}

export class ChatWrites {
  readonly #client: KalamClient & Partial<Pick<OfflineClient, "outbox">>;
  readonly #id: string;
  readonly #files: ChatFiles;
  readonly #options: WriteOptions;
  /** Keeps a write behind an earlier one that is still uploading. */
  #queue: Promise<unknown> = Promise.resolve();

  constructor(
    client: KalamClient,
    id: string,
    files: ChatFiles,
    options: WriteOptions,
  ) {
    this.#client = client;
    this.#id = id;
    this.#files = files;
    this.#options = options;
  }

  /** Commits the steps, and returns their failure, if any. With `mayBeNew`, it creates a missing conversation. */
  async commit(
    steps: readonly Step[],
    mayBeNew: boolean,
  ): Promise<WriteFailure | undefined> {
    /** The step of each statement. */
    const owners: (Step | undefined)[] = [];
    const client = this.#client;
    const sent = this.#queue.then(async () => {
      const { statements, patches } = await this.#build(
        steps,
        mayBeNew,
        owners,
      );
      if (client.outbox)
        return client.outbox.transaction(statements, { patches });
      await client.transaction(statements);
    });
    this.#queue = sent.catch(() => {});
    try {
      await (await sent)?.committed();
    } catch (cause) {
      const conflict = asConflict(cause);
      const { retryable, statement } = Object(cause);
      const culprit = owners[statement - 1];
      const write = await sent.catch(() => {});
      return {
        error: conflict ?? (cause as Error),
        rejected: conflict || retryable ? [] : culprit ? [culprit] : steps,
        isListed: !!write,
      };
    }
  }

  async #build(
    steps: readonly Step[],
    mayBeNew: boolean,
    owners: (Step | undefined)[],
  ) {
    const statements: TransactionStatement[] = [];
    const patches: Patch[] = [];
    if (steps.some(({ type }) => READING.includes(type)))
      statements.push(SERIALIZABLE);
    let prepare: (() => Promise<unknown>) | undefined;
    // Another device may delete the conversation while a question waits in the outbox.
    const mayBeDeleted =
      this.#client.outbox && steps.some(({ type }) => type === "insert");
    if (mayBeNew || mayBeDeleted) {
      const [statement, patch] = this.#create(steps, mayBeNew);
      statements.push(statement);
      if (mayBeNew) patches.push(patch);
      prepare = () => this.#client.transaction([statement]);
    }
    const seedMark = newRequestId();
    // A guard already requires the conversation to be empty if an initial message is the target.
    const lastSeed = steps.some(({ type }) => type === "expectTail")
      ? -1
      : steps.map(({ type }) => type).lastIndexOf("seed");
    const writers: typeof owners = statements.map(() => undefined);
    for (const [index, original] of steps.entries()) {
      const step = await this.#storeFiles(original, prepare);
      const own = await this.#ownColumns(original);
      const effects = patchesOf(step);
      const { position, ...values } = { ...own, ...effects[0]?.values };
      if (step.type === "seed") values.attempt_id = seedMark;
      statements.push(...this.#statementsOf(step, values));
      if (index === lastSeed)
        statements.push(this.#dropSeedsUnlessAlone(seedMark));
      while (writers.length < statements.length) writers.push(original);
      for (const { op, id, values } of effects) {
        const key = { conversation_id: this.#id, id };
        patches.push({
          table: MESSAGES,
          op,
          key,
          values: { ...own, ...values },
        });
      }
    }
    // An error of an upload has its own statement numbers.
    owners.push(...writers);
    return { statements, patches };
  }

  /** Returns the statements of a step that writes `values`. */
  #statementsOf(step: Step, values: Row): TransactionStatement[] {
    switch (step.type) {
      case "expectTail":
        return [expectTail(this.#id, step.rows)];
      case "expectUnchanged":
        return expectUnchanged(this.#id, step.rows);
      case "delete":
        return this.#delete(step);
      case "archive":
        return archive(this.#id, step.id, step.isEdited);
      case "select":
        return [
          ...this.#delete({ type: "delete", rows: step.rows }),
          ...restore(this.#id, step.branch),
        ];
      case "update": {
        if (Object.values(values).every((one) => one === undefined)) return [];
        const key = { conversation_id: this.#id, id: step.message.id };
        const { sql, params } = updateSet(MESSAGES, key, values);
        return [[sql, params]];
      }
      case "settle":
        return step.indexes.map((index) =>
          this.#settle(step.row, index, step.message),
        );
      case "seed":
      case "insert":
        return [this.#insert(step.message.id, values)];
      case "request":
        return [this.#insert(step.key.id, values)];
      case "continue":
        return [this.#updateRequest(step.row, values, `NOT ${UNFINISHED}`)];
      case "stop": {
        // The log stays, and is compacted once a device or a runner sees the stopped row.
        const keepsLog =
          this.#client.outbox &&
          String(values.parts).length > QUEUED_LENGTH_MAX;
        const own = keepsLog ? { status: values.status } : values;
        return [this.#updateRequest(step.key, own, UNFINISHED)];
      }
    }
  }

  /** Returns the step with the URLs under which its files are stored. */
  async #storeFiles(
    step: Step,
    prepare: (() => Promise<unknown>) | undefined,
  ): Promise<Step> {
    const store = (message: UIMessage) =>
      mapFiles(message, (part) => this.#storeFile(part, prepare));
    if (step.type === "expectUnchanged")
      return {
        ...step,
        rows: step.rows.map((row) => this.#withStoredUrls(row)),
      };
    const writesParts =
      step.type !== "settle" && (step.type !== "update" || step.isEdited);
    return "message" in step && step.message && writesParts
      ? { ...step, message: await store(step.message) }
      : step;
  }

  /** With an outbox, a file that cannot be uploaded now stays in its message, so that the question is stored on the device. */
  async #storeFile(
    part: FileUIPart,
    prepare: (() => Promise<unknown>) | undefined,
  ): Promise<FileUIPart> {
    if (!this.#client.outbox) return this.#files.store(part, prepare);
    const offline = new AbortController();
    const { signal } = offline;
    // On a dead network, a request can wait for much longer than the socket's heartbeat.
    const removeListener = this.#client.onDisconnect(() => offline.abort());
    if (this.#client.isReconnecting()) offline.abort();
    try {
      return await unlessAborted(
        this.#files.store(part, prepare, { signal }),
        signal,
      );
    } catch (error) {
      if (signal.aborted || Object(error).retryable)
        return this.#files.stored(part);
      throw error;
    } finally {
      removeListener();
    }
  }

  /** A row that this device has only assumed still has the URLs of its screen. */
  #withStoredUrls(row: MessageRow): MessageRow {
    if (row._seq) return row;
    const { parts } = replaceFiles(toMessage(row), (part) =>
      this.#files.stored(part),
    );
    return { ...row, parts: toJson(parts) as string };
  }

  #ownColumns(step: Step): Row | Promise<Row> | undefined {
    return "message" in step && step.message?.role === "user"
      ? this.#options.columns?.(step.message)
      : undefined;
  }

  #create(
    steps: readonly Step[],
    mayBeNew: boolean,
  ): [TransactionStatement, Patch] {
    const question = steps
      .flatMap((step) => ("message" in step && step.message) || [])
      .find(({ role }) => role === "user");
    const title = question ? titleOf(question) : "";
    const key = { id: this.#id };
    // ON CONFLICT alone would run the application's insert triggers for every question.
    const source = mayBeNew
      ? "VALUES ($1, $2)"
      : `SELECT $1::TEXT, $2::TEXT WHERE NOT EXISTS (SELECT 1 FROM ${CONVERSATIONS} WHERE id = $1)`;
    return [
      [
        `INSERT INTO ${CONVERSATIONS} (id, title) ${source} ON CONFLICT DO NOTHING`,
        [this.#id, title],
      ],
      { table: CONVERSATIONS, op: "insert", key, values: { title } },
    ];
  }

  #delete({
    rows,
    isAll = false,
    hasOlder,
  }: Step & { type: "delete" }): TransactionStatement[] {
    const sql = `DELETE FROM ${MESSAGES} WHERE conversation_id = $1`;
    const statement: TransactionStatement = hasOlder
      ? [sql, [this.#id]]
      : [`${sql} AND id = ANY($2)`, [this.#id, rows.map(({ id }) => id)]];
    return this.#options.branches
      ? [statement, ...prune(this.#id, isAll)]
      : [statement];
  }

  #insert(id: string, values: Row): TransactionStatement {
    const names = Object.keys(values).map(quoted);
    const params = [this.#id, id, ...Object.values(values)];
    return [
      `INSERT INTO ${MESSAGES} (conversation_id, id, ${names}) VALUES (${params.map((_, index) => `$${index + 1}`)})
        ON CONFLICT (conversation_id, id) DO NOTHING`,
      params,
    ];
  }

  /** `INSERT … SELECT … WHERE` would avoid this, but does not convert parameters to the types of an application's columns. */
  #dropSeedsUnlessAlone(mark: string): TransactionStatement {
    const from = `FROM ${MESSAGES} WHERE conversation_id = $1 AND attempt_id`;
    return [
      `DELETE ${from} = $2 AND EXISTS (SELECT 1 ${from} IS DISTINCT FROM $2)`,
      [this.#id, mark],
    ];
  }

  /** Stores one tool result, if its call is still as the device has seen it. The first result takes precedence. */
  #settle(
    row: MessageRow,
    index: number,
    message: UIMessage,
  ): TransactionStatement {
    const call = toMessage(row).parts[index] as ToolUIPart;
    const { state, output, errorText, approval } = message.parts[
      index
    ] as ToolUIPart;
    const part = `(parts -> ${index})`;
    return [
      `UPDATE ${MESSAGES} SET parts = jsonb_set(parts, ARRAY['${index}'], ${part} || $4::JSON)
        WHERE conversation_id = $1 AND id = $2 AND coalesce(request_id, '') = $3 AND NOT ${UNFINISHED}
        AND ${part} ->> 'toolCallId' = $5 AND ${part} ->> 'state' = $6`,
      [
        this.#id,
        row.id,
        row.request_id ?? "",
        toJson({ state, output, errorText, approval }),
        call.toolCallId,
        call.state,
      ],
    ];
  }

  /** Updates an answer, unless another device has started a later request for it. */
  #updateRequest(
    { id, request_id = null }: RequestKey,
    values: Row,
    condition: string,
  ): TransactionStatement {
    const key = { conversation_id: this.#id, id, request_id };
    const { sql, params } = updateSet(MESSAGES, key, values);
    return [`${sql} AND ${condition}`, params];
  }
}

/** Returns the start of a question, as one line. */
function titleOf(question: UIMessage): string {
  const line = contentOf(question).text.replace(/\s+/g, " ").trim();
  return [...line].slice(0, TITLE_LENGTH).join("");
}
