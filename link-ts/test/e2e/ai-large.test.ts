// Tests chats with files, large tool results and drafts.
// @tier slow
import { randomBytes } from "node:crypto";
import { join } from "node:path";
import { setImmediate } from "node:timers/promises";
import {
  isToolUIPart,
  simulateReadableStream,
  type UIMessage,
  type UIMessageChunk,
} from "ai";
import { expect, onTestFinished, test, vi } from "vitest";
import {
  chatSuite,
  eventually,
  respond,
  storedMessages,
  storedRows,
} from "../support/ai-chat.js";
import { generate, LARGE } from "../support/ai-model.js";
import { Device } from "../support/chat-simulation/device.js";
import { byForm, isLong } from "../support/form.js";
import { until } from "../support/server.js";

const { server, connect, meteredClient, signIn, work, recordPrompts, open } =
  chatSuite();

const FILE = {
  type: "file",
  mediaType: "text/plain",
  filename: "notes.txt",
  url: `data:text/plain;base64,${LARGE}`,
} as const;
const MEGABYTE = "x".repeat(1_000_000);

const urlOf = ([first]: UIMessage[]) => Object(first?.parts[0]).url;
const outputSizes = (messages: UIMessage[]) =>
  messages.flatMap(({ parts }) =>
    parts.filter(isToolUIPart).map(({ output }) => String(output).length),
  );

/** The long form has ten times the counts. */
const SCALE = byForm(1, 10);
const TIMEOUT_MS = byForm(120_000, 600_000);

/** Returns the chunks of a tool call whose result does not compress. */
function resultOf(toolCallId: string, bytes: number): UIMessageChunk[] {
  const output = randomBytes(bytes * 0.75).toString("base64");
  return [
    { type: "tool-input-available", toolCallId, toolName: "read", input: {} },
    { type: "tool-output-available", toolCallId, output },
  ];
}

/** Returns a stream that asks for each chunk only when it is read. */
function streamOf(chunks: () => AsyncGenerator<UIMessageChunk>) {
  const iterator = chunks();
  return new ReadableStream<UIMessageChunk>({
    async pull(controller) {
      const { done, value } = await iterator.next();
      if (done) controller.close();
      else controller.enqueue(value);
    },
  });
}

/** Appends `count` questions, each with an answer that has a large tool result. */
async function addResults(
  id: string,
  count: number,
  bytes = MEGABYTE.length,
): Promise<void> {
  const db = signIn();
  await db.query(
    "INSERT INTO ai.conversations (id, title) VALUES ($1, '') ON CONFLICT DO NOTHING",
    [id],
  );
  for (let index = 0; index < count; index += 1)
    await db.query(
      `INSERT INTO ai.messages (conversation_id, id, role, parts) VALUES
        ($1, $2 || 'q', 'user', '[{"type":"text","text":"weather"}]'),
        ($1, $2 || 'a', 'assistant', ('[{"type":"tool-weather","toolCallId":"' || $2 || '","state":"output-available","input":{},"output":"'
          || repeat('x', ${bytes}) || '"}]')::JSON)`,
      [id, crypto.randomUUID()],
    );
}

