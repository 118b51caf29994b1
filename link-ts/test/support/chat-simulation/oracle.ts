// The rules of a conversation, on a list in memory. The simulation compares rows, screens and prompts with this list.
import { getToolName, isToolUIPart, type UIMessage } from "ai";

/** The text that the simulation's CHECK constraint rejects. */
export const FORBIDDEN = "forbidden";

/** A message of the current branch. Entries are immutable, so a device's outdated view is an earlier list. */
export interface Entry {
  /** A name that lasts as long as the message. For a question, it is the id. */
  readonly key: string;
  readonly role: string;
  readonly content: readonly string[];
  /** The number of the intent that last requested this answer. */
  readonly request?: number;
  /** The number of the intent that last wrote the message. A device does not know it for its unconfirmed writes. */
  readonly revision?: number | undefined;
  /** Whether the device has not seen the end of this answer. */
  readonly isUnfinished?: boolean;
}

export type Branch = readonly Entry[];

/** What a user wants. `seen` is the branch on the device at that time. */
export interface Intent {
  number: number;
  seen: Branch;
  /** The key of the first message that must still have the successors in `seen`. */
  anchor?: string | undefined;
  deleted?: readonly string[];
  edited?: { key: string; content: readonly string[] };
  result?: { key: string; call: string };
  added?: readonly Entry[];
  /** Whether the answer with the result continues. Otherwise, the intent requests a new answer. */
  continues?: boolean;
}

export type Outcome =
  | { type: "accepted"; branch: Branch }
  | { type: "outdated" }
  | { type: "rejected"; key: string };

/** Returns the texts and tool calls of a message. */
export function contentOf({ parts }: UIMessage): string[] {
  return parts.flatMap((part) => {
    if (part.type === "text") return part.text;
    if (!isToolUIPart(part)) return [];
    const result =
      part.state === "approval-responded"
        ? part.approval.approved
        : part.output;
    return [getToolName(part), part.state, result ?? []].flat().join(" ");
  });
}

export const isOpenCall = (call = "") =>
  / (approval-requested|input-available)$/.test(call);

/** Returns the outcome of an intent that reaches the server, after its answer has ended. */
export function commit(branch: Branch, intent: Intent): Outcome {
  if (isOutdated(branch, intent)) return { type: "outdated" };
  const rejected = intent.added?.find(({ content }) =>
    content.includes(FORBIDDEN),
  );
  if (rejected) return { type: "rejected", key: rejected.key };
  const next = apply(branch, intent, intent.number).map((entry, index, all) =>
    entry.isUnfinished ? answer(entry, all.slice(0, index)) : entry,
  );
  return { type: "accepted", branch: next };
}

/** Returns the branch that a device assumes until it receives the rows. */
export function assume(intent: Intent): Branch {
  return apply(intent.seen, intent, undefined);
}

/** Returns the branch after a restore of `saved`, which writes only the messages that differ. */
export function restore(
  branch: Branch,
  saved: Branch,
  revision: number,
): Branch {
  const stateOf = ({ key, request, content }: Entry) =>
    `${key}:${request}:${content}`;
  return saved.map(
    (old) =>
      branch.find((entry) => stateOf(entry) === stateOf(old)) ?? {
        ...old,
        revision,
      },
  );
}

function isOutdated(branch: Branch, intent: Intent): boolean {
  const { seen, anchor, deleted = [], edited } = intent;
  const from = (list: Branch) => {
    const index = list.findIndex(({ key }) => key === anchor);
    return index < 0 ? [] : list.slice(index);
  };
  const names = (list: Branch) =>
    list.map(({ key, request }) => `${key}:${request}`).join();
  if (names(from(branch)) !== names(from(seen))) return true;
  const isWritten = (entry: Entry) =>
    entry.key === edited?.key ||
    (deleted.includes(entry.key) && !from(seen).includes(entry));
  return seen.filter(isWritten).some((old) => {
    const now = branch.find(({ key }) => key === old.key);
    if (!now || now.request !== old.request) return true;
    if (old.isUnfinished) return false;
    return old.revision === undefined
      ? `${now.content}` !== `${old.content}`
      : now.revision !== old.revision;
  });
}

function apply(
  branch: Branch,
  { number, seen, deleted, edited, result, added = [], continues }: Intent,
  revision: number | undefined,
): Branch {
  const request = { request: number, revision, isUnfinished: true };
  const change = (entry: Entry): Entry => {
    if (entry.key === edited?.key) return { ...entry, ...edited, revision };
    const old = seen.find(({ key }) => key === result?.key);
    if (!result || entry.key !== old?.key || entry.request !== old.request)
      return entry;
    // The first result takes precedence.
    const settled = isOpenCall(entry.content[0])
      ? { ...entry, content: [result.call], revision }
      : entry;
    return continues ? { ...settled, ...request } : settled;
  };
  const empty = { key: `answer-${number}`, role: "assistant", content: [] };
  return [
    ...branch.filter(({ key }) => !deleted?.includes(key)).map(change),
    ...added.map((entry) => ({ ...entry, revision })),
    ...(continues ? [] : [{ ...empty, ...request }]),
  ];
}

/** Returns the entry with the output of the scripted model in ai-model.ts. */
function answer(entry: Entry, history: Branch): Entry {
  const topic = history.filter(({ role }) => role === "user").at(-1)
    ?.content[0];
  const text = `About ${topic}:\n"😀" end`;
  const [call] = entry.content;
  const outputs: Record<string, string[]> = {
    weather: ["weather output-available fine", text],
    pay: ["pay approval-requested"],
    locate: ["locate input-available"],
    "wrong key": [],
    "rate limit": [],
    endless: ["About endless"],
  };
  const content = call
    ? [
        call
          .replace("approval-responded true", "output-available fine")
          .replace("approval-responded false", "output-denied"),
        text,
      ]
    : (outputs[topic ?? ""] ?? [text]);
  return { ...entry, content, isUnfinished: false };
}
