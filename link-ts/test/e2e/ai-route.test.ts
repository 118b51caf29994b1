// Tests `answerRequest`, the transport's `api` option and `loadMessages`. The transport's `fetch` calls the route directly.
import { isToolUIPart } from "ai";
import { Auth } from "kalam-link";
import {
  answerRequest,
  type ChatHandler,
  type ChatRequest,
  KalamChatTransport,
  loadMessages,
  type RouteOptions,
} from "kalam-link/ai";
import { afterAll, beforeAll, expect, test } from "vitest";
import {
  chatFactories,
  eventually,
  mount,
  newChat,
  PASSWORD,
  startChatServer,
  storedMessages,
  storedRows,
  withoutIds,
} from "../support/ai-chat.js";
import { generate, LARGE } from "../support/ai-model.js";
import { contentOf } from "../support/chat-simulation/oracle.js";
import type { TestServer } from "../support/server.js";

let server: TestServer;
beforeAll(async () => {
  server = await startChatServer();
});
afterAll(() => server.dispose());

const { connect, signIn, open } = chatFactories(() => server);

const API = "http://app.invalid/api/chat";
/** A duration that no test reaches. */
const NEVER_MS = 600_000;

/** Returns a route for `ada`, what it has seen, and the options of a transport that posts to it. */
function startRoute(
  options: Partial<RouteOptions> = {},
  handler: ChatHandler = ({ messages }) => generate(messages),
) {
  const service = signIn("worker");
  const attempts: ChatRequest[] = [];
  const errors: unknown[] = [];
  const works: Promise<void>[] = [];
  const send: typeof fetch = (url, init) =>
    answerRequest(
      new Request(url, init),
      {
        service,
        user: "ada",
        leaseMs: NEVER_MS,
        waitUntil: (work) => works.push(work),
        onError: (error) => errors.push(error),
        ...options,
      },
      (request) => {
        attempts.push(request);
        return handler(request);
      },
    );
  const post = (id: string, answer = "answer") =>
    send(API, {
      method: "POST",
      headers: { "content-type": "application/json" },
      body: JSON.stringify({ conversation_id: id, id: answer }),
    });
  return {
    attempts,
    errors,
    works,
    post,
    transport: { api: API, fetch: send, repostMs: NEVER_MS },
  };
}

/** Stores a question and its waiting answer, as a device does before it posts. */
async function addRequest(id: string, text: string, answer = "answer") {
  await signIn().transaction([
    [
      "INSERT INTO ai.conversations (id, title) VALUES ($1, '') ON CONFLICT DO NOTHING",
      [id],
    ],
    [
      `INSERT INTO ai.messages (conversation_id, id, role, parts, status) VALUES
        ($1, $2 || '-question', 'user', $3, 'done'), ($1, $2, 'assistant', '[]', 'waiting')`,
      [id, answer, JSON.stringify([{ type: "text", text }])],
    ],
  ]);
}

const statusesOf = async (id: string) =>
  (await storedRows(signIn(), id)).map(({ status }) => status).join();

test("a route stores what the HTTP transport returns, with one attempt per request", async () => {
  const { transport, attempts, errors } = startRoute();
  const [one, two, reference] = [
    await open("same", signIn(), transport),
    await open("same", signIn(), transport),
    newChat(),
  ];
  for (const chat of [reference, one.chat]) {
    await chat.sendMessage({ text: "pay" });
    const approval = () =>
      chat.lastMessage?.parts.find(isToolUIPart)?.approval?.id;
    await eventually(approval).toBeDefined();
    await chat.addToolApprovalResponse({
      id: approval() ?? "",
      approved: true,
    });
    await eventually(
      () => `${chat.messages.map(contentOf)} ${chat.status}`,
    ).toMatch(/ end ready$/);
  }
  await eventually(one.statuses).toBe("done,done");
  const stored = await storedMessages(one.client, "same");
  expect(withoutIds(stored)).toEqual(withoutIds(reference.messages));
  for (const { chat } of [one, two])
    await eventually(() => chat.messages).toEqual(stored);
  expect([attempts.map(({ attempt }) => attempt), errors]).toEqual([
    [1, 1],
    [],
  ]);
});

test("one of several posts runs an answer, and only in its turn", async () => {
  const { post, attempts } = startRoute();
  for (const answer of ["first", "second"])
    await addRequest("order", answer, answer);
  expect((await post("order", "second")).status).toBe(204);
  const responses = await Promise.all(
    [1, 2, 3].map(() => post("order", "first")),
  );
  expect(responses.map(({ status }) => status).sort()).toEqual([200, 204, 204]);
  await Promise.all(responses.map((response) => response.text()));
  expect(await statusesOf("order")).toBe("done,done,done,waiting");
  expect([(await post("order", "first")).status, attempts.length]).toEqual([
    204, 1,
  ]);
});

