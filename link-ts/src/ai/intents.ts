// Derives the intent of a request: the few steps that the user wants, relative to the rows that the device has shown.
// A device never sends its view, so an outdated view cannot overwrite what other devices have stored.
import { generateId, isToolUIPart, type UIMessage } from "ai";
import { newRequestId } from "../request-id.js";
import {
  isUnfinished,
  type MessageRow,
  type RequestKey,
  toJson,
} from "./rows.js";
import type { ChatView, Part } from "./view.js";

/** One part of an intent. The steps of an intent commit atomically. */
export type Step =
  /** Fails unless the conversation ends with these rows and requests. Without rows, it must be empty. */
  | { type: "expectTail"; rows: readonly MessageRow[] }
  /** Fails if one of the rows has changed. */
  | { type: "expectUnchanged"; rows: readonly MessageRow[] }
  /**
   * With `isAll`, the rows are all that are loaded, and the first message's branches are deleted too. With `hasOlder`, so are
   * the rows that are not loaded. Without it, an earlier row is another device's, which this one has not seen.
   */
  | {
      type: "delete";
      rows: readonly MessageRow[];
      isAll?: boolean;
      hasOlder?: boolean;
    }
  /** Copies the row `id` and its successors to a branch. With `isEdited`, that row becomes a new version. */
  | { type: "archive"; id: string; isEdited: boolean }
  /** Replaces the last `rows` with a branch. It has no patches, because the device lacks the branch's messages. */
  | { type: "select"; rows: readonly MessageRow[]; branch: string }
  /** Without `isEdited`, it writes only the application's own columns. */
  | { type: "update"; message: UIMessage; isEdited: boolean }
  /** Stores the results of the tool calls at `indexes`, unless they already have one. */
  | { type: "settle"; row: MessageRow; message: UIMessage; indexes: number[] }
  /** Inserts an initial message, which stays only in a conversation without other messages. */
  | { type: "seed"; message: UIMessage }
  | { type: "insert"; message: UIMessage }
  /** Inserts an answer that waits for a worker. `message` is its beginning. */
  | { type: "request"; key: RequestKey; body: unknown; message?: UIMessage }
  /** Requests more of an answer, unless another device has done so. */
  | { type: "continue"; key: RequestKey; body: unknown; row: MessageRow }
  /** Stops an unfinished request. `message` is the answer so far. */
  | { type: "stop"; key: RequestKey; message?: UIMessage };

/** The fields of the AI SDK's request that determine its intent. */
export interface Request {
  trigger: string;
  messageId: string | undefined;
  messages: UIMessage[];
  body?: object | undefined;
}

export interface Intent {
  /** The request for an answer. */
  key: RequestKey;
  steps: Step[];
}

/** The states of a tool call that can still receive a result. */
const OPEN_STATES = [
  "input-available",
  "approval-requested",
  "approval-responded",
];

/** Returns the intent of a request. Its *target* is the question to answer, or the answer to continue. */
export function intentOf(
  request: Request,
  view: ChatView,
  { hasBranches, hasMore }: { hasBranches: boolean; hasMore: boolean },
): Intent {
  const { trigger, messageId, body } = request;
  // Only the worker may choose a system prompt.
  const messages = request.messages.filter(({ role }) => role !== "system");
  const isSubmit = trigger === "submit-message";
  const target =
    (isSubmit && messages.find(({ id }) => id === messageId)) ||
    messages.at(-1);
  const continued = isSubmit && target?.role === "assistant" && target;
  const key = {
    id: continued ? continued.id : generateId(),
    request_id: newRequestId(),
  };
  const { rows } = view;
  const row = rows.find(({ id }) => id === target?.id);
  const asked = continued ? undefined : row;
  const { inner, tail } = removedRows(messages, view, asked);
  const changes = messages.flatMap((message) => changesOf(message, view));
  const edited = rows.filter(({ id }) =>
    changes.some((step) => step.type === "update" && step.message.id === id),
  );
  const unstored = messages.filter(
    (message) => message !== target && !view.has(message.id),
  );
  const inserts = (type: "seed" | "insert", origin: string) =>
    unstored
      .filter(({ id }) => view.originOf(id) === origin)
      .map((message) => ({ type, message }));

  const steps: Step[] = [];
  // An initial message that is asked again may be stored already, with an answer that this device has not seen.
  const isInitial = !!target && view.isInitial(target.id);
  if (asked || tail[0] || isInitial)
    steps.push({ type: "expectTail", rows: asked ? [asked, ...tail] : tail });
  if (inner[0] || edited[0])
    steps.push({ type: "expectUnchanged", rows: [...inner, ...edited] });
  // Regenerating the oldest loaded message also leaves an empty list.
  const isAll = tail.length === rows.length && (isSubmit || !!target);
  // An edit or a regeneration keeps what it replaces. What the application has removed is deleted.
  const isEdited = isSubmit && !!asked && edited.includes(asked);
  const replaced = isEdited
    ? asked
    : (asked || !(isSubmit || target)) && tail[0];
  if (hasBranches && replaced) {
    // The branch must not get a parent that is about to be deleted.
    if (inner[0]) steps.push({ type: "delete", rows: inner.splice(0) });
    steps.push({ type: "archive", id: replaced.id, isEdited });
  }
  if (inner[0] || tail[0])
    steps.push({
      type: "delete",
      rows: [...inner, ...tail],
      isAll,
      hasOlder: isAll && hasMore,
    });
  steps.push(
    ...changes,
    ...inserts("seed", "initial"),
    ...inserts("insert", "draft"),
  );
  if (continued)
    steps.push(
      row
        ? { type: "continue", key, body, row }
        : { type: "request", key, body, message: continued },
    );
  else {
    if (target && !row)
      steps.push({ type: isInitial ? "seed" : "insert", message: target });
    else if (target?.role === "user" && !edited.includes(row as MessageRow))
      steps.push({ type: "update", message: target, isEdited: false });
    steps.push({ type: "request", key, body });
  }
  return { key, steps };
}

