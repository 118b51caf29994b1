// Keeps the state of one `useChat` equal to the rows of its conversation. Finished messages are set directly. The running
// answer goes through a request of the AI SDK on every device, so that its status and callbacks work as over HTTP.
import {
  type ChatTransport,
  generateId,
  isToolUIPart,
  type UIMessage,
  type UIMessageChunk,
} from "ai";
import type { KalamClient } from "kalam-link";
import { newRequestId } from "../request-id.js";
import { AnswerStream } from "./answer-stream.js";
import { ChatFiles, isStored, mapFiles } from "./files.js";
import { History } from "./history.js";
import { FAILED, isUnfinished, type MessageRow, toMessage } from "./rows.js";
import type { ChatHelpers, StoredChat } from "./store.js";
import {
  ChatWrites,
  type Columns,
  type RequestKey,
  type Submission,
} from "./writes.js";

export type SendOptions = Parameters<
  ChatTransport<UIMessage>["sendMessages"]
>[0];

/** The columns whose change replaces a message. Until then, it keeps its identity and its unsent tool results. */
const VERSION = ["parts", "metadata", "status", "request_id", "position"];

export class Conversation {
  readonly #client: KalamClient;
  readonly #chat: ChatHelpers;
  readonly #files: ChatFiles;
  readonly #history: History;
  readonly #writes: ChatWrites;
  /** The stored messages that the chat has received, each with its row, or `undefined` if it must be replaced. */
  readonly #shown = new Map<string, MessageRow | undefined>();
  /** The requests that this device has stopped or removed, which their rows may not show yet. */
  readonly #ended = new Set<unknown>();
  #answer: AnswerStream | undefined;
  /** The request whose callbacks are still due, even if it has finished. */
  #awaited: RequestKey | undefined;
  /** The answer whose closed stream the AI SDK may still be reading. */
  #draining: string | undefined;
  /** The `metadata` that marks the next request as one that only follows a row. */
  #following: { row: MessageRow; messages: UIMessage[] } | undefined;
  /** This device's last request, whose row may not have arrived yet. */
  #submitted: Submission | undefined;
  #pauses = 0;
  #error: Error | undefined;
  /** The last failed request, and its error until that is cleared. */
  #failure: { request_id: unknown; error?: Error } | undefined;
  #listener: (() => void) | undefined;
  #state: StoredChat<MessageRow>;

  constructor(
    client: KalamClient,
    chat: ChatHelpers,
    pageSize: number,
    columns: Columns | undefined,
  ) {
    this.#client = client;
    this.#chat = chat;
    this.#files = new ChatFiles(client, chat.id);
    this.#history = new History(client, chat.id, pageSize, (replaced) => {
      // The last chunks can arrive together with the update that clears them.
      for (const row of replaced)
        if (row.status === "running" && isFor(row, this.#answer?.request))
          this.#answer?.advance(row);
      this.#sync();
    });
    this.#writes = new ChatWrites(client, chat.id, this.#files, columns);
    this.#state = this.#current();
  }

  readonly state = (): StoredChat<MessageRow> => this.#state;

