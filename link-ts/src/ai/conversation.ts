// The state machine that connects one `useChat` to its conversation. Finished messages are set directly. The running
// answer goes through a request of the AI SDK on every device, so that its status and callbacks work as over HTTP.
import {
  type ChatTransport,
  isToolUIPart,
  type UIMessage,
  type UIMessageChunk,
} from "ai";
import type { KalamClient } from "kalam-link";
import { invalid } from "../build-statements.js";
import { AnswerStream } from "./answer-stream.js";
import { BranchList, type Version } from "./branch-list.js";
import { ChatErrors } from "./chat-errors.js";
import { ChatFiles, mapFiles } from "./files.js";
import { History } from "./history.js";
import { deletionOf, intentOf, type Step, selectionOf } from "./intents.js";
import { StoppedLogs } from "./open-logs.js";
import { applyPatches, type MessagePatch, patchesOf } from "./patches.js";
import type { RouteRequests } from "./route-requests.js";
import {
  FAILED,
  isFor,
  isUnfinished,
  type MessageRow,
  type RequestKey,
} from "./rows.js";
import type { ChatHelpers, ChatSnapshot } from "./store.js";
import { UnsentMessages } from "./unsent.js";
import { ChatView, isSameVersion } from "./view.js";
import { ChatWrites, type WriteOptions } from "./writes.js";

export type SendOptions = Parameters<
  ChatTransport<UIMessage>["sendMessages"]
>[0];

export interface ConversationOptions extends WriteOptions {
  pageSize: number;
  claimTimeoutMs: number;
  route: RouteRequests | undefined;
}

/**
 * What the AI SDK is doing with the conversation's answers. It reads one at a time.
 *
 * ```text
 *         open        unfinished row             send              row is done
 * closed ──────▶ idle ──────────────▶ attaching ──────▶ streaming ─────────────▶ draining
 *                 ▲                                         │                       │
 *                 │ one task later                          │ interrupted           │ read or interrupted
 *                 └────────────────── settling ◀────────────┴───────────────────────┘
 * ```
 *
 * The application's own request leads from every open state to `streaming`, and unmounting leads to `closed`.
 *
 * `due` is an interrupted request whose callbacks must still run. It is followed again, even if it has finished by then.
 */
type State =
  | { name: "closed"; due?: RequestKey | undefined }
  | { name: "idle"; due?: RequestKey | undefined }
  /** The AI SDK has been asked for a request that only follows `row`. This object is that request's `metadata`. */
  | { name: "attaching"; row: MessageRow; messages: UIMessage[] }
  /** The answer's row feeds the stream. */
  | { name: "streaming"; answer: AnswerStream }
  /** The stream is closed, but the AI SDK is still reading it. */
  | { name: "draining"; answer: AnswerStream; row: MessageRow }
  /** The chat is left alone while the AI SDK handles the end of a stream, which takes it many microtasks. */
  | { name: "settling"; due?: RequestKey | undefined };

/** The interval at which old links to files are renewed. */
const LINK_CHECK_MS = 600_000;

const nextTask = () => new Promise((resolve) => setTimeout(resolve));

export class Conversation {
  readonly #client: KalamClient;
  readonly #chat: ChatHelpers;
  readonly #files: ChatFiles;
  readonly #history: History;
  readonly #view: ChatView;
  readonly #writes: ChatWrites;
  readonly #errors: ChatErrors;
  readonly #unsent: UnsentMessages;
  readonly #logs: StoppedLogs;
  readonly #branches: BranchList | undefined;
  readonly #route: RouteRequests | undefined;
  /** The patches of each intent that the live query may not reflect yet, oldest first. */
  readonly #pending = new Set<MessagePatch[]>();
  /** The selection of a branch that the rows may not reflect yet. */
  #selecting: Promise<void> | undefined;
  #state: State = { name: "closed" };
  #snapshot: ChatSnapshot<MessageRow>;
  #listener = () => {};