test("a chat whose page exceeds 16 MB opens, and continues on every device", async () => {
  const count = byForm(17, 50);
  const sizes = Array(count).fill(MEGABYTE.length);
  const prompts = recordPrompts("results", { historyMessages: 200 });
  await addResults("results", 1);
  // The page of this device grows beyond the limit while it is open.
  const { chat, state, client } = await open("results", signIn(), {
    pageSize: 110,
  });
  await addResults("results", count - 1);
  const options = { hasOutbox: true, pageSize: 110 };
  const laptop = await Device.start("laptop", "results", server.url, options);
  for (const one of [chat, laptop.chat])
    await eventually(() => outputSizes(one.messages)).toEqual(sizes);

  // Omitted content is fetched separately, so a request can end before its chat has the whole answer.
  const bothShow = async (pattern: RegExp) => {
    for (const one of [chat, laptop.chat])
      await eventually(
        () => `${JSON.stringify(one.lastMessage?.parts)} ${one.status}`,
      ).toMatch(pattern);
  };
  void laptop.chat.sendMessage({ text: "hello" });
  await bothShow(/About hello.* end.* ready$/);
  expect(outputSizes(prompts[0] ?? [])).toEqual(sizes);

  // Removing an earlier message needs the `_seq` of its row.
  laptop.chat.messages = laptop.chat.messages.slice(2);
  void laptop.chat.sendMessage({ text: "pay" });
  await bothShow(/approval-requested.* ready$/);
  for (const one of [chat, laptop.chat])
    expect(outputSizes(one.messages.slice(0, -1))).toEqual(sizes.slice(1));

  // An answer whose content is omitted continues.
  await client.query(
    "UPDATE ai.messages SET metadata = $2 WHERE conversation_id = 'results' AND id = $1",
    [chat.lastMessage?.id, JSON.stringify(MEGABYTE)],
  );
  await eventually(
    () => chat.lastMessage?.metadata === MEGABYTE && chat.status,
  ).toBe("ready");
  await respond(chat, true);
  await bothShow(/fine.*About pay.* end.* ready$/);
  for (const { chat: one, state: stateOf } of [{ chat, state }, laptop.hook]) {
    expect(one.lastMessage?.metadata === MEGABYTE).toBe(true);
    expect(stateOf().error).toBeUndefined();
  }
});

test.runIf(isLong)("the handler receives the newest 64 MB", async () => {
  const prompts = recordPrompts("history", { historyMessages: 200 });
  await addResults("history", 70);
  const { chat } = await open("history", signIn(), { pageSize: 1 });
  await chat.sendMessage({ text: "hello" });
  const [prompt = []] = prompts;
  expect([prompt[0]?.role, outputSizes(prompt).length]).toEqual(["user", 67]);
});

test.each([
  { name: "tool results", count: 50 * SCALE, bytes: 1_000_000 },
  { name: "generated images", count: 7, bytes: 2_500_000 },
])(
  "a chat with $count $name opens, and receives each of them once",
  async ({ name, count, bytes }) => {
    await addResults(name, count, bytes);
    const { client, proxy } = await meteredClient();
    const { chat, state } = await open(name, client);
    while (state().hasMore) {
      const { length } = chat.messages;
      state().loadMore();
      await eventually(
        () => chat.messages.length > length || !state().hasMore,
      ).toBe(true);
    }
    expect(outputSizes(chat.messages)).toEqual(Array(count).fill(bytes));
    expect(proxy.sent.server).toBeLessThan(1.1 * count * bytes);
  },
  TIMEOUT_MS,
);

test(
  `after a result of ${900 * SCALE} kB, ${100 * SCALE} more words send under ${100 * SCALE} kB`,
  async () => {
    const [device, worker] = [
      await meteredClient(),
      await meteredClient("worker"),
    ];
    const { chat, state, statuses } = await open("words", device.client);
    const isShown = (text: string) =>
      until(
        () => Object(chat.lastMessage?.parts.at(-1)).text === text,
        "a word",
      );
    const bytesNow = () =>
      [device, worker].flatMap(({ proxy }) => Object.values(proxy.sent));
    let [before, after] = [bytesNow(), bytesNow()];
    async function* answer(): AsyncGenerator<UIMessageChunk> {
      yield* resultOf("a", 900_000 * SCALE);
      yield { type: "start-step" };
      yield { type: "text-start", id: "0" };
      await isShown("");
      before = bytesNow();
      // Each word is a separate append, which is the worst case.
      for (let words = 1; words <= 100 * SCALE; words += 1) {
        yield { type: "text-delta", id: "0", delta: " word" };
        await isShown(" word".repeat(words));
      }
      after = bytesNow();
      yield { type: "text-end", id: "0" };
      yield { type: "finish-step" };
    }
    work(() => streamOf(answer), { pauseMs: 1 }, worker.client);
    await chat.sendMessage({ text: "read" });
    expect([statuses(), state().error]).toEqual(["done,done", undefined]);
    for (const [index, bytes] of after.entries())
      expect(bytes - Number(before[index])).toBeLessThan(100_000 * SCALE);
  },
  TIMEOUT_MS,
);

