// Reads the value formats that a project's types are generated for, so that the clients of its tests match those types.
import { existsSync, readFileSync } from "node:fs";
import type { ValueFormats } from "kalam-link";

const MANIFEST = "package.json";

/** Returns the formats in the `package.json` of the working directory. */
export function projectFormats(): ValueFormats {
  if (!existsSync(MANIFEST)) return {};
  // `trim` also removes a byte order mark.
  const { kalam } = JSON.parse(readFileSync(MANIFEST, "utf8").trim());
  const { timestamps, bigint, values } = kalam ?? {};
  return { timestamps, bigint, values };
}
