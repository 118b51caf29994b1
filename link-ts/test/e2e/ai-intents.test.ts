// Tests that a device stores only what its user intends, however outdated its view is.
import { Chat } from "@ai-sdk/react";
import type { UIMessage } from "ai";
import type { KalamClient } from "kalam-link";
import { KalamChatTransport } from "kalam-link/ai";
import { expect, test } from "vitest";
import {
  chatSuite,
  eventually,
  mount,
  newChat,
  respond,
  storedMessages,
  storedRows,
} from "../support/ai-chat.js";
import { LARGE } from "../support/ai-model.js";
import { Device } from "../support/chat-simulation/device.js";
import { contentOf } from "../support/chat-simulation/oracle.js";

const { server, connect, signIn, work, recordPrompts, open } = chatSuite(
  `ALTER TABLE ai.messages ADD CONSTRAINT polite CHECK (text <> 'rude');
   ALTER TABLE ai.messages ADD COLUMN asked_at TIMESTAMP`,
);
const CONFLICT = { code: "CONFLICT", details: "CONVERSATION_CHANGED" };

/** Returns the first text or tool call of each message, up to a colon. */
const linesOf = (messages: UIMessage[]) =>
  messages.map((message) => contentOf(message)[0]?.split(":")[0]);
const storedLines = async (id: string, client = signIn()) =>
  linesOf(await storedMessages(client, id));
const say = (id: string, role: UIMessage["role"]): UIMessage => ({
  id,
  role,
  parts: [{ type: "text", text: id }],
});

async function startDevice(id: string, hasOutbox: boolean) {
  const device = await Device.start("laptop", id, server.url, { hasOutbox });
  await eventually(() => device.hook.state().isLoading).toBe(false);
  return device;
}

/** Stores the messages `1` to `count`, of which the odd ones are questions. */
function fill(client: KalamClient, id: string, count: number) {
  return client.query(`INSERT INTO ai.conversations (id, title) VALUES ('${id}', '');
    INSERT INTO ai.messages (conversation_id, id, position, role, parts)
    SELECT '${id}', n::TEXT, n, CASE WHEN n % 2 = 1 THEN 'user' ELSE 'assistant' END,
      ('[{"type":"text","text":"' || n || '"}]')::JSON
    FROM generate_series(1, ${count}) AS numbers (n)`);
}

function mask(chat: Chat<UIMessage>, id: string, text = "masked"): void {
  chat.messages = chat.messages.map((message) =>
    message.id === id
      ? {
          ...message,
          parts: message.parts.map((part) =>
            part.type === "text" ? { ...part, text } : part,
          ),
        }
      : message,
  );
}

test("the next user neither sees nor stores an unsent question", async () => {
  work();
  const device = await startDevice("users", false);
  device.setNetwork("offline");
  await device.chat.sendMessage({ text: "secret" });
  expect(linesOf(device.chat.messages)).toEqual(["secret"]);
  device.switchUser();
  expect([device.chat.messages, device.chat.error]).toEqual([[], undefined]);
  device.setNetwork("online");
  await device.chat.sendMessage({ text: "hello" });
  expect(await storedLines("users", signIn("ben"))).toEqual([
    "hello",
    "About hello",
  ]);
});

test.each([true, false])(
  "an outdated denial keeps an executed payment (outbox: %s)",
  async (hasOutbox) => {
    work();
    const id = `payment-${hasOutbox}`;
    const [phone, laptop] = [await open(id), await startDevice(id, hasOutbox)];
    await phone.chat.sendMessage({ text: "pay" });
    await laptop.client.sync();
    await eventually(() => laptop.chat.status).toBe("ready");
    laptop.setNetwork(hasOutbox ? "offline" : "stale");
    await respond(phone.chat, true);
    const paid = ["pay", "pay output-available fine"];
    await eventually(() => storedLines(id, phone.client)).toEqual(paid);
    await respond(laptop.chat, false);
    void laptop.chat.sendMessage({ text: "next" });
    await eventually(() => laptop.writes).toBe(1);
    laptop.setNetwork("online");
    const all = [...paid, "next", "About next"];
    await eventually(() => linesOf(laptop.chat.messages)).toEqual(all);
    await eventually(() => storedLines(id, phone.client)).toEqual(all);
  },
);

