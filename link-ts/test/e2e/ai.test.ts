// Tests `kalam-link/ai` with the AI SDK's `Chat` in Node. ai-browser.test.ts covers the hook.
import type { Chat } from "@ai-sdk/react";
import {
  createUIMessageStream,
  isToolUIPart,
  simulateReadableStream,
  streamText,
  type UIMessage,
  type UIMessageChunk,
} from "ai";
import { MockLanguageModelV3 } from "ai/test";
import { PermanentError } from "kalam-link";
import { answerChats, DeclinedError } from "kalam-link/ai";
import { expect, test } from "vitest";
import {
  chatSuite,
  eventually,
  newChat,
  PASSWORD,
  respond,
  storedMessages,
  storedRows,
  withoutIds,
} from "../support/ai-chat.js";
import { generate, LARGE } from "../support/ai-model.js";
import { until } from "../support/server.js";

const { server, connect, signIn, work, open } = chatSuite();
const lastOf = (chat: Chat<UIMessage>) =>
  JSON.stringify(chat.lastMessage ?? "");
const answered = (chat: Chat<UIMessage>) =>
  until(
    () => chat.status === "ready" && lastOf(chat).includes(" end"),
    "the answer",
  );

test("the rows and two devices have the messages that the HTTP transport returns", async () => {
  let requests = 0;
  work(({ messages }) => {
    requests += 1;
    return generate(messages);
  });
  const [one, two, reference] = [
    await open("same"),
    await open("same"),
    newChat(),
  ];
  const pay = (approved: boolean) => async (chat: Chat<UIMessage>) => {
    await chat.sendMessage({ text: "pay" });
    await eventually(() => lastOf(chat)).toContain("approval-requested");
    await respond(chat, approved);
  };
  const steps: ((chat: Chat<UIMessage>) => unknown)[] = [
    (chat) => chat.sendMessage({ text: "weather", metadata: { mood: 1 } }),
    pay(true),
    (chat) => chat.sendMessage({ text: "locate" }),
    (chat) =>
      chat.sendMessage({
        text: "edited",
        messageId: chat.messages[2]?.id ?? "",
      }),
    (chat) => chat.regenerate(),
    pay(false),
  ];
  for (const step of steps) {
    for (const chat of [reference, one.chat]) {
      await step(chat);
      await answered(chat);
    }
    const stored = await storedMessages(one.client, "same");
    expect(withoutIds(stored)).toEqual(withoutIds(reference.messages));
    for (const { chat } of [one, two])
      await eventually(() => chat.messages).toEqual(stored);
  }
  // Both devices have run `locate`, but only one has continued its answer.
  expect(requests).toBe(9);
  expect((await storedRows(one.client, "same"))[3]).toMatchObject({
    text: 'About edited:\n"😀" end',
    chunks: "",
  });
});

test("large files stay out of the row, and reach the model and other devices", async () => {
  let received: UIMessage[] = [];
  work(({ messages }) => {
    received = messages;
    return generate(messages);
  });
  const file = {
    type: "file",
    mediaType: "text/plain",
    url: `data:text/plain;base64,${LARGE}`,
  } as const;
  await (await open("files")).chat.sendMessage({ text: "draw", files: [file] });
  const { chat, client } = await open("files");
  const urls = () =>
    chat.messages.flatMap(({ parts }) =>
      parts.flatMap((part) => (part.type === "file" ? part.url : [])),
    );
  await eventually(() =>
    urls().map((url) => url.startsWith(server.url)),
  ).toEqual([true, true]);
  for (const url of urls())
    expect(btoa(await (await fetch(url)).text())).toBe(LARGE);
  await chat.regenerate();
  expect(received[0]?.parts[0]).toEqual(file);
  for (const { parts } of await storedRows(client, "files"))
    expect(parts).toContain("kalam-file:");
});

test("a declined request fails with its reason, and is not reported", async () => {
  const [calls, errors]: [string[], unknown[]] = [[], []];
  work(
    ({ messages, body }) => {
      calls.push(body ? "declined" : "answered");
      if (body) throw new DeclinedError("No credits.");
      return generate(messages);
    },
    { onError: (error) => errors.push(error) },
  );
  const { chat } = await open("declined");
  await chat.sendMessage({ text: "hello" }, { body: { isUnpaid: true } });
  expect(chat.error?.message).toBe("No credits.");
  // This request follows the end of the declined one.
  await chat.sendMessage({ text: "again" });
  expect([calls, errors]).toEqual([["declined", "answered"], []]);
});

