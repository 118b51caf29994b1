// For a git URL, npm installs the repository root and ignores `#path:`.
// @tier slow
import { readFileSync } from "node:fs";
import { expect, test } from "vitest";

const read = (path: string): string =>
  readFileSync(new URL(path, import.meta.url), "utf8");

test.each([
  "name",
  "main",
  "types",
  "exports",
  "dependencies",
  "optionalDependencies",
  "peerDependencies",
  "peerDependenciesMeta",
])("the root of the repository has the package's %s", (key) => {
  const root = read("../../../package.json").replaceAll("./link-ts/", "./");
  const own = read("../../package.json");
  expect(JSON.parse(root)[key]).toEqual(JSON.parse(own)[key]);
});
