// Builds the npm package, or copies the build that another clone made from the same sources. The Makefile runs it in the
// root of the clone, with the paths of all sources as arguments.
import { execFileSync } from "node:child_process";
import { createHash } from "node:crypto";
import {
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
} from "node:fs";
import { join } from "node:path";

const OUTPUTS = ["link-ts/LICENSE", "link-ts/wasm", "link-ts/dist"];
const AGE_MS_MAX = 7 * 24 * 3_600_000;

const cache = join(process.env.CARGO_TARGET_DIR, "npm-builds");
const run = (command, ...args) =>
  execFileSync(command, args, { stdio: "inherit" });

/** Returns the path of the archive for the current sources. */
function archivePath() {
  const hash = createHash("sha256");
  hash.update(`${process.version} ${process.env.RUSTFLAGS} ${OUTPUTS}`);
  for (const path of process.argv.slice(2).sort()) {
    if (statSync(path).isDirectory()) continue;
    const bytes = readFileSync(path);
    hash.update(`\n${path} ${bytes.length}\n`).update(bytes);
  }
  return join(cache, `${hash.digest("hex")}.tar`);
}

function save(archive) {
  mkdirSync(cache, { recursive: true });
  for (const name of readdirSync(cache)) {
    const path = join(cache, name);
    if (Date.now() - statSync(path).mtimeMs > AGE_MS_MAX) rmSync(path);
  }
  const partial = `${archive}.${process.pid}`;
  run("tar", "-cf", partial, ...OUTPUTS);
  renameSync(partial, archive);
}

const archive = archivePath();
if (existsSync(archive)) {
  for (const path of OUTPUTS) rmSync(path, { recursive: true, force: true });
  // With `-m`, the files are newer than their sources.
  run("tar", "-xmf", archive);
} else {
  console.log("Building the JavaScript client and its WebAssembly module.");
  run("npm", "run", "--silent", "--workspace", "kalam-link", "build");
  // The build may have read either version of a source that changed meanwhile.
  if (archivePath() === archive) save(archive);
}
