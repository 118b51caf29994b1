// Shows rows as the messages of one `useChat`, and remembers which rows those were. Intents are relative to that view.
import { isToolUIPart, type UIMessage } from "ai";
import { type ChatFiles, replaceFiles } from "./files.js";
import type { Step } from "./intents.js";
import { type MessageRow, toMessage } from "./rows.js";
import type { ChatHelpers } from "./store.js";

export type Part = UIMessage["parts"][number];

/**
 * The reason why a message has no row, which decides what happens to it:
 *
 * - `initial`: the chat had it before its rows loaded. It may come from an outdated cache, so rows replace it.
 * - `draft`: the application has added it, or its write has failed for another reason than its content. The next request
 *   stores it.
 * - `rejected`: the server has rejected it. It stays until the next request, which sends it only as its target.
 * - `stored`: it has had a row. It disappears with that row, and never comes back.
 */
export type Origin = "initial" | "draft" | "rejected" | "stored";

interface ShownRow {
  row: MessageRow;
  /** Whether the chat has had a message for the row. An empty answer has none. */
  isVisible: boolean;
  /** Whether that message had the row's content. Otherwise, it is streaming or must be replaced. */
  isComplete: boolean;
}

/** The columns whose change replaces a message. Until then, it keeps its identity and its unsent changes. */
const VERSION = ["parts", "metadata", "status", "request_id", "position"];

export function isSameVersion(a: MessageRow, b: MessageRow): boolean {
  return a.id === b.id && VERSION.every((column) => a[column] === b[column]);
}

export class ChatView {
  readonly #chat: ChatHelpers;
  readonly #files: ChatFiles;
  readonly #onMissingLinks: (message: UIMessage) => void;
  /** The rows by id, oldest first. */
  #shown = new Map<string, ShownRow>();
  readonly #origins = new Map<string, Origin>();
  /** The tool calls that a row has settled while this device still had them open. */
  readonly #overtaken = new Set<string>();
  #isLoaded = false;

  constructor(
    chat: ChatHelpers,
    files: ChatFiles,
    onMissingLinks: (message: UIMessage) => void,
  ) {
    this.#chat = chat;
    this.#files = files;
    this.#onMissingLinks = onMissingLinks;
  }

