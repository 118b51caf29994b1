// Tests which part of a failed attempt's log the next attempt keeps.
import type { UIMessageChunk } from "ai";
import { expect, test, vi } from "vitest";
import { checkpointOf, compact } from "../../src/ai/compaction.js";
import { chunkEncoder, type MessageRow } from "../../src/ai/rows.js";
import { contentOf } from "../support/chat-simulation/oracle.js";

const STEP = { type: "start-step" } as const;
const call = (name: string, providerExecuted = false) =>
  ({
    type: "tool-input-available",
    toolCallId: name,
    toolName: name,
    input: {},
    providerExecuted,
  }) as const;
const result = (name: string, preliminary = false) =>
  ({
    type: "tool-output-available",
    toolCallId: name,
    output: "ok",
    preliminary,
  }) as const;
const text = (delta: string) =>
  [
    { type: "text-start", id: delta },
    { type: "text-delta", id: delta, delta },
  ] as const;
const approved = (name: string) => ({
  type: `tool-${name}`,
  toolCallId: name,
  state: "approval-responded",
  input: {},
  approval: { id: name, approved: true },
});

function checkpoint(chunks: UIMessageChunk[], parts: object[] = []) {
  const row = {
    id: "a",
    role: "assistant",
    parts: JSON.stringify(parts),
    chunks: chunks.map(chunkEncoder()).join(""),
  };
  return checkpointOf(row as unknown as MessageRow);
}

async function kept(chunks: UIMessageChunk[], parts: object[] = []) {
  const message = await checkpoint(chunks, parts);
  return message && contentOf(message);
}

test("nothing is kept without a final result of the application's tool", async () => {
  const chunks = [
    STEP,
    ...text("Hm"),
    call("search", true),
    result("search"),
    call("draft"),
    result("draft", true),
  ];
  expect(await kept(chunks)).toBeUndefined();
});

test("the text before the last result is kept as finished, and the text after it is dropped", async () => {
  const chunks = [
    STEP,
    ...text("Before"),
    call("one"),
    result("one"),
    STEP,
    ...text("After"),
  ];
  expect((await checkpoint(chunks))?.parts).toMatchObject([
    { type: "step-start" },
    { text: "Before", state: "done" },
    { state: "output-available" },
  ]);
});

test("a steering message after the last result is kept", async () => {
  const steering: UIMessageChunk = {
    type: "steering-message",
    id: "s",
    parts: [{ type: "text", text: "Shorter" }],
  };
  const chunks = [
    STEP,
    call("one"),
    result("one"),
    steering,
    STEP,
    ...text("After"),
  ];
  expect((await checkpoint(chunks))?.parts.slice(1)).toMatchObject([
    { state: "output-available" },
    steering,
  ]);
});

test("parallel calls without a result are dropped, and a failed call is kept", async () => {
  const failure = {
    type: "tool-output-error",
    toolCallId: "three",
    errorText: "no",
  } as const;
  const calls = ["one", "two", "three", "four"].map((name) => call(name));
  expect(
    await kept([STEP, ...calls, failure, result("two"), result("one", true)]),
  ).toEqual(["two output-available ok", "three output-error"]);
});

test("an approved call stays approved until it has a final result", async () => {
  const parts = ["one", "two", "three"].map(approved);
  expect(await kept([result("one", true), result("two")], parts)).toEqual([
    "one approval-responded true",
    "two output-available ok",
    "three approval-responded true",
  ]);
});

test("the results before an invalid chunk are kept", async () => {
  const invalid = { type: "text-delta", id: "unknown", delta: "x" } as const;
  expect(await kept([STEP, call("one"), result("one"), invalid])).toEqual([
    "one output-available ok",
  ]);
});

test("compaction skips replaced drafts, and keeps their positions and the last stored version", async () => {
  const draft = (data: number, transient = false) =>
    ({ type: "data-progress", id: "a", data, transient }) as const;
  const updates = Array.from({ length: 1_000 }, (_, index) => draft(index + 1));
  const chunks = [draft(0), call("one"), ...updates, draft(-1, true)];
  const row = { id: "a", role: "assistant", parts: "[]" } as MessageRow;
  const copies = vi.spyOn(globalThis, "structuredClone");
  const { parts } = await compact(row, chunks.map(chunkEncoder()).join(""));
  expect(parts).toMatchObject([{ data: 1_000 }, { toolCallId: "one" }]);
  expect(copies.mock.calls.length).toBeLessThan(20);
  copies.mockRestore();
});
