// The Vitest options that all npm packages of the repository share.

import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";

/** The line that puts a test file into the tier of `make test-slow`. */
const SLOW = /^\/\/ @tier slow$/m;

/** Returns the options for the test files under a directory. `TEST_TIER` is fast, slow or all. */
export function vitestOptions(name: string, directory: string) {
  const tier = process.env.TEST_TIER ?? "all";
  const tierOf = (file: string): string =>
    SLOW.test(readFileSync(file, "utf8")) ? "slow" : "fast";
  const report = new URL(
    `../../../target/vitest/${name}-${tier}.xml`,
    import.meta.url,
  );
  return {
    include: readdirSync(directory, { recursive: true, encoding: "utf8" })
      .map((file) => join(directory, file))
      .filter(
        (file) => /\.test\.tsx?$/.test(file) && !file.includes("node_modules"),
      )
      .filter((file) => tier === "all" || tier === tierOf(file)),
    // The timeouts only catch hangs. They are not performance limits.
    testTimeout: 120_000,
    hookTimeout: 120_000,
    // The default leaves one core free, which runs the files one by one on a machine with two cores.
    maxWorkers: "100%",
    reporters: ["default", "junit"],
    outputFile: fileURLToPath(report),
  };
}
