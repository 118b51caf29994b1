// A server with the tables of `kalam-link/ai`, and the AI SDK's HTTP transport as a reference.
import { readFileSync } from "node:fs";
import { Chat } from "@ai-sdk/react";
import {
  type ChatTransport,
  DefaultChatTransport,
  isToolUIPart,
  lastAssistantMessageIsCompleteWithApprovalResponses,
  lastAssistantMessageIsCompleteWithToolCalls,
  type UIMessage,
} from "ai";
import { Auth, type KalamClient, type Queries } from "kalam-link";
import {
  type AnswerOptions,
  answerChats,
  type ChatHandler,
  type ChatTransportOptions,
  KalamChatTransport,
} from "kalam-link/ai";
import { useSyncedChat } from "kalam-link/react";
import { createElement } from "react";
import { renderToString } from "react-dom/server";
import { afterAll, beforeAll, expect, onTestFinished } from "vitest";
import { type MessageRow, toMessage } from "../../src/ai/rows.js";
import { generate } from "./ai-model.js";
import { clientFactories } from "./clients.js";
import { TestServer, until } from "./server.js";

export const PASSWORD = "Chat-secret-123";

export const migration = (name: string) =>
  readFileSync(new URL(`../../ai/${name}.sql`, import.meta.url), "utf8");

/** Starts a server with the chat's tables and three users, and runs `sql`. */
export async function startChatServer(
  server = new TestServer(),
  sql = "",
): Promise<TestServer> {
  await server.start();
  server.shell(
    "-c",
    `CREATE USER ada WITH PASSWORD '${PASSWORD}' ROLE user;
     CREATE USER ben WITH PASSWORD '${PASSWORD}' ROLE user;
     CREATE USER worker WITH PASSWORD '${PASSWORD}' ROLE service; GRANT IMPERSONATION TO worker;
     ${migration("migration")}
     ${sql}`,
  );
  return server;
}

/** Runs one chat server for all tests of a file or a suite. Returns it with its `chatFactories`. */
export function chatSuite(sql = "") {
  const server = new TestServer();
  beforeAll(async () => void (await startChatServer(server, sql)));
  afterAll(() => server.dispose());
  return { server, ...chatFactories(() => server) };
}

const overHttp = new DefaultChatTransport({
  fetch: async (_, request) => {
    const result = await generate(JSON.parse(String(request?.body)).messages);
    return result.toUIMessageStreamResponse({ sendSources: true });
  },
});

/** Returns a chat that runs the tool `locate`, and continues after results and approvals. */
export function newChat(
  id = "reference",
  transport: ChatTransport<UIMessage> = overHttp,
) {
  const chat: Chat<UIMessage> = new Chat({
    id,
    transport,
    onToolCall: ({ toolCall: { toolName: tool, toolCallId } }) => {
      if (tool === "locate")
        void chat.addToolOutput({ tool, toolCallId, output: "here" });
    },
    sendAutomaticallyWhen: (state) =>
      lastAssistantMessageIsCompleteWithApprovalResponses(state) ||
      lastAssistantMessageIsCompleteWithToolCalls(state),
  });
  return chat;
}

export type MountedChat = ReturnType<typeof mount>;

/** Subscribes a chat to its conversation as `useSyncedChat` does, until `unmount` or the end of the test. */
export function mount(chat: Chat<UIMessage>, transport: KalamChatTransport) {
  const setMessages = (update: (messages: UIMessage[]) => UIMessage[]) => {
    chat.messages = update(chat.messages);
  };
  const helpers = Object.assign(chat, { setMessages });
  const store = transport.storeOf(helpers);
  let close: (() => void) | undefined = store.subscribe(() => {});
  const unmount = () => {
    close?.();
    close = undefined;
  };
  onTestFinished(unmount);
  /** Returns the `status` of the real hook. */
  const status = () =>
    renderToString(
      createElement(
        () => useSyncedChat(helpers, { storeOf: () => store }).status,
      ),
    );
  return { chat, state: store.state, status, unmount };
}

export const eventually = <T>(read: () => T, message = "", interval = 5) =>
  expect.poll(read, { timeout: 60_000, interval, message });

/** Returns functions that start clients, workers and chats, which end with the test. */
export function chatFactories(getServer: () => TestServer) {
  const { connect, proxiedClient } = clientFactories(getServer);
  const signIn = (user = "ada") =>
    connect({ auth: Auth.basic(user, PASSWORD) });

  /** Returns a client, and a proxy that counts its traffic. */
  async function meteredClient(user = "ada") {
    const { proxy } = await proxiedClient();
    const auth = Auth.basic(user, PASSWORD);
    return { client: connect({ url: proxy.url, auth }), proxy };
  }

  function work(
    handler: ChatHandler = ({ messages }) => generate(messages),
    options: AnswerOptions = {},
    service: KalamClient = signIn("worker"),
  ) {
    const stopping = new AbortController();
    const working = answerChats(
      service,
      { ...options, signal: stopping.signal },
      handler,
    );
    onTestFinished(() => {
      stopping.abort();
      return working;
    });
  }

  /** Starts a worker with the scripted model, and returns the prompts of one conversation. */
  function recordPrompts(id: string, options?: AnswerOptions) {
    const prompts: UIMessage[][] = [];
    work(({ row, messages }) => {
      // An earlier test's request can be redelivered.
      if (row.conversation_id === id) prompts.push(messages);
      return generate(messages);
    }, options);
    return prompts;
  }

  async function open(
    id: string,
    client: KalamClient = signIn(),
    options?: ChatTransportOptions,
  ) {
    const transport = new KalamChatTransport(client, options);
    const hook = mount(newChat(id, transport), transport);
    await until(() => !hook.state().isLoading, "the first page");
    const statuses = () =>
      hook
        .state()
        .rows.map(({ status }) => status)
        .join();
    return { ...hook, client, statuses };
  }

  return {
    connect,
    proxiedClient,
    meteredClient,
    signIn,
    work,
    recordPrompts,
    open,
  };
}

export async function storedRows(db: Queries, id: string) {
  const sql =
    "SELECT * FROM ai.messages WHERE conversation_id = $1 ORDER BY position";
  return (await db.query(sql, [id])).rows<MessageRow>();
}

export async function storedMessages(db: Queries, id: string) {
  return (await storedRows(db, id)).map(toMessage);
}

/** Responds to the approval request in a chat's last message. */
export function respond(chat: Chat<UIMessage>, approved: boolean) {
  const id = chat.lastMessage?.parts.find(isToolUIPart)?.approval?.id ?? "";
  return chat.addToolApprovalResponse({ id, approved });
}

/** Removes the ids of messages and approvals, which are random. */
export function withoutIds(messages: UIMessage[]): unknown {
  return JSON.parse(
    JSON.stringify(messages, (key, value) =>
      key === "id" ? undefined : value,
    ),
  );
}
