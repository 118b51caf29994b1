// Tests the conversion of CONSUME rows to events.
import { expect, test } from "vitest";
import { toMessage } from "../../src/topic.js";
import { RowReader } from "../../src/values.js";

test.each(["update", "Update"])("the operation may be spelled %s", (op) => {
  const consumed = {
    partition_id: 0,
    offset: "7",
    payload: "{}",
    timestamp_ms: "1",
    user: "ann",
    op,
    table_id: "a.t",
    attempt: 1,
  };
  expect(
    toMessage(consumed, new RowReader([], { timestamps: "number" })).op,
  ).toBe("update");
});