test("the outbox rejects an outdated regeneration, and sends the next question", async () => {
  work();
  const [phone, laptop] = [await open("old"), await startDevice("old", true)];
  await phone.chat.sendMessage({ text: "one" });
  await laptop.client.sync();
  await eventually(() => laptop.chat.status).toBe("ready");
  laptop.setNetwork("offline");
  await phone.chat.sendMessage({ text: "two" });
  const before = await storedMessages(phone.client, "old");
  void laptop.chat.regenerate();
  void laptop.chat.sendMessage({ text: "three" });
  laptop.setNetwork("online");
  await eventually(() => linesOf(laptop.chat.messages)).toEqual([
    ...linesOf(before),
    "three",
    "About three",
  ]);
  expect(laptop.chat.messages.slice(0, 4)).toEqual(before);
  expect(laptop.hook.state().error).toMatchObject(CONFLICT);
  expect(laptop.client.outbox?.rejected).toHaveLength(1);
});

test("only one of two concurrent regenerations succeeds", async () => {
  work();
  const one = await open("race");
  await one.chat.sendMessage({ text: "hello" });
  const two = await open("race");
  await Promise.all([one.chat.regenerate(), two.chat.regenerate()]);
  const errors = () => [one, two].flatMap(({ state }) => state().error ?? []);
  const cause = { kind: "assert_failure" };
  await eventually(errors).toMatchObject([{ ...CONFLICT, cause }]);
  await eventually(() => storedLines("race", one.client)).toEqual([
    "hello",
    "About hello",
  ]);
});

test("a second result of a tool does not replace the first", async () => {
  work();
  const late = await startDevice("results", false);
  await late.chat.sendMessage({ text: "locate" });
  const first = await open("results");
  const call = { tool: "locate", toolCallId: "locate" };
  await first.chat.addToolOutput({ ...call, output: "first" });
  await eventually(() => first.chat.lastMessage?.parts.at(-1)).toMatchObject({
    type: "text",
    state: "done",
  });
  await eventually(first.statuses).toBe("done,done");
  await late.client.sync();
  await eventually(() => late.chat.messages).toEqual(first.chat.messages);
  await late.chat.addToolOutput({ ...call, output: "second" });
  await late.chat.sendMessage({ text: "next" });
  const stored = await storedMessages(first.client, "results");
  expect(linesOf(stored)[1]).toBe("locate output-available first");
  await eventually(() => late.chat.messages).toEqual(stored);
});

test.each([true, false])(
  "initial messages are stored only in an empty conversation (loaded: %s)",
  async (waits) => {
    const [id, client] = [`initial-${waits}`, signIn()];
    const prompts = recordPrompts(id);
    const askWith = async (messages: UIMessage[], text: string) => {
      const columns = () => ({ asked_at: new Date() });
      const transport = new KalamChatTransport(client, { columns });
      const chat = new Chat({ id, transport, messages });
      const { state } = mount(chat, transport);
      if (waits) await eventually(() => state().isLoading).toBe(false);
      await chat.sendMessage({ text });
      return chat;
    };
    const greeting = [say("rules", "system"), say("welcome", "assistant")];
    await askWith(greeting, "one");
    const chat = await askWith([...greeting, say("deleted", "user")], "two");
    const all = ["welcome", "one", "About one", "two"];
    expect(prompts.map(linesOf)).toEqual([all.slice(0, 2), all]);
    await eventually(() => linesOf(chat.messages)).toEqual([
      "rules",
      ...all,
      "About two",
    ]);
  },
);

test("a rejected question is not sent again, but one that did not arrive is", async () => {
  const prompts = recordPrompts("rejected");
  const device = await startDevice("rejected", false);
  const { chat } = device;
  await chat.sendMessage({ text: "rude" });
  expect(chat.error).toMatchObject({ code: "CONSTRAINT_VIOLATION" });
  expect(linesOf(chat.messages)).toEqual(["rude"]);
  device.setNetwork("offline");
  await chat.sendMessage({ text: "one" });
  device.setNetwork("online");
  await chat.sendMessage({ text: "two" });
  expect(prompts.map(linesOf)).toEqual([["one", "two"]]);
  await eventually(() => linesOf(chat.messages)).toEqual([
    "one",
    "two",
    "About two",
  ]);
});

