// The paths, settings and helpers that the steps of the build share.
import { execFileSync } from "node:child_process";
import { join } from "node:path";
import { fileURLToPath } from "node:url";

export const packageDirectory = fileURLToPath(new URL("..", import.meta.url));
export const MODULE = "kalam_link_wasm";
/** The directory of the main module. */
export const mainWasm = join(packageDirectory, "wasm");
/** The directory of the module that also has offline mode. */
export const offlineWasm = join(mainWasm, "offline");
export const wasmFile = (directory) => join(directory, `${MODULE}_bg.wasm`);
/** Returns the path of a module's conversion to JavaScript. Its name is the same in `dist`. */
export const convertedFile = (directory) =>
  join(
    directory,
    directory === offlineWasm
      ? "converted-core-offline.js"
      : "converted-core.js",
  );

// Node prints the whole source line of an uncaught error.
export const LINE_LENGTH = 1_000;

// The WebAssembly features that Rust's target enables by default. All recent runtimes support them.
export const FEATURES = [
  "--enable-bulk-memory",
  "--enable-multivalue",
  "--enable-mutable-globals",
  "--enable-nontrapping-float-to-int",
  "--enable-reference-types",
  "--enable-sign-ext",
];

export const run = (command, args, env = {}) =>
  execFileSync(command, args, {
    cwd: join(packageDirectory, ".."),
    stdio: "inherit",
    env: { ...process.env, ...env },
  });

/** Runs one of Binaryen's tools, and returns its output. */
export function binaryen(name, args) {
  const tool = fileURLToPath(import.meta.resolve(`binaryen/bin/${name}`));
  return execFileSync(process.execPath, [tool, ...args], {
    encoding: "utf8",
    maxBuffer: Number.POSITIVE_INFINITY,
  });
}

/** Replaces text in generated code, and fails if a new version of its generator no longer emits that text. */
export function replace(code, pattern, replacement) {
  const replaced = code.replace(pattern, replacement);
  if (replaced === code) throw new Error(`the code does not match ${pattern}`);
  return replaced;
}