const TEXT = [
  { type: "text-start", id: "0" },
  { type: "text-delta", id: "0", delta: "Done" },
  { type: "text-end", id: "0" },
] as const;
const DRAFTS: Record<string, (text: string) => UIMessageChunk> = {
  "a data part": (data) => ({ type: "data-draft", id: "essay", data }),
  "a preliminary result": (output) => ({
    type: "tool-output-available",
    toolCallId: "a",
    output,
    preliminary: true,
  }),
};

test.each(Object.entries(DRAFTS))(
  `%s that is replaced ${3_000 * SCALE} times finishes`,
  async (id, draft) => {
    const versions = 3_000 * SCALE;
    async function* answer(): AsyncGenerator<UIMessageChunk> {
      yield* resultOf("a", 0).slice(0, 1);
      for (let words = 1; words <= versions; words += 1) {
        yield draft("word ".repeat(words));
        // The worker shares the event loop with the device.
        if (words % 100 === 0) await setImmediate();
      }
      // The chat would otherwise continue the answer after its tool.
      yield* [
        { type: "start-step" },
        ...TEXT,
        { type: "finish-step" },
      ] as const;
    }
    work(() => streamOf(answer));
    const { client, proxy } = await meteredClient();
    const { chat } = await open(id, client);
    await chat.sendMessage({ text: "write" });
    const stored = await storedMessages(signIn(), id);
    const { data, output } = Object(stored[1]?.parts.at(-3));
    expect(data ?? output).toBe("word ".repeat(versions));
    await eventually(() => chat.messages).toEqual(stored);
    // Whole versions would take 2.5 bytes times the square of their number.
    expect(proxy.sent.server).toBeLessThan(400 * versions);
  },
  TIMEOUT_MS,
);

test("an answer that exceeds the server's limit fails with that reason, and the chat continues", async () => {
  const chunks = [...resultOf("small", 100), ...resultOf("a", 11_000_000)];
  work(
    ({ messages }) =>
      messages[1] ? generate(messages) : simulateReadableStream({ chunks }),
    { onError: () => {} },
  );
  const { chat, client, statuses } = await open("limit");
  await chat.sendMessage({ text: "read" });
  expect(chat.error?.message).toBe("The answer is too large to store.");
  const [small, large] =
    (await storedMessages(client, "limit"))[1]?.parts ?? [];
  expect(Object(small).output).toHaveLength(100);
  expect(large).toMatchObject({
    state: "output-error",
    errorText: expect.stringContaining("too large"),
  });
  await chat.sendMessage({ text: "hello" });
  expect(statuses()).toBe("done,failed,done,done");
});

test.each(["the device", "the next answer"])(
  "Stop works offline after a result of 1 MB, which %s compacts",
  async (id) => {
    const prompts: UIMessage[][] = [];
    async function* endless(): AsyncGenerator<UIMessageChunk> {
      yield* resultOf("a", MEGABYTE.length);
      yield { type: "text-start", id: "0" };
      yield { type: "text-delta", id: "0", delta: "So far" };
      await new Promise(() => {});
    }
    work(({ messages }) => {
      prompts.push(messages);
      return messages[1] ? generate(messages) : streamOf(endless);
    });
    const laptop = await Device.start("laptop", id, server.url, {
      hasOutbox: true,
    });
    const { chat, hook } = laptop;
    const contentOf = (messages: UIMessage[]) => [
      outputSizes(messages),
      Object(messages[1]?.parts[1]).text,
    ];
    const content = [[MEGABYTE.length], "So far"];
    void chat.sendMessage({ text: "read" });
    await eventually(() => contentOf(chat.messages)).toEqual(content);
    laptop.setNetwork("offline");
    await hook.state().stop();
    await eventually(() => laptop.writes).toBe(2);
    expect(hook.state().error).toBeUndefined();
    if (id === "the next answer") {
      void chat.sendMessage({ text: "next" });
      await eventually(() => laptop.writes).toBe(3);
      hook.unmount();
      laptop.setNetwork("online");
      await eventually(() => contentOf(prompts[1] ?? [])).toEqual(content);
    } else laptop.setNetwork("online");
    const db = signIn();
    await eventually(async () => {
      const { status, chunks, text } = Object((await storedRows(db, id))[1]);
      return [status, chunks.length, text];
    }).toEqual(["stopped", 0, "So far"]);
    if (id === "the device")
      await eventually(() => contentOf(chat.messages)).toEqual(content);
  },
);

