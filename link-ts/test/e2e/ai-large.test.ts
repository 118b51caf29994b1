// Tests chats with files, large tool results and drafts.
// @tier slow
import { join } from "node:path";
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
} from "../support/ai-chat.js";
import { LARGE } from "../support/ai-model.js";
import { Device } from "../support/chat-simulation/device.js";
import { byForm, isLong } from "../support/form.js";

const { server, connect, signIn, work, recordPrompts, open } = chatSuite();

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

/** Appends `count` questions, each with an answer that has a tool result of 1 MB. */
async function addResults(id: string, count: number): Promise<void> {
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
          || repeat('x', 1000000) || '"}]')::JSON)`,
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

test("a draft that is replaced 3,000 times finishes", async () => {
  const draft = (words: number) =>
    ({ type: "data-draft", id: "essay", data: "word ".repeat(words) }) as const;
  const chunks: UIMessageChunk[] = [
    ...Array.from({ length: 3_000 }, (_, index) => draft(index + 1)),
    { type: "finish" },
  ];
  const delays = { initialDelayInMs: null, chunkDelayInMs: null };
  work(() => simulateReadableStream({ chunks, ...delays }));
  const { chat, client } = await open("draft");
  await chat.sendMessage({ text: "write" });
  await eventually(() => chat.lastMessage?.parts).toEqual([draft(3_000)]);
  expect(await storedMessages(client, "draft")).toEqual(chat.messages);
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
