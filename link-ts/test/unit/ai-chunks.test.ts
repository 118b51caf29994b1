// Tests the encoding of a running answer's chunks.
import type { UIMessageChunk } from "ai";
import { expect, test } from "vitest";
import { ChunkDecoder, chunkEncoder } from "../../src/ai/rows.js";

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