  /** Starts the live query, and returns a function that closes it. The worker continues its answer. */
  open(listener: () => void): () => void {
    this.#listener = listener;
    this.#history.open();
    const removeListener = this.#client.onConnect(() => {
      for (const message of this.#messages()) this.#linkFiles(message);
    });
    return () => {
      this.#listener = undefined;
      removeListener();
      this.#history.close();
      this.#release();
      // The chat's next transport may belong to another user.
      this.#chat.setMessages((messages) =>
        messages.filter(({ id }) => !this.#shown.has(id)),
      );
      this.#shown.clear();
    };
  }

  send(options: SendOptions): ReadableStream<UIMessageChunk> {
    const following = options.metadata === this.#following && this.#following;
    this.#following = undefined;
    this.#release();
    if (!following) this.#clearOwnError();
    const answer = following
      ? new AnswerStream(following.row, this.#files)
      : this.#submit(options);
    this.#answer = answer;
    this.#awaited = answer.request;
    this.#draining = undefined;
    // `useChat` also aborts when it unmounts, so this is not Stop.
    options.abortSignal?.addEventListener("abort", () => {
      if (this.#answer === answer) void this.#interrupt();
    });
    if (following) {
      this.#chat.setMessages(() => following.messages);
      answer.isStored = true;
      if (following.row.status === "done") {
        answer.replayCalls(following.row);
        this.#finish(following.row);
      }
    }
    this.#sync();
    return answer.stream;
  }

  readonly #stop = async (): Promise<void> => {
    const own = this.#answer ? [this.#answer.request] : [];
    const others = this.#history.rows.filter(
      (row) => this.#isOpen(row) && row.id !== own[0]?.id,
    );
    const requests = [...own, ...others];
    this.#awaited = undefined;
    if (requests.length > 0)
      this.#writes
        .stop(requests, this.#messages())
        .catch((error) => this.#reject(error, requests));
    for (const { request_id } of requests) this.#ended.add(request_id);
    await this.#chat.stop();
  };

  readonly #loadMore = (): void => this.#history.loadMore();

  readonly #clearError = (): void => {
    this.#clearOwnError();
    this.#chat.clearError();
    this.#sync();
  };

  #clearOwnError(): void {
    this.#error = undefined;
    delete this.#failure?.error;
  }

  #submit(options: SendOptions): AnswerStream {
    const submission = this.#compare(options);
    const { request, removed, changed } = submission;
    const answer = new AnswerStream(request, this.#files);
    this.#submitted = submission;
    for (const { request_id } of removed)
      if (request_id) this.#ended.add(request_id);
    this.#writes
      .submit(submission)
      .then(async () => {
        // The request never appears if another device has continued or deleted the answer.
        if (!answer.isStored) await this.#client.sync();
        answer.isStored = true;
        this.#sync();
      })
      .catch((error) => {
        if (this.#answer === answer) void this.#interrupt(error);
        for (const { id } of [...removed, ...changed]) this.#shown.delete(id);
        this.#reject(error, removed);
      });
    return answer;
  }

  /** Returns the difference between a request's messages and the rows. Rows that this device has not seen are kept. */
  #compare({ messages, messageId, trigger, body }: SendOptions): Submission {
    const { rows } = this.#history;
    const isSubmit = trigger === "submit-message";
    const target =
      (isSubmit && messages.find(({ id }) => id === messageId)) ||
      messages.at(-1);
    const continued =
      isSubmit && target?.role === "assistant" ? target : undefined;
    const ids = new Set(messages.map(({ id }) => id));
    let isRemoved = false;
    const removed: RequestKey[] = rows.filter(({ id }, index) => {
      // An empty answer is not among the messages. It goes if its question is removed or asked again.
      const isOrphan =
        isRemoved ||
        (!continued && index > 0 && rows[index - 1]?.id === target?.id);
      isRemoved = !ids.has(id) && (this.#shown.has(id) || isOrphan);
      return isRemoved;
    });
    // A double click on Regenerate repeats a question before the row of the first request arrives.
    const last = this.#submitted;
    if (
      !continued &&
      last &&
      last.changed.at(-1)?.id === target?.id &&
      ![...messages, ...rows].some(({ id }) => id === last.request.id)
    )
      removed.push(last.request);
    const changed = messages.filter((message) => {
      if (message === target) return !continued;
      const row = rows.find(({ id }) => id === message.id);
      return (
        !row ||
        (row.status === "done" &&
          `${toolStates(message)}` !== `${toolStates(toMessage(row))}`)
      );
    });
    const request = {
      id: continued?.id ?? generateId(),
      request_id: newRequestId(),
    };
    return { request, body, rows, removed, changed, continued };
  }

  /** Reports a failed write, which has not ended its `requests` after all. */
  #reject(error: Error, requests: readonly RequestKey[]): void {
    for (const { request_id } of requests) this.#ended.delete(request_id);
    this.#error = error;
    this.#sync();
  }

  #sync(): void {
    if (!this.#listener) return;
    const { rows, error } = this.#history;
    const next = rows.find(
      (row) =>
        this.#isOpen(row) ||
        (row.status === "done" && isFor(row, this.#awaited)),
    );
    if (this.#answer) this.#advance(this.#answer, next);
    if (this.#pauses === 0) {
      this.#showMessages();
      if (next && !error && !this.#answer && !this.#following)
        this.#follow(next);
    }
    const last = rows.at(-1);
    if (last?.status !== "failed") {
      if (this.#failure?.error) this.#chat.clearError();
      this.#failure = undefined;
    } else if (this.#failure?.request_id !== last.request_id)
      this.#failure = {
        request_id: last.request_id,
        error: new Error(last.error ?? FAILED),
      };
    this.#state = this.#current();
    this.#listener?.();
  }

  #isOpen(row: MessageRow): boolean {
    return isUnfinished(row) && !this.#ended.has(row.request_id);
  }

  #advance(answer: AnswerStream, next: MessageRow | undefined): void {
    const { rows, error } = this.#history;
    const row = rows.find((row) => isFor(row, answer.request));
    answer.isStored ||= !!row;
    if (error) void this.#interrupt(error);
    else if (!answer.isStored) return;
    else if (row?.status === "failed")
      void this.#interrupt(new Error(row.error ?? FAILED));
    else if (!row || row !== next || !answer.advance(row))
      void this.#interrupt();
    else if (row.status === "done") this.#finish(row);
  }

  #finish(row: MessageRow): void {
    this.#answer?.close();
    this.#answer = this.#awaited = undefined;
    this.#draining = row.id;
    this.#shown.set(row.id, row);
    // Another answer may be waiting, which must not interrupt the last chunks.
    void this.#pause();
  }

  /** Aborts the current stream, after which its message is taken from the row again. */
  #release(error?: unknown): void {
    if (!this.#answer) return;
    this.#answer.abort(error);
    this.#outdate(this.#answer.request.id);
    this.#answer = undefined;
  }

  #interrupt(error?: unknown): Promise<void> {
    this.#release(error);
    return this.#pause(() => this.#answer || this.#chat.stop());
  }

  /** Leaves the chat alone until the AI SDK has handled the end of a stream, which takes it many microtasks. */
  async #pause(then?: () => unknown): Promise<void> {
    this.#pauses += 1;
    await new Promise((resolve) => setTimeout(resolve));
    await then?.();
    this.#pauses -= 1;
    this.#sync();
  }

  /** Starts a request that writes nothing. `resumeStream` would drop the parts that precede a tool's approval. */
  #follow(row: MessageRow): void {
    this.#awaited = row;
    if (this.#draining) {
      this.#outdate(this.#draining);
      this.#draining = undefined;
      void this.#interrupt();
      return;
    }
    const messages = this.#messages();
    this.#following = { row, messages };
    // The AI SDK continues the last message, unless another has a response to an approval. `send` restores the list.
    const others = messages.filter(
      (message) =>
        message.id !== row.id &&
        !toolStates(message).includes("approval-responded"),
    );
    this.#chat.setMessages(() => [...others, this.#toMessage(row)]);
    void this.#chat.sendMessage(undefined, { metadata: this.#following });
  }

  #showMessages(): void {
    const { rows } = this.#history;
    const before = this.#messages();
    const local = new Map(before.map((message) => [message.id, message]));
    const ids = new Set(rows.map(({ id }) => id));
    const isUnsent = ({ id }: UIMessage) =>
      !ids.has(id) && !this.#shown.has(id);
    const start = Math.max(
      before.findIndex(({ id }) => ids.has(id)),
      0,
    );
    const messages = [
      ...before.slice(0, start).filter(isUnsent),
      ...rows.flatMap((row) => this.#merge(row, local.get(row.id)) ?? []),
      ...before.slice(start).filter(isUnsent),
    ];
    for (const id of this.#shown.keys())
      if (!ids.has(id)) this.#shown.delete(id);
    if (
      messages.length !== before.length ||
      messages.some((message, index) => message !== before[index])
    )
      this.#chat.setMessages(() => messages);
  }

  /** Returns the message to show for a row. */
  #merge(row: MessageRow, local: UIMessage | undefined): UIMessage | undefined {
    // The application has removed the message, and its next request deletes the row.
    if (!local && this.#shown.has(row.id)) return undefined;
    const shown = this.#shown.get(row.id);
    const isCurrent =
      row.id === this.#answer?.request.id ||
      (isUnfinished(row) && !this.#isOpen(row)) ||
      (shown && VERSION.every((column) => shown[column] === row[column]));
    const message = isCurrent ? local : this.#toMessage(row);
    if (message && (isCurrent || message.parts.length > 0)) {
      this.#shown.set(row.id, isCurrent ? shown : row);
      return message;
    }
    this.#shown.delete(row.id);
  }

  #toMessage(row: MessageRow): UIMessage {
    const message = toMessage(row);
    message.parts = message.parts.map((part) =>
      part.type === "file" ? this.#files.known(part) : part,
    );
    this.#linkFiles(message);
    return message;
  }

  #linkFiles(message: UIMessage): void {
    if (!message.parts.some(isStored)) return;
    mapFiles(message, (part) => this.#files.link(part)).then(
      () => {
        this.#outdate(message.id);
        this.#sync();
      },
      // The next connection repeats the request.
      (error) => error?.retryable || this.#reject(error, []),
    );
  }

  #outdate(id: string): void {
    if (
      this.#shown.has(id) ||
      this.#messages().some((message) => message.id === id)
    )
      this.#shown.set(id, undefined);
  }

  /** Returns the chat's messages, which may be newer than the rendered ones. */
  #messages(): UIMessage[] {
    let current: UIMessage[] = [];
    this.#chat.setMessages((messages) => {
      current = messages;
      return messages;
    });
    return current;
  }

  #current(): StoredChat<MessageRow> {
    const { rows, isLoading, hasMore, error } = this.#history;
    return {
      rows,
      isLoading,
      hasMore,
      error: error ?? this.#error ?? this.#failure?.error,
      loadMore: this.#loadMore,
      stop: this.#stop,
      clearError: this.#clearError,
    };
  }
}

function isFor(row: MessageRow, request: RequestKey | undefined): boolean {
  return row.id === request?.id && row.request_id === request.request_id;
}

function toolStates({ parts }: UIMessage): string[] {
  return parts.filter(isToolUIPart).map(({ state }) => state);
}