test("a long `Retry-After` fails its answer, and the chat is ready after a reload", async () => {
  work(undefined, { onError: () => {} });
  await (await open("limited")).chat.sendMessage({ text: "rate limit" });
  const { chat, state, status, statuses } = await open("limited");
  expect([state().error?.message, status()]).toEqual([
    "The answer has failed.",
    "ready",
  ]);
  await chat.sendMessage({ text: "hello" });
  expect(statuses()).toBe("done,failed,done,done");
});

test("changed messages reach the prompt, even after they have left the page", async () => {
  const prompts = recordPrompts("mask");
  const { chat, client } = await open("mask", signIn(), { pageSize: 3 });
  await chat.sendMessage({ text: "4111 1111" });
  const [question = "", answer = ""] = chat.messages.map(({ id }) => id);
  mask(chat, answer);
  await chat.sendMessage({ text: "two" });
  // The question is no longer among the newest three rows.
  mask(chat, question);
  await chat.sendMessage({ text: "three" });
  const all = ["masked", "masked", "two", "About two", "three"];
  expect(prompts.slice(1).map(linesOf)).toEqual([
    ["4111 1111", "masked", "two"],
    all,
  ]);
  await client.sync();
  await eventually(() => linesOf(chat.messages)).toEqual([
    ...all,
    "About three",
  ]);
});

test("a message with a large file can be changed before its row arrives", async () => {
  const prompts = recordPrompts("early");
  const { chat, state } = await open("early");
  const url = `data:text/plain;base64,${LARGE}`;
  const file = { type: "file", mediaType: "text/plain", url } as const;
  const { parts } = say("4111 1111", "user");
  void chat.sendMessage({ id: "card", parts: [file, ...parts] });
  mask(chat, "card");
  void chat.sendMessage({ text: "next" });
  await eventually(() => prompts.map(linesOf)[1]?.[0]).toBe("masked");
  expect(state().error).toBeUndefined();
});

test("a question during a slow callback does not truncate the previous answer", async () => {
  work();
  const client = signIn();
  const transport = new KalamChatTransport(client);
  let resume = () => {};
  const blocked = new Promise<void>((resolve) => {
    resume = resolve;
  });
  const chat = new Chat({ id: "slow", transport, onToolCall: () => blocked });
  const { state } = mount(chat, transport);
  void chat.sendMessage({ text: "weather" });
  await eventually(() => state().rows[1]?.status).toBe("done");
  const [, answer] = await storedMessages(client, "slow");
  const asked = chat.sendMessage({ text: "next" });
  resume();
  await asked;
  await chat.sendMessage({ text: "last" });
  expect((await storedMessages(client, "slow"))[1]).toEqual(answer);
});

test("an empty list also removes the messages that are not loaded", async () => {
  const prompts = recordPrompts("clear");
  await fill(signIn(), "clear", 60);
  const { chat } = await open("clear");
  chat.messages = [];
  await chat.sendMessage({ text: "new" });
  expect(prompts.map(linesOf)).toEqual([["new"]]);
  expect(await storedLines("clear")).toEqual(["new", "About new"]);
});

test("an empty list keeps the earlier messages that an offline device has never seen", async () => {
  work();
  const laptop = await startDevice("unseen", true);
  laptop.setNetwork("offline");
  await (await open("unseen")).chat.sendMessage({ text: "phone" });
  void laptop.chat.sendMessage({ text: "removed" });
  await eventually(() => laptop.writes).toBe(1);
  laptop.chat.messages = [];
  void laptop.chat.sendMessage({ text: "new" });
  await eventually(() => laptop.writes).toBe(2);
  laptop.setNetwork("online");
  await eventually(() => linesOf(laptop.chat.messages)).toEqual([
    "phone",
    "About phone",
    "new",
    "About new",
  ]);
});

test("regenerating the oldest loaded message keeps the earlier ones", async () => {
  work();
  await fill(signIn(), "oldest", 4);
  const { chat } = await open("oldest", signIn(), { pageSize: 1 });
  await chat.regenerate();
  expect(await storedLines("oldest")).toEqual(["1", "2", "3", "About 3"]);
});

test("the handler receives the whole conversation", async () => {
  const prompts = recordPrompts("whole");
  await fill(signIn(), "whole", 450);
  await (await open("whole")).chat.sendMessage({ text: "451" });
  expect(prompts.map(linesOf)).toEqual([
    Array.from({ length: 451 }, (_, index) => String(index + 1)),
  ]);
});