  constructor(
    client: KalamClient,
    chat: ChatHelpers,
    { pageSize, claimTimeoutMs, route, ...options }: ConversationOptions,
  ) {
    this.#client = client;
    this.#chat = chat;
    this.#files = new ChatFiles(client, chat.id);
    this.#history = new History(client, chat.id, pageSize, (replaced) => {
      // The last chunks can arrive together with the update that clears them.
      const state = this.#state;
      if (state.name === "streaming")
        for (const row of replaced)
          if (row.status === "running" && isFor(row, state.answer.request))
            state.answer.advance(row);
      this.#sync();
    });
    this.#view = new ChatView(chat, this.#files, this.#linkFiles);
    this.#writes = new ChatWrites(client, chat.id, this.#files, options);
    this.#branches = options.branches
      ? new BranchList(client, chat.id, () => this.#sync())
      : undefined;
    this.#errors = new ChatErrors(client, chat, claimTimeoutMs, () =>
      this.#sync(),
    );
    this.#unsent = new UnsentMessages(client, chat.id, () => this.#sync());
    this.#logs = new StoppedLogs(client, this.#report);
    this.#route = route;
    if (route) route.onError = () => this.#sync();
    this.#snapshot = this.#takeSnapshot();
  }

  readonly snapshot = (): ChatSnapshot<MessageRow> => this.#snapshot;

  /** Starts the live query, and returns a function that closes it. Writes and answers continue. */
  open(listener: () => void): () => void {
    this.#listener = listener;
    this.#state = { name: "idle", due: this.#due() };
    this.#view.open();
    this.#history.open();
    this.#branches?.open();
    const renewLinks = () => this.#view.messages.forEach(this.#linkFiles);
    const removeListener = this.#client.onConnect(renewLinks);
    const stopWatching = this.#unsent.watch();
    const timer = setInterval(renewLinks, LINK_CHECK_MS);
    return () => {
      // The chat's next transport may belong to another user, so the AI SDK must not write or continue this answer.
      if (this.#state.name !== "idle") void this.#chat.stop();
      this.#leave({ name: "closed", due: this.#due() });
      removeListener();
      stopWatching();
      clearInterval(timer);
      this.#history.close();
      this.#branches?.close();
      this.#errors.close();
      this.#route?.watch([]);
      this.#view.close();
    };
  }

  /** Returns false for the request of another chat with the same id, such as one that has just unmounted. */
  owns({ messages }: SendOptions): boolean {
    const last = messages.at(-1);
    return !last || this.#view.messages.some(({ id }) => id === last.id);
  }

  send(options: SendOptions): ReadableStream<UIMessageChunk> {
    const state = this.#state;
    const answer =
      state.name === "attaching" && options.metadata === state
        ? this.#attach(state.row, state.messages)
        : this.#submit(options);
    // `useChat` also aborts when it unmounts, so this is not Stop.
    options.abortSignal?.addEventListener("abort", () =>
      this.#interrupt(answer),
    );
    this.#sync();
    return answer.stream;
  }

  readonly #stop = async (): Promise<void> => {
    const state = this.#state;
    const answer = state.name === "streaming" ? state.answer : undefined;
    const steps = this.#rows()
      .filter(isUnfinished)
      .map((key): Step => {
        // Only a streamed message has more content than its row.
        const message =
          answer?.hasChunks &&
          isFor(key, answer.request) &&
          this.#view.messages.find(({ id }) => id === key.id);
        return { type: "stop", key, ...(message && { message }) };
      });
    if (steps.length > 0) void this.#commit(steps, steps.flatMap(patchesOf));
    if (state.name !== "closed" && state.name !== "attaching")
      void this.#settle(undefined);
    await this.#chat.stop();
  };

  readonly #selectBranch = async (id: string, index: number): Promise<void> => {
    // A second click still refers to the previous rows, so it would only fail.
    if (this.#selecting) return this.#selecting;
    const rows = this.#tailFrom(id);
    const version = this.#versionsOf(id)[index];
    if (!version) throw invalid(`message \`${id}\` has no version ${index}`);
    if (!version.branch) return;
    if (rows.some(isUnfinished)) void this.#stop();
    this.#history.reserve(Number(version.length) - rows.length);
    this.#selecting = this.#change(selectionOf(rows, id, version.branch));
    await this.#selecting;
    this.#selecting = undefined;
  };

  readonly #deleteFrom = async (id: string): Promise<void> =>
    this.#change(deletionOf(this.#tailFrom(id)));

  /** Commits an intent that requests no answer. */
  #change(steps: Step[]): Promise<void> {
    const committed = this.#commit(steps, steps.flatMap(patchesOf));
    this.#clearError();
    return committed;
  }

  #tailFrom(id: string): MessageRow[] {
    const { rows } = this.#view;
    const index = rows.findIndex((row) => row.id === id);
    if (index < 0)
      throw invalid(`message \`${id}\` is not stored or not loaded`);
    return rows.slice(index);
  }

  #versionsOf(id: string): Version[] {
    const { rows } = this.#view;
    const index = rows.findIndex((row) => row.id === id);
    const row = rows[index];
    // The predecessor of the oldest loaded row is unknown.
    const parent =
      rows[index - 1]?.position ?? (this.#history.hasMore ? undefined : 0);
    return (
      (row && this.#branches?.versionsOf(row, parent)) ?? [{ position: 0n }]
    );
  }

  readonly #loadMore = (): void => this.#history.loadMore();

  readonly #clearError = (): void => {
    this.#errors.dismiss();
    this.#route?.dismiss();
    this.#chat.clearError();
    this.#sync();
  };

  /** Commits the intent of the application's request, and streams its answer. */
  #submit(options: SendOptions): AnswerStream {
    const { key, steps } = intentOf(options, this.#view, {
      hasBranches: !!this.#branches,
      hasMore: this.#history.hasMore,
    });
    const patches = steps.flatMap(patchesOf);
    const answer = this.#stream(key);
    this.#errors.dismiss();
    this.#view.assume(applyPatches(this.#view.rows, patches));
    void this.#commit(steps, patches, answer);
    return answer;
  }

  /** Keeps the patches of an intent until it has failed, or until the live query reflects it. */
  async #commit(
    steps: Step[],
    patches: MessagePatch[],
    answer?: AnswerStream,
  ): Promise<void> {
    this.#pending.add(patches);
    const mayBeNew = !!answer && !this.#history.hasStoredRows;
    const failure = await this.#writes.commit(steps, mayBeNew);
    if (answer && !failure) this.#route?.submit(answer.request);
    const readsRows = steps.some((step) => "row" in step || "rows" in step);
    if (!failure) await this.#history.catchUp(readsRows);
    else if (readsRows) void this.#history.catchUp(readsRows);
    // The patch of Stop must outlast the log, or the answer would disappear for a moment.
    const closing = this.#logs.close(this.#history.rows);
    if (closing.length > 0) {
      await Promise.all(closing);
      await this.#history.catchUp(false);
    }
    this.#pending.delete(patches);
    // The request never appears if another device has continued or deleted the answer.
    if (answer) answer.isStored = true;
    if (failure) {
      this.#view.restore(steps, failure.rejected);
      // The view keeps the other new messages, and the next request sends them.
      const lost = steps.filter(
        (step) => step.type === "update" || failure.rejected.includes(step),
      );
      if (!failure.isListed) this.#unsent.add(lost.flatMap(patchesOf));
      this.#errors.report(failure.error);
      if (answer) this.#interrupt(answer, failure.error);
    }
    this.#sync();
  }

  /** Starts a request that writes nothing. `resumeStream` would drop the parts that precede a tool's approval. */
  #follow(row: MessageRow): void {
    const { messages } = this.#view;
    const state = { name: "attaching", row, messages } as const;
    this.#state = state;
    // The AI SDK continues the last message, unless another has had an approval. `#attach` restores the list.
    const others = messages.filter(
      ({ id, parts }) =>
        id !== row.id &&
        !parts.some((part) => isToolUIPart(part) && part.approval),
    );
    this.#chat.setMessages(() => [...others, this.#view.toMessage(row)]);
    void this.#chat.sendMessage(undefined, { metadata: state });
  }

  #attach(row: MessageRow, messages: UIMessage[]): AnswerStream {
    const answer = this.#stream(row);
    answer.isStored = true;
    this.#chat.setMessages(() => messages);
    if (row.status === "done") {
      answer.replayCalls(row);
      this.#drain(answer, row);
    }
    return answer;
  }

  #stream(request: RequestKey): AnswerStream {
    const answer = new AnswerStream(request, this.#files, (isRead) => {
      const state = this.#state;
      if (state.name !== "draining" || state.answer !== answer) return;
      if (isRead) this.#view.complete(state.row);
      this.#state = { name: "idle" };
      void this.#settle(undefined);
    });
    this.#leave({ name: "streaming", answer });
    return answer;
  }

  #drain(answer: AnswerStream, row: MessageRow): void {
    this.#state = { name: "draining", answer, row };
    answer.close();
  }

  /** Ends an answer's stream early, if it is still the current one. */
  #interrupt(answer: AnswerStream, error?: unknown): void {
    const state = this.#state;
    if ("answer" in state && state.answer === answer)
      void this.#settle(this.#due(), error);
  }

  async #settle(due: RequestKey | undefined, error?: unknown): Promise<void> {
    const isInterrupted = "answer" in this.#state;
    const state = { name: "settling", due } as const;
    this.#leave(state, error);
    await nextTask();
    if (isInterrupted && this.#state === state) await this.#chat.stop();
    if (this.#state !== state) return;
    this.#state = { name: "idle", due };
    this.#sync();
  }

  /** Changes the state, and aborts the stream of the previous one. Its message is then taken from the row again. */
  #leave(next: State, error?: unknown): void {
    const state = this.#state;
    this.#state = next;
    if (!("answer" in state)) return;
    state.answer.abort(error);
    // The AI SDK can still apply a chunk that it has already read.
    void nextTask().then(() => {
      this.#view.outdate(state.answer.request.id);
      this.#sync();
    });
  }

  #due(): RequestKey | undefined {
    const state = this.#state;
    if (state.name === "streaming") return state.answer.request;
    if (state.name === "attaching") return state.row;
    return state.name === "draining" ? undefined : state.due;
  }

  /** Returns the rows as they will be after this device's intents. */
  #rows(): readonly MessageRow[] {
    return applyPatches(this.#history.rows, [...this.#pending].flat());
  }

  /** Takes the transitions that the rows call for, and updates the chat. */
  #sync(): void {
    if (this.#state.name === "closed") return;
    const rows = this.#rows();
    const due = this.#due();
    const next = rows.find(
      (row) => isUnfinished(row) || (row.status === "done" && isFor(row, due)),
    );
    if (this.#state.name === "streaming")
      this.#advance(this.#state.answer, rows, next);
    this.#show(rows, next);
    this.#errors.update(this.#history.rows);
    this.#logs.close(this.#history.rows);
    this.#route?.watch(this.#history.rows);
    this.#snapshot = this.#takeSnapshot();
    this.#listener();
  }

  #advance(
    answer: AnswerStream,
    rows: readonly MessageRow[],
    next: MessageRow | undefined,
  ): void {
    const { error } = this.#history;
    const isOwn = (row: MessageRow) => isFor(row, answer.request);
    const row = rows.find(isOwn);
    answer.isStored ||= this.#history.rows.some(isOwn);
    if (error) this.#interrupt(answer, error);
    else if (!answer.isStored) return;
    else if (row?.status === "failed")
      this.#interrupt(answer, new Error(row.error ?? FAILED));
    else if (!row || row !== next || !answer.advance(row))
      this.#interrupt(answer);
    else if (row.status === "done") this.#drain(answer, row);
  }

  #show(rows: readonly MessageRow[], next: MessageRow | undefined): void {
    const state = this.#state;
    const { isLoading, error } = this.#history;
    switch (state.name) {
      case "idle":
        this.#view.show(rows, isLoading);
        if (next && !error) this.#follow(next);
        break;
      case "streaming":
        this.#view.show(rows, isLoading, state.answer.request.id);
        break;
      case "draining": {
        const { answer, row } = state;
        const isCurrent = (one: MessageRow) => isSameVersion(one, row);
        if (rows.some(isCurrent) && !rows.some(isUnfinished))
          this.#view.show(rows, isLoading, row.id);
        // A slow callback must not delay the next answer for more than a task.
        else void nextTask().then(() => this.#interrupt(answer));
      }
    }
  }

  readonly #linkFiles = (message: UIMessage): void => {
    if (!message.parts.some(this.#files.needsLink)) return;
    mapFiles(message, (part) => this.#files.link(part)).then(
      () => this.#state.name === "closed" || this.#view.relink(message.id),
      (error) => {
        // The next connection repeats the request.
        if (!error?.retryable) this.#report(error);
      },
    );
  };

  readonly #report = (error: Error): void => {
    this.#errors.report(error);
    this.#sync();
  };

  #takeSnapshot(): ChatSnapshot<MessageRow> {
    const { rows, isLoading, hasMore, error } = this.#history;
    const own = error ?? this.#errors.own;
    return {
      rows,
      isLoading,
      hasMore,
      error:
        own ??
        this.#branches?.error ??
        this.#route?.error ??
        this.#errors.stored,
      unsent: this.#unsent.list(this.#rows()),
      idleStatus: own ? "error" : "ready",
      loadMore: this.#loadMore,
      stop: this.#stop,
      // A new function for each snapshot makes memoized components call it again.
      branchesOf: (id) => {
        const versions = this.#versionsOf(id);
        return {
          index: versions.findIndex(({ branch }) => !branch),
          count: versions.length,
        };
      },
      selectBranch: this.#selectBranch,
      deleteFrom: this.#deleteFrom,
      clearError: this.#clearError,
    };
  }
}