test("a final failure has its reason on every device, until a retry replaces it", async () => {
  const failures: string[] = [];
  work(
    ({ messages, body }) => {
      if (body) throw new PermanentError("No credits.");
      return generate(messages);
    },
    {
      attemptsMax: 1,
      onError: () => {},
      onFailure: (error) => void failures.push((error as Error).message),
    },
  );
  const one = await open("failed");
  await one.chat.sendMessage({ text: "hello" }, { body: { isUnpaid: true } });
  expect(one.chat.error?.message).toBe("No credits.");
  const two = await open("failed");
  expect(two.state().error?.message).toBe("No credits.");
  await two.chat.regenerate();
  await answered(one.chat);
  expect([one.statuses(), one.state().error]).toEqual(["done,done", undefined]);
  for (const text of ["wrong key", "cut"]) {
    await one.chat.sendMessage({ text });
    expect(one.chat.error?.message).toBe("The answer has failed.");
  }
  expect(failures).toEqual([
    "No credits.",
    "secret",
    expect.stringContaining("ended before"),
  ]);
  await eventually(() => one.chat.messages.length).toBe(4);
});

test("an answer fails if its worker disappears during the last attempt", async () => {
  const { chat, statuses } = await open("crash");
  const [service, stopping] = [signIn("worker"), new AbortController()];
  const working = answerChats(
    service,
    { signal: stopping.signal },
    () => new ReadableStream(),
  ).catch(() => {});
  const asked = chat.sendMessage({ text: "hello" });
  await eventually(statuses).toBe("done,running");
  stopping.abort();
  await service.disconnect();
  work(undefined, { attemptsMax: 1, onError: () => {}, onFailure: String });
  await Promise.all([working, asked]);
  expect(chat.error?.message).toContain("interrupted");
});

test("Stop needs no worker, and queued questions are answered in order", async () => {
  const { chat, state, client, statuses } = await open("queue");
  void chat.sendMessage({ parts: [{ type: "text", text: "stopped" }] });
  await state().stop();
  for (const text of ["first", "second"]) void chat.sendMessage({ text });
  await eventually(statuses).toBe("done,stopped,done,waiting,done,waiting");
  work();
  await eventually(statuses).toBe("done,stopped,done,done,done,done");
  const stored = (await storedMessages(client, "queue")).filter(
    ({ parts }) => parts[0],
  );
  await eventually(() => [chat.status, chat.messages]).toEqual([
    "ready",
    stored,
  ]);
});

test.each([true, false])(
  "a conversation continues after an approval (%s) whose tool has no result",
  async (approved) => {
    const { chat, statuses } = await open(`unresolved-${approved}`);
    work();
    await chat.sendMessage({ text: "pay" });
    // Stop leaves this state, and so does a response to only one of two approvals.
    chat.messages = chat.messages.map((message) => ({
      ...message,
      parts: message.parts.map((part) =>
        isToolUIPart(part) && part.state === "approval-requested"
          ? {
              ...part,
              state: "approval-responded",
              approval: { ...part.approval, approved },
            }
          : part,
      ),
    }));
    void chat.sendMessage({ text: "next" });
    await eventually(statuses).toMatch(/^done,done,done,(done|failed)$/);
    expect(statuses()).toBe("done,done,done,done");
  },
);

test("a double click on Regenerate leaves one answer", async () => {
  const { chat, client } = await open("twice");
  work();
  await chat.sendMessage({ text: "hello" });
  await Promise.all([chat.regenerate(), chat.regenerate()]);
  await answered(chat);
  const stored = await storedMessages(client, "twice");
  expect(stored).toHaveLength(2);
  await eventually(() => chat.messages).toEqual(stored);
});

test("a device that has missed the chunks still runs its tool", async () => {
  const { chat, client, statuses } = await open("missed");
  void chat.sendMessage({ text: "locate" });
  await eventually(statuses).toBe("done,waiting");
  await client.disconnect();
  work();
  await eventually(
    async () => (await storedRows(client, "missed"))[1]?.status,
  ).toBe("done");
  await client.connect();
  await answered(chat);
  expect(chat.messages).toEqual(await storedMessages(client, "missed"));
});

test("a rejected question stays in the chat, and a quota fails its answer", async () => {
  const root = connect();
  await root.query(`CREATE USER bob WITH PASSWORD '${PASSWORD}' ROLE user`);
  const { chat, statuses } = await open("quota", signIn("bob"));
  const asked = chat.sendMessage({ text: "hello" });
  await eventually(statuses).toBe("done,waiting");
  await root.query("ALTER USER bob SET QUOTA '1 B'");
  work(undefined, { onError: () => {} });
  await asked;
  expect(statuses()).toBe("done,failed");
  await chat.sendMessage({ text: "again" });
  expect(chat.error).toMatchObject({ code: "QUOTA_EXCEEDED" });
  expect(lastOf(chat)).toContain("again");
});

test("an answer with the finish reason `interrupted` fails", async () => {
  const chunks = [
    { type: "text-start", id: "0" },
    { type: "text-delta", id: "0", delta: "Half" },
    { type: "finish", finishReason: "interrupted" },
  ] as UIMessageChunk[];
  work(() => simulateReadableStream({ chunks }), {
    attemptsMax: 1,
    onError: () => {},
  });
  const { chat, statuses } = await open("interrupted");
  await chat.sendMessage({ text: "hello" });
  expect(statuses()).toBe("done,failed");
});