  /** The chat's messages, which may be newer than the rendered ones. */
  get messages(): UIMessage[] {
    let current: UIMessage[] = [];
    this.#chat.setMessages((messages) => {
      current = messages;
      return messages;
    });
    return current;
  }

  get rows(): MessageRow[] {
    return [...this.#shown.values()].map(({ row }) => row);
  }

  get hasVisibleRows(): boolean {
    return [...this.#shown.values()].some(({ isVisible }) => isVisible);
  }

  has(id: string): boolean {
    return this.#shown.has(id);
  }

  isVisible(id: string): boolean {
    return !!this.#shown.get(id)?.isVisible;
  }

  originOf(id: string): Origin {
    return this.#origins.get(id) ?? (this.#isLoaded ? "draft" : "initial");
  }

  /** Returns whether a message is known to be initial. One that a request has just added is not. */
  isInitial(id: string): boolean {
    return this.#origins.get(id) === "initial";
  }

  /** Returns whether a part is this device's result for a call that another device has settled first. */
  isLateResult({ id }: UIMessage, part: Part | undefined): boolean {
    return (
      !!part && isToolUIPart(part) && this.#overtaken.has(id + part.toolCallId)
    );
  }

  /** Returns a message and its row's message, with comparable file URLs. */
  baseOf(message: UIMessage) {
    const shown = this.#shown.get(message.id);
    return (
      shown && {
        ...shown,
        stored: this.#withLinks(toMessage(shown.row)),
        local: this.#withLinks(message),
      }
    );
  }

  open(): void {
    for (const { id } of this.messages)
      if (!this.#origins.has(id)) this.#origins.set(id, "initial");
  }

  /** Removes the stored messages from the chat. */
  close(): void {
    this.#chat.setMessages((messages) =>
      messages.filter(({ id }) => this.#origins.get(id) !== "stored"),
    );
    this.#shown.clear();
    this.#isLoaded = false;
  }

  /** Updates the chat. The message with the id `streaming` is left to the AI SDK. */
  show(
    rows: readonly MessageRow[],
    isLoading: boolean,
    streaming?: string,
  ): void {
    const before = this.messages;
    const local = new Map(before.map((message) => [message.id, message]));
    const previous = this.#shown;
    this.#shown = new Map();
    const stored = rows.flatMap((row) => {
      const { id } = row;
      const own = local.get(id);
      return this.#merge(row, previous.get(id), own, id === streaming) ?? [];
    });
    const isUnsent = ({ id, role }: UIMessage) => {
      const origin = this.originOf(id);
      if (origin === "initial") this.#origins.set(id, origin);
      return (
        origin !== "stored" &&
        (origin !== "initial" || role === "system" || rows.length === 0)
      );
    };
    const first = before.findIndex(({ id }) => this.has(id));
    const isBefore = ({ role }: UIMessage, index: number) =>
      index < first || (first < 0 && role === "system");
    const messages = [
      ...before.filter(isBefore).filter(isUnsent),
      ...stored,
      ...before.filter((one, index) => !isBefore(one, index)).filter(isUnsent),
    ];
    this.#isLoaded ||= !isLoading;
    if (
      messages.length !== before.length ||
      messages.some((message, index) => message !== before[index])
    )
      this.#chat.setMessages(() => messages);
  }

  /** Takes the rows that this device's intent leads to as those of its messages, and drops the rejected messages. */
  assume(rows: readonly MessageRow[]): void {
    const { messages } = this;
    const previous = this.#shown;
    this.#shown = new Map();
    for (const row of rows) {
      const isVisible = messages.some(({ id }) => id === row.id);
      const { isComplete = true } = previous.get(row.id) ?? {};
      this.#remember({ row, isVisible, isComplete });
    }
    for (const [id, origin] of this.#origins)
      if (origin === "rejected") this.#origins.set(id, "stored");
    // The request has not stored these results, so the screen must not keep them.
    for (const message of messages)
      if (message.parts.some((part) => this.isLateResult(message, part)))
        this.outdate(message.id);
  }

  /** Keeps the new messages of a failed intent on the screen. Its other changes disappear with its patches. */
  restore(steps: readonly Step[], rejected: readonly Step[]): void {
    for (const step of steps) {
      if (step.type !== "seed" && step.type !== "insert") continue;
      const origin = step.type === "seed" ? "initial" : "draft";
      const { id } = step.message;
      this.#origins.set(id, rejected.includes(step) ? "rejected" : origin);
      this.#shown.delete(id);
    }
  }

  /** Records that the AI SDK has built the whole message of a row. */
  complete(row: MessageRow): void {
    if (this.has(row.id))
      this.#remember({
        row,
        isVisible: this.isVisible(row.id),
        isComplete: true,
      });
  }

  /** Makes the next update replace a message with that of its row. */
  outdate(id: string): void {
    const shown = this.#shown.get(id);
    if (shown) shown.isComplete = false;
  }

  toMessage(row: MessageRow): UIMessage {
    const message = this.#withLinks(toMessage(row));
    if (message.parts.some(this.#files.needsLink))
      this.#onMissingLinks(message);
    return message;
  }

  /** Adds the links that have arrived to a message, and keeps its unsent changes. */
  relink(id: string): void {
    this.#chat.setMessages((messages) =>
      messages.map((one) => (one.id === id ? this.#withLinks(one) : one)),
    );
  }

  /** Remembers a row, and returns its message, if it has one. */
  #merge(
    row: MessageRow,
    shown: ShownRow | undefined,
    own: UIMessage | undefined,
    isStreaming: boolean,
  ): UIMessage | undefined {
    const isCurrent = !!shown?.isComplete && isSameVersion(shown.row, row);
    if (!own && shown?.isVisible) {
      // The application has removed the message. Its next request deletes the row, if that is still the one it saw.
      this.#remember(
        isCurrent || !shown.isComplete ? { ...shown, row } : shown,
      );
      return;
    }
    if (isStreaming || isCurrent) {
      this.#remember({ row, isVisible: !!own, isComplete: !isStreaming });
      return own;
    }
    const message = this.toMessage(row);
    if (own) this.#noteOvertaken(own, message);
    const isVisible = message.parts.length > 0;
    this.#remember({ row, isVisible, isComplete: true });
    return isVisible ? message : undefined;
  }

  #noteOvertaken(own: UIMessage, next: UIMessage): void {
    const settled = next.parts
      .filter(isToolUIPart)
      .filter(({ state }) => state.startsWith("output-"));
    for (const { state, toolCallId } of own.parts.filter(isToolUIPart))
      if (
        state === "input-available" &&
        settled.some((part) => part.toolCallId === toolCallId)
      )
        this.#overtaken.add(own.id + toolCallId);
  }

  #remember(shown: ShownRow): void {
    this.#shown.set(shown.row.id, shown);
    this.#origins.set(shown.row.id, "stored");
  }

  #withLinks(message: UIMessage): UIMessage {
    return replaceFiles(message, (part) => this.#files.known(part));
  }
}
