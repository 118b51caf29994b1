// Statements that fail a transaction if the conversation is no longer what the device has seen.
import type { TransactionStatement } from "kalam-link";
import { KalamError } from "../errors.js";
import { isPending } from "../pending-rows.js";
import { BY_KEY, isUnfinished, MESSAGES, type MessageRow } from "./rows.js";

const MARK = "conversation_changed";
const REASON = "another device has changed the conversation";
const FAILURE = `'${MARK}: ${REASON}'`;

/** The first statement of a guarded transaction. Without it, a concurrent insert can pass a guard. */
export const SERIALIZABLE = "SET TRANSACTION ISOLATION LEVEL SERIALIZABLE";

/** Returns a guard that the conversation ends with these rows and requests, or is empty if there are none. */
export function expectTail(
  conversation: string,
  rows: readonly MessageRow[],
): TransactionStatement {
  const [first] = rows;
  if (!first)
    return guard("count(*) = 0", "conversation_id = $1", [conversation]);
  return guard(
    "string_agg(id || ':' || coalesce(request_id, ''), ',' ORDER BY position) = $3",
    `conversation_id = $1 AND position >= (SELECT position FROM ${MESSAGES} WHERE ${BY_KEY})`,
    [
      conversation,
      first.id,
      rows.map(({ id, request_id }) => `${id}:${request_id ?? ""}`).join(),
    ],
  );
}

/** Returns the guards that none of the rows has changed. They must precede the writes, which have no `_seq` yet. */
export function expectUnchanged(
  conversation: string,
  rows: readonly MessageRow[],
): TransactionStatement[] {
  const confirmed = rows.filter(hasFinalSeq);
  const guards = rows
    .filter((row) => !hasFinalSeq(row))
    .map((row) =>
      guard(
        "count(*) = 1",
        `${BY_KEY} AND coalesce(request_id, '') = $3 AND ($4::JSON IS NULL OR parts::JSON = $4::JSON)`,
        [
          conversation,
          row.id,
          row.request_id ?? "",
          isUnfinished(row) ? null : row.parts,
        ],
      ),
    );
  if (confirmed.length > 0)
    guards.push(
      guard(
        `count(*) = ${confirmed.length}`,
        "conversation_id = $1 AND id || ':' || _seq = ANY($2)",
        [conversation, confirmed.map(({ id, _seq }) => `${id}:${_seq}`)],
      ),
    );
  return guards;
}

/** Returns false if a worker or this device's own write is about to change the row. */
function hasFinalSeq(row: MessageRow): boolean {
  return !!row._seq && !isPending(row) && !isUnfinished(row);
}

/** Returns an assertion about the rows that match `filter`. */
export function guard(
  condition: string,
  filter: string,
  params: unknown[],
  table = MESSAGES,
): TransactionStatement {
  return [
    `SELECT assert_true(${condition}, ${FAILURE}) FROM ${table} WHERE ${filter}`,
    params,
  ];
}

/** Returns the error that the application sees for a failed guard, or `undefined` for any other failure. */
export function asConflict(cause: unknown): KalamError | undefined {
  if (!(cause instanceof KalamError) || !cause.message.includes(MARK)) return;
  return new KalamError({
    code: "CONFLICT",
    details: "CONVERSATION_CHANGED",
    message: REASON,
    retryable: false,
    cause,
  });
}