const STARTED: UIMessageChunk[] = [
  { type: "text-start", id: "0" },
  { type: "text-delta", id: "0", delta: "Text" },
];
const ENDED: UIMessageChunk[] = [...STARTED, { type: "text-end", id: "0" }];
const stepOf = (chunks: UIMessageChunk[]): UIMessageChunk[] => [
  { type: "start-step" },
  ...chunks,
  { type: "finish-step" },
];
const OTHER = { type: "finish", finishReason: "other" } as const;

test.each<[string, string, UIMessageChunk[]]>([
  ["ended parts and no `finish`", "done", ENDED],
  ["an ended step and no `finish`", "done", stepOf(ENDED)],
  [
    "an open part and its own `finish`",
    "done",
    [...STARTED, { type: "finish" }],
  ],
  ["an ended step and an unknown reason", "done", [...stepOf(ENDED), OTHER]],
  ["no content", "failed", [{ type: "start" }]],
  ["an open part and no `finish`", "failed", STARTED],
  ["an open step and no `finish`", "failed", stepOf(ENDED).slice(0, -1)],
  [
    "a model's open part and no reason",
    "failed",
    [...stepOf(STARTED), { type: "finish" }],
  ],
  [
    "a model's open part and an unknown reason",
    "failed",
    [...stepOf(STARTED), OTHER],
  ],
  ["an `abort` chunk", "failed", [...stepOf(ENDED), { type: "abort" }]],
])("a handler's own stream with %s is %s", async (id, status, chunks) => {
  work(() => simulateReadableStream({ chunks }), {
    attemptsMax: 1,
    onError: () => {},
  });
  const { chat, statuses } = await open(id);
  await chat.sendMessage({ text: "hello" });
  await eventually(statuses).toMatch(/^done,(done|failed)$/);
  expect(statuses()).toBe(`done,${status}`);
});

test.each([
  [undefined, "failed"],
  ["eos", "done"],
])(
  "with `onStepFinish`, a handler's own stream with the raw finish reason %s is %s",
  async (raw, status) => {
    const finishReason = { unified: "other", raw };
    const usage = { inputTokens: {}, outputTokens: {} };
    // OpenAI's and Google's providers end their parts even if the response is cut off.
    const chunks = [...ENDED, { type: "finish", finishReason, usage }] as never;
    const model = new MockLanguageModelV3({
      doStream: async () => ({ stream: simulateReadableStream({ chunks }) }),
    });
    work(
      ({ onStepFinish }) => {
        const result = streamText({ model, prompt: "hello", onStepFinish });
        return createUIMessageStream({
          execute: ({ writer }) => writer.merge(result.toUIMessageStream()),
        });
      },
      { attemptsMax: 1, onError: () => {} },
    );
    const { chat, statuses } = await open(`raw ${raw}`);
    await chat.sendMessage({ text: "hello" });
    expect(statuses()).toBe(`done,${status}`);
  },
);

test("a conversation's title is the start of its first question, on one line", async () => {
  work();
  const { chat, client } = await open("title");
  await chat.sendMessage({ text: `\n Fix:\r\n\tthis ${"😀".repeat(60)}` });
  const sql = "SELECT title FROM ai.conversations WHERE id = 'title'";
  expect(await client.queryOne(sql)).toEqual({
    title: `Fix: this ${"😀".repeat(50)}`,
  });
});

test.each(["wrong key", "rate limit"])(
  "a handler that returns a stream passes its original error (%s)",
  async (text) => {
    let attempts = 0;
    work(
      async ({ row, messages, onError }) => {
        // An earlier test's request can be redelivered.
        if (row.conversation_id === text) attempts += 1;
        return (await generate(messages)).toUIMessageStream({ onError });
      },
      { onError: () => {}, onFailure: (error) => Object(error).name },
    );
    const { chat } = await open(text);
    await chat.sendMessage({ text });
    expect([attempts, chat.error?.message]).toEqual([1, "AI_APICallError"]);
  },
);

test("one user's chats leave a handler for other users, and waiting is not an attempt", async () => {
  const ids = ["busy-1", "busy-2", "busy-3", "busy-4"];
  const busy = await Promise.all(ids.map((id) => open(id)));
  for (const { chat } of busy) void chat.sendMessage({ text: "hello" });
  for (const { statuses } of busy)
    await eventually(statuses).toBe("done,waiting");
  let resume = () => {};
  const blocked = new Promise<void>((resolve) => {
    resume = resolve;
  });
  work(
    ({ user, messages }) => generate(messages, () => user === "ada" && blocked),
    // An earlier test's request can be redelivered, and then fails.
    { concurrency: 4, attemptsMax: 1, onError: () => {} },
  );
  const { chat } = await open("other", signIn("ben"));
  await chat.sendMessage({ text: "hello" });
  await answered(chat);
  resume();
  for (const { statuses } of busy) await eventually(statuses).toBe("done,done");
});
