// The web app's writes to one conversation. They go through the outbox if the client has one.
import type { UIMessage } from "ai";
import type { KalamClient, Row, TransactionStatement } from "kalam-link";
import { deleteFrom, quoted, updateSet } from "../build-statements.js";
import type { OfflineClient, Patch } from "../offline/types.js";
import { type ChatFiles, mapFiles } from "./files.js";
import { contentOf, MESSAGES, type MessageRow, toJson } from "./rows.js";

const TITLE_LENGTH = 60;
const UNFINISHED = "(status IN ('waiting', 'running'))";

/** A statement, and its optimistic effect. */
type Write = [TransactionStatement, Patch];

export type Columns = (message: UIMessage) => Row | Promise<Row>;

/** One request for the answer with this `id`. */
export interface RequestKey {
  id: string;
  request_id?: unknown;
}

/** The changes that a request makes. */
export interface Submission {
  request: RequestKey;
  body: object | undefined;
  /** The stored rows that this device knows. */
  rows: readonly MessageRow[];
  removed: readonly RequestKey[];
  changed: readonly UIMessage[];
  /** The answer that continues, after a tool's approval or output. */
  continued: UIMessage | undefined;
}

let unsentMicros = 0;

/** Returns the position of a row that is still in the outbox. It follows all stored rows and all earlier patches. */
function unsentPosition(): bigint {
  unsentMicros = Math.max(unsentMicros + 1, Date.now() * 1_000);
  return 2n ** 63n - 2n ** 53n + BigInt(unsentMicros);
}

export class ChatWrites {
  readonly #client: KalamClient & Partial<Pick<OfflineClient, "outbox">>;
  readonly #id: string;
  readonly #files: ChatFiles;
  readonly #columns: Columns | undefined;
  /** Keeps a write behind an earlier one that is still uploading. */
  #queue: Promise<unknown> = Promise.resolve();

  constructor(
    client: KalamClient,
    id: string,
    files: ChatFiles,
    columns: Columns | undefined,
  ) {
    this.#client = client;
    this.#id = id;
    this.#files = files;
    this.#columns = columns;
  }

  submit({
    request,
    body,
    rows,
    removed,
    changed,
    continued,
  }: Submission): Promise<void> {
    return this.#commit(async () => {
      const creation = rows.length === 0 ? [this.#create(changed)] : [];
      const prepare = async () =>
        creation[0] && this.#client.transaction([creation[0][0]]);
      const writes = [
        ...creation,
        ...removed.map(({ id }) => this.#delete(id)),
      ];
      for (const message of changed) {
        const { id, role } = message;
        const own = role === "user" && (await this.#columns?.(message));
        const values = {
          ...own,
          role,
          ...(await this.#content(message, prepare)),
        };
        writes.push(
          this.#upsert(
            id,
            values,
            rows.some((row) => row.id === id) ? "update" : "insert",
          ),
        );
      }
      const { id, request_id } = request;
      const previous = rows.find((row) => row.id === id);
      const values = {
        role: "assistant",
        ...(continued
          ? await this.#content(continued, prepare)
          : { parts: "[]" }),
        status: "waiting",
        error: null,
        request_id,
        // Only the device that has asked the question knows its `body`.
        body: toJson(body) ?? previous?.body ?? null,
        // The worker replaces the value, which does not grow the row of a user whose quota is full.
        attempt_id: request_id,
        chunks: "",
      };
      // If several devices continue an answer, only the first finds the previous request.
      return [
        ...writes,
        previous
          ? this.#update(previous, values, `NOT ${UNFINISHED}`)
          : this.#upsert(id, values, "insert"),
      ];
    });
  }

  /** Stops requests, and stores their answers as this device shows them. It therefore needs no worker. */
  stop(
    requests: readonly RequestKey[],
    messages: readonly UIMessage[],
  ): Promise<void> {
    const stopOne = async (request: RequestKey) => {
      const message = messages.find(({ id }) => id === request.id);
      const values = {
        ...(message && (await this.#content(message))),
        status: "stopped",
        chunks: "",
      };
      return this.#update(request, values, UNFINISHED);
    };
    return this.#commit(() => Promise.all(requests.map(stopOne)));
  }

  async #commit(build: () => Promise<Write[]>): Promise<void> {
    const sent = this.#queue.then(async () => {
      const writes = await build();
      const statements = writes.map(([statement]) => statement);
      const patches = writes.map(([, patch]) => patch);
      const { outbox } = this.#client;
      if (outbox) return outbox.transaction(statements, { patches });
      await this.#client.transaction(statements);
    });
    this.#queue = sent.catch(() => {});
    await (await sent)?.committed();
  }

  async #content(message: UIMessage, prepare?: () => Promise<unknown>) {
    return contentOf(
      await mapFiles(message, (part) => this.#files.store(part, prepare)),
    );
  }

  #create(messages: readonly UIMessage[]): Write {
    const question = messages.find(({ role }) => role === "user");
    const title = [...(question ? contentOf(question).text : "")]
      .slice(0, TITLE_LENGTH)
      .join("");
    const table = "ai.conversations";
    return [
      [
        `INSERT INTO ${table} (id, title) VALUES ($1, $2) ON CONFLICT DO NOTHING`,
        [this.#id, title],
      ],
      { table, op: "insert", key: { id: this.#id }, values: { title } },
    ];
  }

  #upsert(id: string, values: Row, op: Patch["op"]): Write {
    const key = { conversation_id: this.#id, id };
    const position = op === "insert" ? unsentPosition() : undefined;
    const names = Object.keys(values).map(quoted);
    const params = [this.#id, id, ...Object.values(values)];
    const sql = `INSERT INTO ${MESSAGES} (conversation_id, id, ${names}) VALUES (${params.map((_, index) => `$${index + 1}`)})
      ON CONFLICT (conversation_id, id) DO UPDATE SET ${names.map((name) => `${name} = excluded.${name}`)}`;
    return [
      [sql, params],
      { table: MESSAGES, op, key, values: { ...values, position } },
    ];
  }

  #update(
    { id, request_id = null }: RequestKey,
    values: Row,
    condition: string,
  ): Write {
    const key = { conversation_id: this.#id, id };
    const { sql, params } = updateSet(MESSAGES, { ...key, request_id }, values);
    return [
      [`${sql} AND ${condition}`, params],
      { table: MESSAGES, op: "update", key, values },
    ];
  }

  #delete(id: string): Write {
    const key = { conversation_id: this.#id, id };
    const { sql, params } = deleteFrom(MESSAGES, key);
    return [[sql, params], { table: MESSAGES, op: "delete", key }];
  }
}
