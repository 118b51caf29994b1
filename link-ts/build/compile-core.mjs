// Compiles the Rust core to WebAssembly, and writes the modules with their bindings to wasm/.
import { readFileSync, writeFileSync } from "node:fs";
import { homedir } from "node:os";
import { join, resolve } from "node:path";
import {
  binaryen,
  FEATURES,
  MODULE,
  packageDirectory,
  run,
  wasmFile,
} from "./tools.mjs";

const target = resolve(
  packageDirectory,
  "..",
  process.env.CARGO_TARGET_DIR ?? join(homedir(), ".cache/kalamdb/target"),
);

/**
 * Recompiles the standard library for size, and makes a panic trap immediately. A panic traps in any case, and its message
 * is never shown. These options are unstable, so check them when rust-toolchain.toml changes.
 */
const SMALL_STD = {
  RUSTC_BOOTSTRAP: "1",
  CARGO_UNSTABLE_BUILD_STD: "std,panic_abort",
  CARGO_UNSTABLE_BUILD_STD_FEATURES: "optimize_for_size",
  CARGO_UNSTABLE_PANIC_IMMEDIATE_ABORT: "true",
  CARGO_PROFILE_WASM_PANIC: "immediate-abort",
};

/** Compiles and optimises one module. */
export function compile(directory, features = []) {
  run(
    "wasm-pack",
    [
      ...["--log-level", "error"],
      ...["build", "--target", "web", "--profile", "wasm"],
      // scripts/setup.sh installs wasm-bindgen, and this script optimises and packages the module.
      ...["--mode", "no-install", "--no-opt", "--no-pack"],
      ...["--out-dir", directory, "--out-name", MODULE, "link-wasm/link-npm"],
      ...["--locked", ...features],
    ],
    { ...SMALL_STD, CARGO_TARGET_DIR: target },
  );
  binaryen("wasm-opt", [
    ...["-Oz", "--strip-debug", "--strip-producers", ...FEATURES],
    // Rebuilding the control flow makes the compressed module almost 1% smaller.
    ...["--flatten", "--rereloop", "-Oz", "--gufa", "-Oz"],
    ...["--flatten", "--rereloop", "-Oz", "-Oz"],
    ...["--strip-target-features", "--reorder-functions-by-name"],
    // Similar functions compress better than one merged function with extra parameters.
    "--skip-pass=merge-similar-functions",
    // A repeated expression compresses better than a local variable that holds its value.
    "--skip-pass=local-cse",
    // Folds constant offsets into loads and stores. The first kilobyte is the far end of the 1 MiB stack.
    "--low-memory-unused",
    // Limit inlining. Browsers compile a function on its first call, so one huge function delays the first row.
    ...["--one-caller-inline-max-function-size", "30"],
    ...[wasmFile(directory), "-o", wasmFile(directory)],
  ]);
  shortenNames(directory);
}

/** Shortens the names of the module's imports and exports, which a bundle has twice, and many of which end with a hash. */
function shortenNames(directory) {
  const file = wasmFile(directory);
  const report = binaryen("wasm-opt", [
    ...["--minify-imports-and-exports-and-modules", ...FEATURES],
    ...["--strip-target-features", file, "-o", file],
  ]);
  const { imports, exports } = JSON.parse(report);
  const imported = new Map(imports.map(([, name, short]) => [name, short]));
  const exported = new Map(exports);
  const glue = join(directory, `${MODULE}.js`);
  const code = readFileSync(glue, "utf8")
    .replace(`"./${MODULE}_bg.js":`, "a:")
    .replace(/\b__wb\w+(?=: )/g, (name) => imported.get(name) ?? name)
    .replace(/(?<=\bwasm\.)\w+/g, (name) => exported.get(name) ?? name);
  writeFileSync(glue, code);
}
