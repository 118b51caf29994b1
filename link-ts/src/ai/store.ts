// The contract between `useSyncedChat` and the transport. It imports nothing, so that `kalam-link/react` works without
// the AI SDK, and a worker without React.

/** The members of `useChat`'s result that the transport uses. */
export interface ChatHelpers {
  id: string;
  status: string;
  error: Error | undefined;
  // biome-ignore lint/suspicious/noExplicitAny: each application has its own message type.
  setMessages(update: (messages: any[]) => any[]): void;
  sendMessage(
    message: undefined,
    options: { metadata: unknown },
  ): Promise<void>;
  stop(): Promise<void>;
  clearError(): void;
}

/**
 * A question or an edit that could not be stored.
 *
 * @example
 * ```ts
 * const draftOf = (unsent: UnsentMessage[]) => unsent.map(({ text }) => text).join("\n");
 * ```
 */
export interface UnsentMessage {
  text: string;
  /** All parts of the message, including its files. */
  parts: readonly { type: string }[];
  /** Removes the messages of this request from `unsent`, and from the outbox's rejected writes. */
  dismiss: () => void;
}

/**
 * The members that `useSyncedChat` adds to those of `useChat`, or replaces.
 *
 * @example
 * ```ts
 * const atTop = ({ hasMore, loadMore }: StoredChat<MessageRow>) => hasMore && loadMore();
 * ```
 */
export interface StoredChat<R> {
  /** The loaded rows of `ai.messages`, oldest first. Unlike `messages`, they include empty answers. */
  rows: readonly R[];
  /** Whether the first page is loading. */
  isLoading: boolean;
  /** Whether there may be older messages. */
  hasMore: boolean;
  /** Loads a page of older messages. */
  loadMore: () => void;
  /** Stops the conversation's answers on all devices, and keeps what this device shows. */
  stop: () => Promise<void>;
  /** Returns the number of a message's versions, and the index of the current one, oldest first. Without `branches`, there is one. */
  branchesOf: (messageId: string) => { index: number; count: number };
  /** Shows another version of a message on all devices, with the messages that follow that version. Stops running answers. */
  selectBranch: (messageId: string, index: number) => Promise<void>;
  /** Permanently deletes a message, the later messages, and the branches that continue them. */
  deleteFrom: (messageId: string) => Promise<void>;
  /** The questions and edits that could not be stored. Put their text back into the input. With an outbox, those that the server has rejected survive a reload. */
  unsent: readonly UnsentMessage[];
  /** The error of a request or of the live query, or the reason why the last answer has failed. */
  error: Error | undefined;
  clearError: () => void;
}

/** The state of a conversation at one time. */
export interface ChatSnapshot<R> extends StoredChat<R> {
  /** The chat's `status` between requests. A stored failure leaves it `ready`, because apps disable their input otherwise. */
  idleStatus: "ready" | "error";
}

/** A transport that creates external stores for React. */
export interface ChatSource<R> {
  storeOf(chat: ChatHelpers): {
    subscribe(listener: () => void): () => void;
    state(): ChatSnapshot<R>;
  };
}