/** Returns the intent of a request whose chat has unmounted, if that is a new question. Nothing else is safe without a view. */
export function questionOf({
  trigger,
  messageId,
  messages,
  body,
}: Request): Intent | undefined {
  const message = messages.at(-1);
  if (trigger !== "submit-message" || messageId || message?.role !== "user")
    return;
  const key = { id: generateId(), request_id: newRequestId() };
  const steps: Step[] = [
    { type: "insert", message },
    { type: "request", key, body },
  ];
  return { key, steps };
}

/** Returns the steps that delete the last rows. */
export function deletionOf(rows: readonly MessageRow[]): Step[] {
  return [
    { type: "expectTail", rows },
    { type: "delete", rows },
  ];
}

/** Returns the steps that exchange the last rows, of which `id` is the first, with a branch. */
export function selectionOf(
  rows: readonly MessageRow[],
  id: string,
  branch: string,
): Step[] {
  return [
    { type: "expectTail", rows },
    { type: "archive", id, isEdited: false },
    { type: "select", rows, branch },
  ];
}

/** Returns the rows whose messages the application has removed. `tail` has those after the last remaining row. */
function removedRows(
  messages: readonly UIMessage[],
  view: ChatView,
  asked: MessageRow | undefined,
) {
  const { rows } = view;
  const ids = new Set(messages.map(({ id }) => id));
  // An empty answer is not among the messages. It goes if its question is removed or asked again.
  let isOrphan = !rows.some(({ id }) => ids.has(id)) && view.hasVisibleRows;
  let tailStart = 0;
  const removed = rows.filter((row, index) => {
    const isRemoved = !ids.has(row.id) && (isOrphan || view.isVisible(row.id));
    isOrphan = isRemoved || row === asked;
    if (!isRemoved) tailStart = index + 1;
    return isRemoved;
  });
  const tail = rows.slice(tailStart);
  return { inner: removed.slice(0, removed.length - tail.length), tail };
}

/** Returns the step for the difference between a finished message and the row from which it was shown. */
function changesOf(message: UIMessage, view: ChatView): Step[] {
  const shown = view.baseOf(message);
  if (!shown || isUnfinished(shown.row)) return [];
  const { row, stored, local, isComplete } = shown;
  const indexes: number[] = [];
  let isEdited =
    stored.parts.length !== local.parts.length ||
    !isEqual(stored.metadata, local.metadata);
  for (const [index, part] of stored.parts.entries()) {
    const own = local.parts[index];
    if (isResultOf(own, part)) indexes.push(index);
    else isEdited ||= !hasFields(own, part) && !view.isLateResult(message, own);
  }
  // A message whose stream has not ended differs from its row without an edit.
  if (isEdited && isComplete) return [{ type: "update", message, isEdited }];
  return indexes.length > 0 ? [{ type: "settle", row, message, indexes }] : [];
}

function isResultOf(own: Part | undefined, call: Part): boolean {
  return (
    !!own &&
    isToolUIPart(own) &&
    isToolUIPart(call) &&
    own.toolCallId === call.toolCallId &&
    OPEN_STATES.includes(call.state) &&
    own.state !== call.state &&
    /^output-|-responded$/.test(own.state)
  );
}

/** Other fields are ignored, because this device's AI SDK may add some that the worker has not stored. */
function hasFields(own: object | undefined, stored: object): boolean {
  return Object.entries(stored).every(([name, value]) =>
    isEqual(value, Object(own)[name]),
  );
}

/** Compares two values as JSON, in which the order of keys has no meaning. */
function isEqual(a: unknown, b: unknown): boolean {
  return a === b || canonical(a) === canonical(b);
}

function canonical(value: unknown): string {
  return JSON.stringify(JSON.parse(toJson(value) ?? "null"), (_, item) =>
    item?.constructor === Object
      ? Object.fromEntries(
          Object.entries(item).sort(([a], [b]) => (a < b ? -1 : 1)),
        )
      : item,
  );
}