test("offline questions with files are sent, or return to the user", async () => {
  const prompts = recordPrompts("photo");
  const laptop = await startDevice("photo", true);
  const fileOf = (data: string) =>
    ({
      type: "file",
      mediaType: "text/plain",
      url: `data:text/plain;base64,${data}`,
    }) as const;
  laptop.setNetwork("offline");
  void laptop.chat.sendMessage({ text: "photo", files: [fileOf(LARGE)] });
  await eventually(() => laptop.writes).toBe(1);
  await laptop.chat.sendMessage({
    text: "video",
    files: [fileOf("a".repeat(1_200_000))],
  });
  expect(laptop.hook.state().unsent).toMatchObject([{ text: "video" }]);
  void laptop.chat.sendMessage({ text: "later" });
  await eventually(() => laptop.writes).toBe(3);
  // Only the outbox has the questions.
  laptop.reload([]);
  laptop.setNetwork("online");
  await eventually(async () =>
    (await storedRows(laptop.client, "photo")).map(
      ({ text }) => text.split(":")[0],
    ),
  ).toEqual(["photo", "About photo", "later", "About later"]);
  expect(prompts[0]?.[0]?.parts[0]).toEqual(fileOf(LARGE));
});

test("an offline question in a deleted conversation creates it again", async () => {
  work();
  const laptop = await startDevice("gone", true);
  await laptop.chat.sendMessage({ text: "old" });
  laptop.setNetwork("offline");
  void laptop.chat.sendMessage({ text: "new" });
  await eventually(() => laptop.writes).toBe(2);
  const phone = signIn();
  await phone.delete("ai.conversations", { id: "gone" });
  laptop.setNetwork("online");
  await eventually(() => storedLines("gone", phone)).toEqual([
    "new",
    "About new",
  ]);
  expect(laptop.client.outbox?.rejected).toEqual([]);
});

test.each([true, false])(
  "a rejected edit returns its text (outbox: %s)",
  async (hasOutbox) => {
    work();
    const id = `edit-${hasOutbox}`;
    const laptop = await startDevice(id, hasOutbox);
    await laptop.chat.sendMessage({ text: "one" });
    const messageId = laptop.chat.messages[0]?.id as string;
    laptop.setNetwork(hasOutbox ? "offline" : "stale");
    await (await open(id)).chat.sendMessage({ text: "two" });
    void laptop.chat.sendMessage({ messageId, text: "edited" });
    await eventually(() => laptop.writes).toBe(2);
    if (hasOutbox) laptop.reload([]);
    laptop.setNetwork("online");
    const unsent = () => laptop.hook.state().unsent;
    await eventually(unsent).toMatchObject([{ text: "edited" }]);
    unsent()[0]?.dismiss();
    await eventually(unsent).toEqual([]);
  },
);

test("an edit deletes more than 1,000 messages", async () => {
  work();
  await fill(signIn(), "many", 1_100);
  const { chat } = await open("many", signIn(), { pageSize: 1_100 });
  await eventually(() => chat.messages.length).toBe(1_100);
  await chat.sendMessage({ messageId: "1", text: "edited" });
  expect(await storedLines("many")).toEqual(["edited", "About edited"]);
});

test("a regeneration writes the application's columns again", async () => {
  work();
  let year = 2000;
  const columns = () => ({ asked_at: new Date(Date.UTC(++year, 0)) });
  const { chat, client } = await open("columns", signIn(), { columns });
  await chat.sendMessage({ text: "hello" });
  await chat.regenerate();
  expect((await storedRows(client, "columns"))[0]?.asked_at).toEqual(
    new Date(Date.UTC(2002, 0)),
  );
});

test("a question is stored if its page unmounts immediately", async () => {
  work();
  const client = signIn();
  const transport = new KalamChatTransport(client);
  const { chat, unmount } = mount(newChat("left", transport), transport);
  const asked = chat.sendMessage({ text: "hello" });
  unmount();
  await asked;
  await eventually(() => storedLines("left", client)).toEqual([
    "hello",
    "About hello",
  ]);
});

test("a request that no worker receives is reported, until Stop", async () => {
  work();
  const { chat, state } = await open("root", connect(), { claimTimeoutMs: 1 });
  void chat.sendMessage({ text: "hello" });
  await eventually(() => state().error).toMatchObject({ code: "UNCLAIMED" });
  await state().stop();
  await eventually(() => state().error).toBeUndefined();
});
