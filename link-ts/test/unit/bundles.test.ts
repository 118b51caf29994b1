// Checks the built bundles.
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";

const dist = join(import.meta.dirname, "../../dist");

test("no line of code is so long that it hides an uncaught error, which Node prints with its line", () => {
  const names = readdirSync(dist).filter((name) => /\.c?js$/.test(name));
  expect(names).toContain("node.js");
  for (const name of names) {
    // The packed module is a string, which never throws.
    const code = readFileSync(join(dist, name), "utf8").replace(
      /^.{0,80}[\w+/=]{10000}.*$/m,
      "",
    );
    expect(
      Math.max(...code.split("\n").map(({ length }) => length)),
      name,
    ).toBeLessThan(5_000);
  }
});
