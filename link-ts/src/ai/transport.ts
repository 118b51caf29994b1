// The AI SDK's transport, which passes each request to its open conversation.
import type { ChatTransport, UIMessage, UIMessageChunk } from "ai";
import type { KalamClient, Row } from "kalam-link";
import { invalid } from "../build-statements.js";
import { Conversation, type SendOptions } from "./conversation.js";
import type { ChatHelpers } from "./store.js";

const PAGE_SIZE = 50;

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
}

/**
 * A `ChatTransport` that stores messages for {@link answerChats}. Pass it to both `useChat` and `useSyncedChat`. With a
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

  constructor(client: KalamClient, options: ChatTransportOptions = {}) {
    this.#client = client;
    this.#options = options;
  }

  /** @hidden Called by the AI SDK. */
  async sendMessages(
    options: SendOptions,
  ): Promise<ReadableStream<UIMessageChunk>> {
    const conversation = this.#open.get(options.chatId);
    if (!conversation)
      throw invalid(
        `chat \`${options.chatId}\` has no mounted \`useSyncedChat\``,
      );
    return conversation.send(options);
  }

  /** @hidden Called by the AI SDK. There is nothing to resume, because `useSyncedChat` follows every answer. */
  async reconnectToStream(): Promise<null> {
    return null;
  }

  /** @hidden Called by `useSyncedChat`. */
  storeOf(chat: ChatHelpers) {
    const { pageSize = PAGE_SIZE, columns } = this.#options;
    const conversation = new Conversation(
      this.#client,
      chat,
      pageSize,
      columns,
    );
    const subscribe = (listener: () => void) => {
      // A request names only the id, so it could not be assigned to one of two hooks.
      if (this.#open.has(chat.id))
        throw invalid(`chat \`${chat.id}\` is already open on this transport`);
      this.#open.set(chat.id, conversation);
      const close = conversation.open(listener);
      return () => {
        this.#open.delete(chat.id);
        close();
      };
    };
    return { subscribe, state: conversation.state };
  }
}
