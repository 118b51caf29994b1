// The plugins that put the core into a bundle: as packed WebAssembly, as a `.wasm` file, or converted to JavaScript.
import { readFileSync } from "node:fs";
import { basename, join } from "node:path";
import { convertedFile, MODULE, wasmFile } from "./tools.mjs";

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
export const packedCore = (directory) => ({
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
export const packagedWasm = {
  name: "packaged-wasm",
  setup({ onResolve }) {
    onResolve({ filter: /\.wasm$/ }, () => ({
      path: `./wasm/${MODULE}_bg.wasm`,
      external: true,
    }));
  },
};

/** Joins the lines into which `lineLimit` splits the packed wasm, because they compress badly. */
export const joinPacked = {
  name: "join-packed",
  renderChunk: (code) => ({
    code: code.replace(
      /"(?:[\w+/=]*\\\n){10,}[\w+/=]*"/,
      (text) => `\n${text.replaceAll("\\\n", "")}\n`,
    ),
  }),
};

/** Resolves `virtual:converted-core`, for runtimes that always need the converted core. */
export const convertedCore = (resolution) => ({
  name: "converted-core",
  setup({ onResolve }) {
    onResolve({ filter: /^virtual:converted-core$/ }, () => resolution);
  },
});

/**
 * The source of `virtual:import-converted-core` in each format. It imports a URL instead of a module, because a bundler that
 * cannot split code would inline the module or fail. Vite and webpack copy the URL's file to their output.
 */
const importers = (name) => ({
  esm: `export default async () => import(new URL("./${name}", import.meta.url).href);`,
  iife: `const base = globalThis.document?.currentScript?.src;
    export default async () => import(new URL("./${name}", base).href);`,
  cjs: `export default async () => { throw new Error("a CommonJS module has no URL"); };`,
});

/** Resolves `virtual:import-converted-core`, which downloads the converted core on demand. */
export const importedCore = (directory) => ({
  name: "imported-core",
  setup({ onResolve, onLoad, initialOptions }) {
    onResolve({ filter: /^virtual:import-converted-core$/ }, () => ({
      path: "core",
      namespace: "imported",
    }));
    onLoad({ filter: /.*/, namespace: "imported" }, () => ({
      contents: importers(basename(convertedFile(directory)))[
        JSON.parse(initialOptions.define.TSUP_FORMAT)
      ],
    }));
  },
});
