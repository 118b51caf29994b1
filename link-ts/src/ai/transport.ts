// The AI SDK's transport, which passes each request to its open conversation.
import type { ChatTransport, UIMessage, UIMessageChunk } from "ai";
import type { KalamClient, Row } from "kalam-link";
import { invalid } from "../build-statements.js";
import { Conversation, type SendOptions } from "./conversation.js";
import { ChatFiles } from "./files.js";
import { questionOf } from "./intents.js";
import { RouteRequests } from "./route-requests.js";
import { PAGE_SIZE } from "./rows.js";
import type { ChatHelpers } from "./store.js";
import { ChatWrites } from "./writes.js";

const CLAIM_TIMEOUT_MS = 30_000;

/** The transport that each chat has last used, by its `sendMessage`, which lasts as long as the chat. */
const lastTransports = new WeakMap<object, KalamChatTransport>();

/**
 * Options for a {@link KalamChatTransport}.
 *
 * @example
 * ```ts
 * const options: ChatTransportOptions = { pageSize: 20, columns: () => ({ language: navigator.language }) };
 * ```
 */
export interface ChatTransportOptions {
  /** The number of messages in the first page and in each page that `loadMore` adds. Defaults to 50. */
  pageSize?: number;
  /** Returns the values of your own columns for a user's message. */
  columns?: (message: UIMessage) => Row | Promise<Row>;
  /** The time after which `error` reports a request that no worker or route has started. Defaults to 30,000. With 0, it never does. */
  claimTimeoutMs?: number;
  /** Whether an edit or a regeneration keeps the replaced messages as a branch. Requires `kalam-link/ai/branches.sql`. */
  branches?: boolean;
  /** The URL of a route that calls {@link answerRequest}. Without it, a worker must answer. */
  api?: string;
  /** The function that posts to `api`, for example to add headers. Defaults to the global `fetch`. */
  fetch?: typeof fetch;
  /** The time without a write to an unfinished answer after which it is posted again. Defaults to 15,000. Keep it above the route's `leaseMs`. */
  repostMs?: number;
}

/**
 * A `ChatTransport` that stores messages for {@link answerChats} or {@link answerRequest}. Pass it to both `useChat` and `useSyncedChat`. With a
 * client from `kalam-link/offline`, it sends through the outbox.
 *
 * @example
 * ```ts
 * const transport = new KalamChatTransport(client);
 * ```
 */
export class KalamChatTransport implements ChatTransport<UIMessage> {
  readonly #client: KalamClient;
  readonly #options: ChatTransportOptions;
  readonly #open = new Map<string, Conversation>();
  /** The ids of all chats that have been mounted. */
  readonly #mounted = new Set<string>();

  constructor(client: KalamClient, options: ChatTransportOptions = {}) {
    this.#client = client;
    this.#options = options;
  }

  /** @hidden Keeps Vue from wrapping the object in a proxy, which would break its private fields. */
  get [Symbol.toStringTag](): string {
    return "KalamChatTransport";
  }

  /** @hidden Called by the AI SDK. */
  async sendMessages(
    options: SendOptions,
  ): Promise<ReadableStream<UIMessageChunk>> {
    const { chatId } = options;
    const conversation = this.#open.get(chatId);
    if (conversation?.owns(options)) return conversation.send(options);
    // The AI SDK calls the transport asynchronously, so a page can unmount between a question and its request.
    const intent = this.#mounted.has(chatId) && questionOf(options);
    if (!intent)
      throw invalid(`chat \`${chatId}\` has no mounted \`useSyncedChat\``);
    const files = new ChatFiles(this.#client, chatId);
    const writes = new ChatWrites(this.#client, chatId, files, this.#options);
    const failure = await writes.commit(intent.steps, true);
    if (failure) throw failure.error;
    this.#routeOf(chatId)?.submit(intent.key);
    return new ReadableStream({ start: (controller) => controller.close() });
  }

  /** @hidden Called by the AI SDK. There is nothing to resume, because `useSyncedChat` follows every answer. */
  async reconnectToStream(): Promise<null> {
    return null;
  }

  /** @hidden Called by `useSyncedChat`. */
  storeOf(chat: ChatHelpers) {
    const {
      pageSize = PAGE_SIZE,
      claimTimeoutMs = CLAIM_TIMEOUT_MS,
      columns,
      branches,
    } = this.#options;
    const conversation = new Conversation(this.#client, chat, {
      pageSize,
      claimTimeoutMs,
      columns,
      branches,
      route: this.#routeOf(chat.id),
    });
    const subscribe = (listener: () => void) => {
      // A request names only the id, so it could not be assigned to one of two hooks.
      if (this.#open.has(chat.id))
        throw invalid(`chat \`${chat.id}\` is already open on this transport`);
      this.#open.set(chat.id, conversation);
      this.#mounted.add(chat.id);
      // Another transport may belong to another user, who must neither see nor store this chat's unsent messages.
      if ((lastTransports.get(chat.sendMessage) ?? this) !== this) {
        chat.setMessages(() => []);
        chat.clearError();
      }
      lastTransports.set(chat.sendMessage, this);
      const close = conversation.open(listener);
      return () => {
        this.#open.delete(chat.id);
        close();
      };
    };
    return { subscribe, state: conversation.snapshot };
  }

  #routeOf(id: string): RouteRequests | undefined {
    const { api } = this.#options;
    return api === undefined
      ? undefined
      : new RouteRequests(this.#client, id, { ...this.#options, api });
  }
}
