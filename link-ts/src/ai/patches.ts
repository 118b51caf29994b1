// The optimistic effect of an intent. The next intent builds on it, even before the rows arrive.
import type { Row } from "kalam-link";
import type { Step } from "./intents.js";
import {
  contentOf,
  isFor,
  isUnfinished,
  type MessageRow,
  type RequestKey,
  toJson,
  UNSENT,
} from "./rows.js";

export interface MessagePatch {
  op: "insert" | "update" | "delete";
  id: string;
  values?: Row;
  /** The condition of the update's statement. */
  when?: (row: MessageRow) => boolean;
}

let unsentMicros = 0;

/** Returns the position of a row that is not stored yet. It follows all stored rows and all earlier patches. */
function unsentPosition(): bigint {
  unsentMicros = Math.max(unsentMicros + 1, Date.now() * 1_000);
  return 2n ** 63n - 2n ** 53n + BigInt(unsentMicros);
}

export function patchesOf(step: Step): MessagePatch[] {
  switch (step.type) {
    case "expectTail":
    case "expectUnchanged":
    case "archive":
    case "select":
      return [];
    case "delete":
      return step.rows.map(({ id }) => ({ op: "delete", id }));
    case "update": {
      const { message, isEdited } = step;
      const values = contentOf(message);
      return isEdited ? [{ op: "update", id: message.id, values }] : [];
    }
    case "settle": {
      const { row, message, indexes } = step;
      const parts = JSON.parse(row.parts);
      for (const index of indexes) parts[index] = message.parts[index];
      const when = (now: MessageRow) =>
        isEnded(now, row) && now.parts === row.parts;
      const values = { parts: toJson(parts) };
      return [{ op: "update", id: row.id, values, when }];
    }
    case "seed":
    case "insert": {
      const { id, role } = step.message;
      return [insert(id, { role, ...contentOf(step.message) })];
    }
    case "request": {
      const { key, body, message } = step;
      const content = message ? contentOf(message) : { parts: "[]" };
      const values = { ...content, ...waiting(key, body) };
      return [insert(key.id, { role: "assistant", ...values })];
    }
    case "continue": {
      const { key, body, row } = step;
      const when = (now: MessageRow) => isEnded(now, row);
      return [{ op: "update", id: key.id, values: waiting(key, body), when }];
    }
    case "stop": {
      const { key, message } = step;
      const content = message && contentOf(message);
      const values = { ...content, status: "stopped", chunks: "" };
      const when = (now: MessageRow) => isFor(now, key) && isUnfinished(now);
      return [{ op: "update", id: key.id, values, when }];
    }
  }
}

/** Returns the rows with the patches. Applying a patch to rows that already have its write changes no content. */
export function applyPatches(
  rows: readonly MessageRow[],
  patches: readonly MessagePatch[],
): readonly MessageRow[] {
  if (patches.length === 0) return rows;
  const byId = new Map(rows.map((row) => [row.id, row]));
  for (const { op, id, values, when } of patches) {
    const row = byId.get(id);
    if (op === "delete") byId.delete(id);
    else if (op === "insert")
      byId.set(id, row ?? ({ ...UNSENT, id, ...values } as Row as MessageRow));
    else if (row && (!when || when(row)))
      byId.set(id, { ...row, ...values, _seq: undefined });
  }
  return [...byId.values()];
}

function insert(id: string, values: Row): MessagePatch {
  return {
    op: "insert",
    id,
    values: { ...values, position: unsentPosition() },
  };
}

function isEnded(row: MessageRow, request: RequestKey): boolean {
  return isFor(row, request) && !isUnfinished(row);
}

function waiting({ request_id }: RequestKey, body: unknown): Row {
  return {
    status: "waiting",
    error: null,
    request_id,
    // A continuation without a `body` keeps that of its question, which only the asking device knows.
    ...(body !== undefined && { body: toJson(body) }),
    // The worker replaces the value, which does not grow the row of a user whose quota is full.
    attempt_id: request_id,
    chunks: "",
  };
}
