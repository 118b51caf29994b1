// Tests that an answer's tool results survive its failed attempts.
import { createOpenAI } from "@ai-sdk/openai";
import { simulateReadableStream, streamText, type UIMessageChunk } from "ai";
import { expect, test } from "vitest";
import {
  chatSuite,
  eventually,
  newChat,
  respond,
  storedMessages,
  storedRows,
  withoutIds,
} from "../support/ai-chat.js";
import { generate } from "../support/ai-model.js";
import { contentOf } from "../support/chat-simulation/oracle.js";
import { startMockModel } from "../support/mock-model.js";

const { connect, signIn, work, open } = chatSuite();

const RESULT = "weather output-available fine";
const OVERLOADED = Object.assign(new Error("overloaded"), {
  responseHeaders: { "retry-after": "0" },
});
const LOG = [
  {
    type: "tool-input-available",
    toolCallId: "a",
    toolName: "weather",
    input: {},
  },
  { type: "tool-output-available", toolCallId: "a", output: "fine" },
] satisfies UIMessageChunk[];

/** Starts a worker whose model fails in the text after a tool, `failures` times. Returns the number of tool runs so far. */
function failAfterTool(failures: number, beforeText: () => unknown = () => {}) {
  let [runs, failed] = [0, 0];
  const gate = async (name: string) => {
    if (name === "tool") runs += 1;
    else if (failed++ < failures) throw OVERLOADED;
    else await beforeText();
  };
  work(({ messages }) => generate(messages, gate), { onError: () => {} });
  return () => runs;
}

test("a retry continues after the last tool result", async () => {
  const runs = failAfterTool(2);
  const { chat, client } = await open("retried");
  const reference = newChat();
  for (const one of [chat, reference])
    await one.sendMessage({ text: "weather" });
  await eventually(() => withoutIds(chat.messages)).toEqual(
    withoutIds(reference.messages),
  );
  await eventually(() => storedMessages(client, "retried")).toEqual(
    chat.messages,
  );
  expect(runs()).toBe(1);
});

test("an answer that a gateway ends with an error is retried", async () => {
  const gateway = await startMockModel();
  const model = createOpenAI({ baseURL: gateway.url, apiKey: "key" }).chat(
    "test",
  );
  work(() => streamText({ model, prompt: "Go", maxRetries: 0 }), {
    onError: () => {},
  });
  const { chat, client, statuses } = await open("gateway");
  void chat.sendMessage({ text: "Go" });
  (await gateway.call("Go")).send("Hal").end("error");
  (await gateway.call("Go", 1)).send("Whole").end("eos");
  await eventually(statuses).toBe("done,done");
  expect((await storedRows(client, "gateway"))[1]?.text).toBe("Whole");
});

test("an approved tool runs once", async () => {
  const runs = failAfterTool(1);
  const { chat } = await open("approved");
  await chat.sendMessage({ text: "pay" });
  await respond(chat, true);
  await eventually(() => chat.messages.map(contentOf)[1]).toEqual([
    "pay output-available fine",
    expect.stringMatching(/ end$/),
  ]);
  expect(runs()).toBe(1);
});

test("a device that has missed the first attempt shows its tool result", async () => {
  const { chat, client, statuses } = await open("missed");
  void chat.sendMessage({ text: "weather" });
  await eventually(statuses).toBe("done,waiting");
  await client.disconnect();
  const shown = () => chat.messages.map(contentOf)[1];
  failAfterTool(1, async () => {
    await client.connect();
    await eventually(() => shown()?.at(-1)).toBe("About weather");
  });
  await eventually(() => [statuses(), chat.status]).toEqual([
    "done,done",
    "ready",
  ]);
  await eventually(shown).toEqual([RESULT, expect.stringMatching(/ end$/)]);
});

test("a failed answer keeps its tool result, and `RETRY FAILED` continues it", async () => {
  const prompts: string[][] = [];
  work(
    ({ messages }) => {
      prompts.push(messages.flatMap(contentOf));
      const chunks = [
        ...LOG,
        { type: "error", errorText: "overloaded" } as const,
      ];
      return prompts[1]
        ? generate(messages)
        : simulateReadableStream({ chunks });
    },
    { attemptsMax: 1, onError: () => {} },
  );
  const { chat, statuses } = await open("failed");
  await chat.sendMessage({ text: "weather" });
  await eventually(() => [statuses(), chat.messages.map(contentOf)[1]]).toEqual(
    ["done,failed", [RESULT]],
  );
  const root = connect();
  await eventually(() =>
    root.queryOne("SELECT 1 FROM system.failed_messages"),
  ).toBeDefined();
  await root.query(
    "ALTER TOPIC ai.requests RETRY FAILED FOR GROUP 'assistant'",
  );
  await eventually(statuses).toBe("done,done");
  expect(prompts).toEqual([["weather"], ["weather", RESULT]]);
});

test.each([
  [
    "keeps its tool result",
    LOG.map((chunk) => `${JSON.stringify(chunk)}\n`).join(""),
    [RESULT],
  ],
  ["with an invalid log does not block its conversation", "not JSON\n", []],
])("an abandoned answer %s", async (id, chunks, content) => {
  work(() => simulateReadableStream({ chunks: [{ type: "finish" }] }));
  const db = signIn();
  await db.insert("ai.conversations", { id, title: "" });
  await db.insert("ai.messages", {
    conversation_id: id,
    id: "old",
    role: "assistant",
    parts: "[]",
    status: "running",
    chunks,
  });
  await db.insert("ai.messages", {
    conversation_id: id,
    id: "new",
    role: "assistant",
    parts: "[]",
    status: "waiting",
  });
  await eventually(async () =>
    (await storedRows(db, id)).map(({ status }) => status),
  ).toEqual(["stopped", "done"]);
  expect((await storedMessages(db, id)).map(contentOf)[0]).toEqual(content);
  expect((await storedRows(db, id))[0]?.chunks).toBe("");
});

test("`reset-step` discards a step's drafts and tool results, also before a retry", async () => {
  const draft = (end: string) => ({
    type: "data-draft",
    id: "a",
    data: "word ".repeat(99) + end,
  });
  const discarded = [
    { type: "start-step" },
    draft("1"),
    ...LOG,
    { type: "reset-step" },
  ];
  const source = {
    type: "source-url",
    sourceId: "a",
    url: "https://example.invalid/",
  };
  work(
    ({ attempt }) => {
      const rest =
        attempt === 1
          ? []
          : [draft("2"), source, draft("3"), { type: "finish" }];
      return simulateReadableStream({
        chunks: [...discarded, ...rest] as UIMessageChunk[],
      });
    },
    { onError: () => {} },
  );
  const { chat, client, statuses } = await open("reset");
  void chat.sendMessage({ text: "hello" });
  await eventually(statuses).toBe("done,done");
  const stored = await storedMessages(client, "reset");
  expect(stored[1]?.parts).toEqual([
    { type: "step-start" },
    draft("3"),
    source,
  ]);
  await eventually(() => chat.messages).toEqual(stored);
});
