// The stored form of messages and chunks, which the web app, the worker and the route share.
import type { UIMessage, UIMessageChunk } from "ai";
import { newRequestId } from "../request-id.js";
import {
  applyEdits,
  draftKey,
  editsOf,
  isResetStep,
  type Splice,
} from "./splices.js";

export const MESSAGES = "ai.messages";
export const BRANCH_MESSAGES = "ai.branch_messages";
export const BY_KEY = "conversation_id = $1 AND id = $2";
export const PAGE_SIZE = 50;

/**
 * The `keys` that an offline client needs for chats. Generated keys include them.
 *
 * @example
 * ```ts
 * await createOfflineClient({ url, name: "chat", user: "alice", keys: chatKeys });
 * ```
 */
export const chatKeys = {
  "ai.conversations": ["id"],
  "ai.messages": ["conversation_id", "id"],
} as const;

/**
 * A row of `ai.messages`, including the columns that you have added. `parts`, `metadata` and `body` are JSON text, even if the
 * client has `values: "decoded"`.
 *
 * @example
 * ```ts
 * const noteOf = (row: MessageRow) => (row.status === "stopped" ? "Stopped." : row.error);
 * ```
 */
export interface MessageRow extends Record<string, unknown> {
  conversation_id: string;
  id: string;
  position: bigint | string;
  role: "user" | "assistant";
  /** The parts, as JSON. They exclude the output of a running attempt. */
  parts: string;
  /** The metadata, as JSON. */
  metadata: string | null;
  /** The text parts, for searches. */
  text: string;
  status: "waiting" | "running" | "done" | "stopped" | "failed";
  /** The reason for a failure. */
  error: string | null;
}

/** The reason that a user sees if no other is stored. */
export const FAILED = "The answer has failed.";

/** The defaults of a row that is not stored yet. */
export const UNSENT = {
  metadata: null,
  text: "",
  status: "done",
  error: null,
  request_id: null,
};

/** One request for the answer with this `id`. */
export interface RequestKey {
  id: string;
  request_id?: unknown;
}

export function isFor(
  row: MessageRow,
  request: RequestKey | undefined,
): boolean {
  return row.id === request?.id && row.request_id === request.request_id;
}

export function isUnfinished({ status }: MessageRow): boolean {
  return status === "waiting" || status === "running";
}

/** Returns an id that starts with the attempt's number. It is as long as the request's id, so a claim needs no quota. */
export function newAttemptId(attempt: number): string {
  const id = newRequestId();
  return `${attempt}:${id}`.slice(0, id.length);
}

/** Returns the number of the request's last attempt, or 0 if it has had none. */
export function attemptOf({ attempt_id }: MessageRow): number {
  return Number(/^\d{1,9}(?=:)/.exec(String(attempt_id))?.[0] ?? 0);
}

export function toMessage({
  id,
  role,
  parts,
  metadata,
}: MessageRow): UIMessage {
  return {
    id,
    role,
    parts: JSON.parse(parts),
    ...(metadata && { metadata: JSON.parse(metadata) }),
  };
}

/** Returns the columns that hold a message's content. */
export function contentOf({ parts, metadata }: UIMessage) {
  const texts = parts.flatMap((part) =>
    part.type === "text" ? part.text : [],
  );
  return {
    parts: toJson(parts),
    metadata: toJson(metadata),
    text: wellFormed(texts.join("\n\n")),
  };
}

export function toJson(value: unknown): string | null {
  return (
    JSON.stringify(value, (_, item) =>
      typeof item === "string" ? wellFormed(item) : item,
    ) ?? null
  );
}

/** Replaces unpaired surrogates, which the server rejects. A stopped answer can end with one. */
function wellFormed(text: string): string {
  return text.replace(/\p{Surrogate}/gu, "\ufffd");
}

/** Returns the name of the field that has the new text, if the chunk is a delta. */
function deltaField(chunk: UIMessageChunk | undefined) {
  return chunk?.type === "tool-input-delta" ? "inputTextDelta" : "delta";
}

/** Shorter drafts are logged whole, because a splice would save little. */
const SPLICE_LENGTH_MIN = 256;

type Delta = Partial<Record<ReturnType<typeof deltaField>, string>>;

/**
 * Returns a function that encodes each chunk as a line. A chunk that differs only in its delta is just that string, and
 * a long draft is a splice of its predecessor.
 */
export function chunkEncoder(): (chunk: UIMessageChunk) => string {
  let previous = "";
  const drafts = new Map<string, unknown>();
  return (chunk) => {
    // The next version of a removed draft creates its part again, so a reader must not skip it.
    if (isResetStep(chunk)) drafts.clear();
    const of = draftKey(chunk);
    if (of) {
      previous = "";
      const whole = JSON.stringify(chunk);
      // The handler may change the chunk's objects later.
      const [old, next] = [drafts.get(of), JSON.parse(whole)];
      drafts.set(of, next);
      if (!old || whole.length < SPLICE_LENGTH_MIN) return `${whole}\n`;
      const splice: Splice = { type: "splice", of, edits: editsOf(old, next) };
      const line = JSON.stringify(splice);
      return `${line.length < whole.length ? line : whole}\n`;
    }
    const field = deltaField(chunk);
    const rest = JSON.stringify({ ...chunk, [field]: undefined });
    const delta = rest === previous ? (chunk as Delta)[field] : undefined;
    previous = rest;
    return `${JSON.stringify(delta ?? chunk)}\n`;
  };
}

/** The reader of one attempt's `chunks` column. */
export class ChunkDecoder {
  #offset = 0;
  #last: UIMessageChunk | undefined;
  /** The last version of each draft. */
  readonly #drafts = new Map<string, UIMessageChunk>();

  get isFinished(): boolean {
    return this.#last?.type === "finish";
  }

  /** Returns the chunks that are new in `column`. Deltas and splices are joined, because each chunk causes a render. */
  read(column: string): UIMessageChunk[] {
    const chunks: (UIMessageChunk | undefined)[] = [];
    /** The index of each draft's last splice in `chunks`. */
    const spliced = new Map<string, number>();
    for (const line of column.slice(this.#offset).split("\n").slice(0, -1)) {
      this.#offset += line.length + 1;
      let chunk = JSON.parse(line);
      if (typeof chunk === "string") {
        const field = deltaField(this.#last);
        const unread = chunks.pop() as Delta | undefined;
        chunk = { ...this.#last, [field]: (unread?.[field] ?? "") + chunk };
      } else if (chunk.type === "splice") {
        const { of, edits } = chunk as Splice;
        chunk = applyEdits(this.#drafts.get(of), edits);
        const earlier = spliced.get(of);
        if (earlier !== undefined) chunks[earlier] = undefined;
        spliced.set(of, chunks.length);
      }
      const of = draftKey(chunk);
      // The AI SDK changes the chunk that starts a data part.
      if (of) this.#drafts.set(of, { ...chunk });
      this.#last = chunk;
      chunks.push(chunk);
    }
    return chunks.filter((chunk) => !!chunk);
  }
}
