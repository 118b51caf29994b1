// Builds the npm package: compiles the Rust core to WebAssembly, embeds it, and writes bundles and types to dist/.
import { execFileSync } from "node:child_process";
import {
  copyFileSync,
  mkdirSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { homedir } from "node:os";
import { dirname, join, resolve } from "node:path";
import { fileURLToPath } from "node:url";
import { build } from "tsup";

const here = dirname(fileURLToPath(import.meta.url));
const wasm = join(here, "wasm");
const dist = join(here, "dist");
const root = join(here, "..");
const target = resolve(
  root,
  process.env.CARGO_TARGET_DIR ?? join(homedir(), ".cache/kalamdb/target"),
);
const MODULE = "kalam_link_wasm";
// Node prints the whole source line of an uncaught error.
const LINE_LENGTH = 1_000;
// The WebAssembly features that Rust's target enables by default. All recent runtimes support them.
const FEATURES = [
  "--enable-bulk-memory",
  "--enable-multivalue",
  "--enable-mutable-globals",
  "--enable-nontrapping-float-to-int",
  "--enable-reference-types",
  "--enable-sign-ext",
];
/** The directory of the module that also has offline mode. */
const offlineWasm = join(wasm, "offline");
const optimizer = fileURLToPath(import.meta.resolve("binaryen/bin/wasm-opt"));
const wasmFile = (directory) => join(directory, `${MODULE}_bg.wasm`);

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

const run = (command, args, env = {}) =>
  execFileSync(command, args, {
    cwd: root,
    stdio: "inherit",
    env: { ...process.env, ...env },
  });

function compile(directory, features = []) {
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
  run(process.execPath, [
    optimizer,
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
  const report = execFileSync(process.execPath, [
    optimizer,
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

/** Returns the wasm, deflated and in base64. */
async function pack(directory) {
  // Zopfli's output is 5% smaller than zlib's, but takes seconds instead of milliseconds. It is imported late
  // because, once loaded, it prints its own source with every error.
  const { zlibAsync } = await import("@gfx/zopfli");
  const deflated = await zlibAsync(readFileSync(wasmFile(directory)), {});
  return Buffer.from(deflated).toString("base64");
}

/** The results of `pack` by directory, which all bundles share. */
const packed = {};

/** Resolves `virtual:core` to the packed wasm of a directory, and the core's bindings to those of that directory. */
const packedCore = (directory) => ({
  name: "packed-core",
  setup({ onResolve, onLoad }) {
    onResolve({ filter: /\/kalam_link_wasm\.js$/ }, () => ({
      path: join(directory, `${MODULE}.js`),
    }));
    onResolve({ filter: /^virtual:core$/ }, () => ({
      path: "core",
      namespace: "packed",
    }));
    onLoad({ filter: /.*/, namespace: "packed" }, async () => {
      packed[directory] ??= pack(directory);
      return {
        contents: `export default ${JSON.stringify(await packed[directory])};`,
      };
    });
  },
});

/** Resolves `.wasm` imports to the packaged file, for runtimes that import WebAssembly as a module. */
const packagedWasm = {
  name: "packaged-wasm",
  setup({ onResolve }) {
    onResolve({ filter: /\.wasm$/ }, () => ({
      path: `./wasm/${MODULE}_bg.wasm`,
      external: true,
    }));
  },
};

/** Joins the lines into which `lineLimit` splits the packed wasm, because they compress badly. */
const joinPacked = {
  name: "join-packed",
  renderChunk: (code) => ({
    code: code.replace(
      /"(?:[\w+/=]*\\\n){10,}[\w+/=]*"/,
      (text) => `\n${text.replaceAll("\\\n", "")}\n`,
    ),
  }),
};

const common = {
  outDir: dist,
  target: "es2022",
  platform: "neutral",
  // Users should not have to enable the type library for `await using` themselves.
  dts: { banner: '/// <reference lib="esnext.disposable" />' },
  minify: true,
  esbuildOptions: (options) => {
    options.lineLimit = LINE_LENGTH;
  },
  plugins: [joinPacked],
  treeshake: true,
  splitting: false,
  external: [
    "kalam-link",
    "ws",
    "react",
    "vue",
    "@tanstack/db",
    "yjs",
    "y-protocols",
    "ai",
  ],
  esbuildPlugins: [packedCore(wasm), packagedWasm],
  silent: true,
};

/** A shim for Jest's jsdom, which hides Node's `fetch`. That function is in no module, and accepts only Node's own signals. */
const JSDOM_FETCH = `"use strict";
var nodeGlobal = (name, from = "vm") => module.require(from).runInThisContext(name);
var fetch = async (url, init) => {
  if (globalThis.fetch) return globalThis.fetch(url, init);
  const signal = init?.signal, request = new (nodeGlobal("AbortController"))(), abort = () => request.abort(signal.reason);
  if (signal?.aborted) abort();
  signal?.addEventListener("abort", abort);
  return nodeGlobal("fetch")(url, { ...init, signal: request.signal });
};`;

/**
 * A shim for jsdom, which selects the browser build but hides these Node globals. The module names are in a variable so
 * that bundlers do not resolve them.
 */
const JSDOM_GLOBALS = `${JSDOM_FETCH}
var Response = globalThis.Response ?? nodeGlobal("Response");
var [TextEncoder, TextDecoder, DecompressionStream] = [["TextEncoder", "util"], ["TextDecoder", "util"], ["DecompressionStream", "stream/web"]]
  .map(([name, from]) => globalThis[name] ?? module.require(from)[name]);`;

function prepend(name, code) {
  const file = join(dist, name);
  writeFileSync(file, `${code}\n${readFileSync(file, "utf8")}`);
}

/** Makes the CommonJS bundle require `ws`, because Jest rejects `import()` unless Node runs with an experimental flag. */
function requireSocketPackage() {
  const file = join(dist, "node.cjs");
  const code = readFileSync(file, "utf8");
  const replaced = code.replace(/await import\(["']ws["']\)/, 'require("ws")');
  if (replaced === code) throw new Error("node.cjs does not import `ws`");
  writeFileSync(file, replaced);
}

async function bundle() {
  rmSync(dist, { recursive: true, force: true });
  const entry = (name) => ({ [name]: join(here, "src/entry", `${name}.ts`) });
  await build({ ...common, format: ["esm"], entry: entry("browser") });
  // Makes Chromium compile all functions in the background during loading, instead of each on its first call.
  prepend("browser.js", "//# allFunctionsCalledOnLoad");
  await build({
    ...common,
    format: ["cjs"],
    entry: entry("browser"),
    dts: false,
  });
  prepend("browser.cjs", JSDOM_GLOBALS);
  await build({
    ...common,
    format: ["esm", "cjs"],
    entry: entry("node"),
    // Size does not matter on a server, and stack traces keep their names.
    minify: false,
  });
  requireSocketPackage();
  await build({ ...common, format: ["esm"], entry: entry("workerd") });
  await build({
    ...common,
    format: ["esm", "cjs"],
    entry: entry("offline"),
    esbuildPlugins: [packedCore(offlineWasm)],
  });
  prepend("offline.cjs", JSDOM_GLOBALS);
  const parts = {
    store: "store.ts",
    react: "react.tsx",
    vue: "vue.ts",
    "tanstack-db": "tanstack-db.ts",
    yjs: "yjs.ts",
    accounts: "accounts.ts",
    ai: "ai.ts",
  };
  for (const [name, file] of Object.entries(parts))
    await build({
      ...common,
      format: ["esm", "cjs"],
      entry: { [name]: join(here, "src", file) },
    });
  await build({
    ...common,
    format: ["esm", "cjs"],
    entry: { testing: join(here, "src/testing.ts") },
    platform: "node",
    minify: false,
  });
  prepend("accounts.cjs", JSDOM_FETCH);
  // Bundling drops directives.
  for (const name of ["react.js", "react.cjs"]) prepend(name, '"use client";');
  mkdirSync(join(dist, "wasm"), { recursive: true });
  copyFileSync(wasmFile(wasm), wasmFile(join(dist, "wasm")));
}

if (!process.argv.includes("--js-only")) {
  rmSync(wasm, { recursive: true, force: true });
  compile(wasm);
  compile(offlineWasm, ["--features", "offline"]);
}
await bundle();
// The license must be distributed with the package.
copyFileSync(join(here, "../LICENSE"), join(here, "LICENSE"));
// Fails when the package is larger than package.json allows.
run("npm", ["run", "--silent", "--workspace", "kalam-link", "size"]);
