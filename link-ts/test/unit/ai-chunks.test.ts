// Tests the encoding of a running answer's chunks.
import type { UIMessageChunk } from "ai";
import { expect, test } from "vitest";
import { ChunkDecoder, chunkEncoder } from "../../src/ai/rows.js";
import { Random } from "../support/random.js";

const DELTAS: Record<string, (id: string, text: string) => UIMessageChunk> = {
  text: (id, delta) => ({ type: "text-delta", id, delta }),
  "a tool's input": (toolCallId, inputTextDelta) => ({
    type: "tool-input-delta",
    toolCallId,
    inputTextDelta,
  }),
};

test.each(Object.entries(DELTAS))(
  "the deltas of %s are compact, and are read as one chunk per part",
  (_, delta) => {
    const [encode, decoder] = [chunkEncoder(), new ChunkDecoder()];
    const tokens = Array.from({ length: 2_000 }, () => delta("a", "word"));
    const column = [...tokens, delta("b", "x"), delta("b", "")]
      .map(encode)
      .join("");
    expect(column.length).toBeLessThan(15_000);
    expect(decoder.read(column)).toEqual([
      delta("a", "word".repeat(2_000)),
      delta("b", "x"),
    ]);
    expect(decoder.read(column + encode(delta("b", "y")))).toEqual([
      delta("b", "y"),
    ]);
  },
);

const DRAFTS: Record<string, (value: unknown) => UIMessageChunk> = {
  "a data part": (data) => ({ type: "data-draft", id: "a", data }),
  "a preliminary tool result": (output) => ({
    type: "tool-output-available",
    toolCallId: "a",
    output,
    preliminary: true,
  }),
};

test.each(Object.entries(DRAFTS))(
  "the log of %s grows in proportion to its content",
  (_, draft) => {
    const encode = chunkEncoder();
    const version = (words: number) =>
      draft({ words, text: "word ".repeat(words), isDone: false });
    let column = "";
    for (let words = 1; words <= 3_000; words += 1)
      column += encode(version(words));
    expect(column.length).toBeLessThan(400_000);
    const chunks = new ChunkDecoder().read(column);
    expect(chunks.at(-1)).toEqual(version(3_000));
    expect(chunks.length).toBeLessThan(50);
  },
);

test("a reader gets every version of random drafts", () => {
  const random = new Random(1);
  const some = <T>(create: () => T) =>
    Array.from({ length: random.below(4) }, create);
  const value = (depth: number): unknown =>
    random.pick([
      () => random.pick([null, 0, true]),
      () => some(() => random.pick(["a", "aa", "😀", "😁", "\n"])).join(""),
      () => (depth > 0 ? some(() => value(depth - 1)) : []),
      () =>
        Object.fromEntries(
          some(() => [
            random.pick(["a", "0", "__proto__"]),
            depth > 0 ? value(depth - 1) : 1,
          ]),
        ),
    ])();
  const [encode, decoder] = [chunkEncoder(), new ChunkDecoder()];
  let column = "";
  for (let count = 0; count < 2_000; count += 1) {
    const chunk: UIMessageChunk = random.pick([
      { type: "text-delta", id: "a", delta: "x" },
      ...Object.values(DRAFTS).map((draft) =>
        draft(["long".repeat(99), value(2)]),
      ),
    ]);
    column += encode(chunk);
    expect(decoder.read(column)).toEqual([chunk]);
  }
  expect(column).toContain('"splice"');
});