test("a large `reasoning-file` is stored in `ai.files`", async () => {
  const { mediaType, url } = FILE;
  work(() =>
    simulateReadableStream<UIMessageChunk>({
      chunks: [{ type: "reasoning-file", mediaType, url }, ...TEXT],
    }),
  );
  const { chat, client } = await open("thought");
  await chat.sendMessage({ text: "think" });
  expect(urlOf((await storedMessages(client, "thought")).slice(1))).toMatch(
    /^kalam-file:/,
  );
  const link = await fetch(urlOf(chat.messages.slice(1)));
  expect(btoa(await link.text())).toBe(LARGE);
});

test("files survive `RESTORE USER`", async () => {
  const prompts = recordPrompts("restored");
  const before = await open("restored", signIn("ben"));
  await before.chat.sendMessage({ text: "hello", files: [FILE] });
  before.unmount();
  const [root, backups] = [connect(), join(server.folder, "backups")];
  await root.query(`BACKUP DATABASE TO '${backups}'`);
  await before.client.query("DELETE FROM ai.conversations");
  await root.query(`RESTORE USER 'ben' FROM '${backups}'`);

  const { chat } = await open("restored", signIn("ben"));
  await eventually(() => urlOf(chat.messages)).toContain(server.url);
  expect(btoa(await (await fetch(urlOf(chat.messages))).text())).toBe(LARGE);
  await chat.sendMessage({ text: "again" });
  expect(prompts[1]?.[0]?.parts[0]).toEqual(FILE);
});

test("a note replaces a deleted file", async () => {
  const prompts = recordPrompts("deleted");
  const first = await open("deleted");
  await first.chat.sendMessage({ text: "hello", files: [FILE] });
  await first.client.query(
    "DELETE FROM ai.files WHERE conversation_id = 'deleted'",
  );
  const { chat, state, client } = await open("deleted");
  const note = { type: "text", text: "[The file notes.txt has been deleted.]" };
  await eventually(() => chat.messages[0]?.parts[0]).toEqual(note);
  await chat.sendMessage({ text: "again" });
  expect([prompts[1]?.[0]?.parts[0], state().error]).toEqual([note, undefined]);
  expect(urlOf(await storedMessages(client, "deleted"))).toMatch(
    /^kalam-file:/,
  );
});

test("the handler receives the newest files that fit into `historyFileBytes`", async () => {
  const historyFileBytes = 2.5 * atob(LARGE).length;
  const prompts = recordPrompts("many", { historyFileBytes });
  const { chat } = await open("many");
  const huge = { ...FILE, url: `data:text/plain;base64,${btoa(MEGABYTE)}` };
  await chat.sendMessage({ files: Array(10).fill(FILE) });
  await chat.sendMessage({ files: [FILE] });
  await chat.sendMessage({ files: [huge] });
  const note = {
    type: "text",
    text: "[The file notes.txt is omitted, because the conversation's files are too large.]",
  };
  const questions = prompts.map((messages) =>
    messages.flatMap(({ role, parts }) => (role === "user" ? parts : [])),
  );
  expect(questions).toEqual([
    [...Array(8).fill(note), FILE, FILE],
    [...Array(9).fill(note), FILE, FILE],
    [...Array(10).fill(note), FILE, note],
  ]);
});

test("an open chat renews its links", async () => {
  work();
  await (await open("links")).chat.sendMessage({
    text: "hello",
    files: [FILE],
  });
  const timers = vi.spyOn(globalThis, "setInterval");
  onTestFinished(() => void vi.restoreAllMocks());
  const { chat, client } = await open("links");
  await eventually(() => urlOf(chat.messages)).toContain(server.url);
  const link = { url: `${server.url}/renewed` };
  vi.spyOn(client, "createFileLink").mockResolvedValue(link as never);
  const clock = vi
    .spyOn(Date, "now")
    .mockReturnValue(Date.now() + 13 * 3_600_000);
  timers.mock.calls.find(([, delay]) => delay === 600_000)?.[0]();
  await eventually(() => urlOf(chat.messages)).toBe(link.url);
  clock.mockRestore();
  await chat.sendMessage({ text: "again" });
  expect(urlOf(await storedMessages(client, "links"))).toMatch(/^kalam-file:/);
});