test("a route rejects a body without a key, a form and a missing user, and ignores another user's answer", async () => {
  const { transport, attempts } = startRoute();
  await addRequest("guarded", "hello");
  const key = JSON.stringify({ conversation_id: "guarded", id: "answer" });
  for (const [type, body] of [
    ["application/json", "{"],
    ["application/json", '{"conversation_id":"guarded","id":1}'],
    ["text/plain", key],
  ] as const) {
    const init = { method: "POST", headers: { "content-type": type }, body };
    expect((await transport.fetch(API, init)).status).toBe(400);
  }
  await expect(startRoute({ user: "" }).post("guarded")).rejects.toThrow(
    "`user`",
  );
  expect((await startRoute({ user: "ben" }).post("guarded")).status).toBe(204);
  expect([await statusesOf("guarded"), attempts]).toEqual(["done,waiting", []]);
});

test("an answer continues after its response is cancelled", async () => {
  const { post, works } = startRoute();
  await addRequest("cancelled", "long");
  await (await post("cancelled")).body?.cancel();
  await works[0];
  expect(await statusesOf("cancelled")).toBe("done,done");
});

test("`pauseMs` limits the requests of an answer", async () => {
  let writes = 0;
  const service = connect({
    auth: Auth.basic("worker", PASSWORD),
    fetch: (url, init) => {
      if (/UPDATE.*chunks/.test(String(init?.body))) writes += 1;
      return fetch(url, init);
    },
  });
  await addRequest("paused", "long");
  await (
    await startRoute({ service, pauseMs: NEVER_MS }).post("paused")
  ).text();
  expect(await statusesOf("paused")).toBe("done,done");
  // The claim, the first and the last append, and the compaction.
  expect(writes).toBe(4);
});

test("heartbeats extend the lease of a silent answer, and Stop on another device aborts it", async () => {
  const { transport, attempts, works, errors, post } = startRoute();
  const [one, two] = [
    await open("stop", signIn(), transport),
    await open("stop"),
  ];
  void one.chat.sendMessage({ text: "endless" });
  await eventually(() => two.chat.messages.map(contentOf)[1]).toEqual([
    "About endless",
  ]);
  const row = two.state().rows[1];
  await eventually(() => two.state().rows[1]?._seq).not.toBe(row?._seq);
  expect((await post("stop", row?.id)).status).toBe(204);
  await two.state().stop();
  await works[0];
  expect([attempts[0]?.signal.aborted, errors]).toEqual([true, []]);
  await one.chat.sendMessage({ text: "hello" });
  await eventually(one.statuses).toBe("done,stopped,done,done");
});

test("a lease lasts for `leaseMs` after the row's last write", async () => {
  await addRequest("lease", "hello");
  const before = Date.now();
  await signIn().update(
    "ai.messages",
    { conversation_id: "lease", id: "answer" },
    { status: "running" },
  );
  const { post } = startRoute({ leaseMs: 300 });
  await eventually(async () => (await post("lease")).status).toBe(200);
  // The server's clock counts whole milliseconds.
  expect(Date.now() - before).toBeGreaterThanOrEqual(299);
});

test("a takeover aborts the previous attempt, and the answer fails after the third", async () => {
  const { post, attempts, works, errors } = startRoute({
    leaseMs: 0,
    onFailure: String,
  });
  await addRequest("taken", "endless");
  for (const count of [1, 2, 3]) {
    await post("taken");
    await eventually(() => attempts.length).toBe(count);
  }
  await post("taken");
  await Promise.all(works);
  expect(
    attempts.map(({ attempt, signal }) => [attempt, signal.aborted]),
  ).toEqual([
    [1, true],
    [2, true],
    [3, true],
  ]);
  expect(new Set(attempts.map(({ seq }) => seq)).size).toBe(3);
  expect((await storedRows(signIn(), "taken"))[1]).toMatchObject({
    status: "failed",
    error: String(errors[0]),
  });
  expect(String(errors)).toBe("Error: the last attempt was interrupted");
});

test("a route that cannot reach the server aborts its attempt once its lease has expired", async () => {
  let isCut = false;
  const service = connect({
    auth: Auth.basic("worker", PASSWORD),
    fetch: (...request) =>
      isCut ? Promise.reject(new TypeError("fetch failed")) : fetch(...request),
  });
  const { post, attempts, errors } = startRoute({ service, leaseMs: 0 }, () => {
    isCut = true;
    return new ReadableStream();
  });
  await addRequest("cut", "hello");
  await (await post("cut")).text();
  expect([attempts[0]?.signal.aborted, errors]).toMatchObject([
    true,
    [{ code: "UNREACHABLE" }],
  ]);
});

