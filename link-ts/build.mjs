// Builds the npm package: compiles the Rust core to WebAssembly, converts it to JavaScript, and writes bundles and types to dist/.
import { copyFileSync, rmSync } from "node:fs";
import { join } from "node:path";
import { bundle } from "./build/bundle.mjs";
import { compile } from "./build/compile-core.mjs";
import { convertCore } from "./build/convert-core.mjs";
import {
  mainWasm,
  offlineWasm,
  packageDirectory,
  run,
} from "./build/tools.mjs";

if (!process.argv.includes("--js-only")) {
  rmSync(mainWasm, { recursive: true, force: true });
  compile(mainWasm);
  compile(offlineWasm, ["--features", "offline"]);
  for (const directory of [mainWasm, offlineWasm]) convertCore(directory);
}
await bundle();
// The license must be distributed with the package.
copyFileSync(
  join(packageDirectory, "../LICENSE"),
  join(packageDirectory, "LICENSE"),
);
// Fails when the package is larger than package.json allows.
run("npm", ["run", "--silent", "--workspace", "kalam-link", "size"]);
