// The statements that move messages between `ai.messages`, which has only the current branch, and `ai.branch_messages`.
import type { TransactionStatement } from "kalam-link";
import { newRequestId } from "../request-id.js";
import { guard } from "./guards.js";
import { BRANCH_MESSAGES, BY_KEY, MESSAGES } from "./rows.js";

const OF_CONVERSATION = `${MESSAGES} WHERE conversation_id = $1`;
const START = `(SELECT position FROM ${MESSAGES} WHERE ${BY_KEY})`;
const FROM_START = `conversation_id = $1 AND position >= ${START}`;
const BY_BRANCH = "conversation_id = $1 AND branch = $2";

/**
 * Copies the message `id` and its successors to a new branch, unless they are all empty. With `isEdited`, the message stays
 * as a new version, which its new position identifies.
 */
export function archive(
  conversation: string,
  id: string,
  isEdited: boolean,
): TransactionStatement[] {
  const key = [conversation, id];
  const statements: TransactionStatement[] = [
    // Nothing would continue such an answer when its branch is selected again. The device then compacts its log.
    [
      `UPDATE ${MESSAGES} SET status = 'stopped' WHERE ${FROM_START} AND status IN ('waiting', 'running')`,
      key,
    ],
    [
      `INSERT INTO ${BRANCH_MESSAGES}
        SELECT $3::TEXT, (SELECT coalesce(max(position), 0) FROM ${OF_CONVERSATION} AND position < ${START}), m.*
        FROM ${MESSAGES} m WHERE ${FROM_START} AND EXISTS (SELECT 1 FROM ${MESSAGES} WHERE ${FROM_START} AND (parts::TEXT <> '[]' OR chunks <> ''))`,
      [...key, newRequestId()],
    ],
  ];
  if (isEdited)
    statements.push([
      `UPDATE ${MESSAGES} SET position = SNOWFLAKE_ID() WHERE ${BY_KEY}`,
      key,
    ]);
  return statements;
}

/** Moves a branch to the end of the conversation. Fails unless the conversation ends with the branch's parent. */
export function restore(
  conversation: string,
  branch: string,
): TransactionStatement[] {
  const key = [conversation, branch];
  return [
    guard(
      `max(parent) = (SELECT coalesce(max(position), 0) FROM ${OF_CONVERSATION})`,
      BY_BRANCH,
      key,
      BRANCH_MESSAGES,
    ),
    [
      `INSERT INTO ${MESSAGES} SELECT * EXCLUDE (branch, parent) FROM ${BRANCH_MESSAGES} WHERE ${BY_BRANCH}`,
      key,
    ],
    [`DELETE FROM ${BRANCH_MESSAGES} WHERE ${BY_BRANCH}`, key],
  ];
}

/** Deletes the branches that continue a deleted message. With `isAll`, an empty conversation loses all its branches. */
export function prune(
  conversation: string,
  isAll: boolean,
): TransactionStatement[] {
  const all = `DELETE FROM ${BRANCH_MESSAGES} WHERE conversation_id = $1`;
  const unreachable = `${all} AND parent NOT IN (
    WITH RECURSIVE reachable (position) AS (
      (SELECT position FROM ${OF_CONVERSATION} UNION ALL SELECT 0::BIGINT)
      UNION
      SELECT b.position FROM ${BRANCH_MESSAGES} b JOIN reachable r ON b.parent = r.position WHERE b.conversation_id = $1)
    SELECT position FROM reachable)`;
  const ifEmpty = `${all} AND NOT EXISTS (SELECT 1 FROM ${OF_CONVERSATION})`;
  const statements = isAll ? [ifEmpty, unreachable] : [unreachable];
  return statements.map((sql) => [sql, [conversation]]);
}