test("a route retries within its request, under one `seq`, and keeps the tool's result", async () => {
  const overloaded = Object.assign(new Error("overloaded"), {
    responseHeaders: { "retry-after": "0" },
  });
  let runs = 0;
  const { post, attempts, errors } = startRoute({}, ({ messages, attempt }) =>
    generate(messages, (name) => {
      if (name === "tool") runs += 1;
      else if (attempt < 3) throw overloaded;
    }),
  );
  await addRequest("retried", "weather");
  await (await post("retried")).text();
  const seqs = new Set(attempts.map(({ seq }) => seq));
  expect([await statusesOf("retried"), runs, seqs.size, errors]).toEqual([
    "done,done",
    1,
    1,
    [overloaded, overloaded],
  ]);
});

test("queued questions are answered in order after their page has unmounted", async () => {
  let resume = () => {};
  const blocked = new Promise<void>((resolve) => {
    resume = resolve;
  });
  const { transport } = startRoute({}, ({ messages }) =>
    generate(messages, () => blocked),
  );
  const { chat, statuses, unmount } = await open("queue", signIn(), transport);
  for (const text of ["first", "second"]) void chat.sendMessage({ text });
  await eventually(statuses).toBe("done,running,done,waiting");
  unmount();
  resume();
  await eventually(() => statusesOf("queue")).toBe("done,done,done,done");
});

test("a question is posted if its page unmounts immediately", async () => {
  const transport = new KalamChatTransport(signIn(), startRoute().transport);
  const { chat, unmount } = mount(newChat("left", transport), transport);
  void chat.sendMessage({ parts: [{ type: "text", text: "hello" }] });
  unmount();
  await eventually(() => statusesOf("left")).toBe("done,done");
});

test("the next visit posts a request that was never posted", async () => {
  await addRequest("visit", "hello");
  const { statuses } = await open("visit", signIn(), startRoute().transport);
  await eventually(statuses).toBe("done,done");
});

test.each([
  [
    new Response("Ten questions per day.", { status: 429 }),
    "Ten questions per day.",
  ],
  [
    new Response("<h1>No</h1>", {
      status: 404,
      headers: { "content-type": "text/html" },
    }),
    "The route responded with status 404.",
  ],
])("a rejected post fails its answer (%#)", async (response, reason) => {
  const { chat, statuses } = await open(reason, signIn(), {
    api: API,
    fetch: async () => response,
    repostMs: NEVER_MS,
  });
  await chat.sendMessage({ text: "hello" });
  expect([statuses(), chat.error?.message]).toEqual(["done,failed", reason]);
});

test.each([
  ["own", 503],
  ["other", 401],
])(
  "a failed post of an %s request (%i) is reported and repeated",
  async (id, status) => {
    const { transport } = startRoute();
    let isDown = true;
    const { chat, state, statuses } = await open(id, signIn(), {
      api: API,
      repostMs: 20,
      fetch: async (...request) =>
        isDown
          ? new Response("Not now.", { status })
          : transport.fetch(...request),
    });
    if (id === "own") void chat.sendMessage({ text: "hello" });
    else await addRequest(id, "hello");
    await eventually(() => [statuses(), state().error?.message]).toEqual([
      "done,waiting",
      "Not now.",
    ]);
    isDown = false;
    await eventually(() => [statuses(), state().error]).toEqual([
      "done,done",
      undefined,
    ]);
  },
);

test("`loadMessages` returns the newest messages with links, which a chat accepts as initial messages", async () => {
  const { transport } = startRoute();
  const { chat, client, statuses, unmount } = await open(
    "render",
    signIn(),
    transport,
  );
  for (const text of ["hello", "draw"]) await chat.sendMessage({ text });
  await eventually(statuses).toBe("done,done,done,done");
  unmount();
  const db = signIn("worker").as("ada");
  const messages = await loadMessages(db, "render");
  const stored = await storedMessages(client, "render");
  expect(messages.map(contentOf)).toEqual(stored.map(contentOf));
  const file = messages[3]?.parts.find((part) => part.type === "file");
  expect(btoa(await (await fetch(file?.url ?? "")).text())).toBe(LARGE);
  expect(await loadMessages(signIn("worker").as("ben"), "render")).toEqual([]);

  const next = new KalamChatTransport(client, transport);
  const hydrated = newChat("render", next);
  hydrated.messages = messages;
  mount(hydrated, next);
  await hydrated.sendMessage({ text: "more" });
  expect((await storedMessages(client, "render")).slice(0, -2)).toEqual(stored);

  await addRequest("render", "unanswered");
  expect(
    (await loadMessages(db, "render", { limit: 2 })).map(contentOf),
  ).toEqual([["unanswered"]]);
});
