// Converts the core to JavaScript, for runtimes that have no WebAssembly or forbid it.
import { appendFileSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { transformSync } from "esbuild";
import {
  binaryen,
  convertedFile,
  FEATURES,
  LINE_LENGTH,
  MODULE,
  replace,
  wasmFile,
} from "./tools.mjs";

/** The functions that replace the instructions which wasm2js does not support. */
const HELPERS = `
 (import "host" "get" (func $table.get (param i32) (result externref)))
 (import "host" "set" (func $table.set (param i32 externref)))
 (import "host" "grow" (func $table.grow (param externref i32) (result i32)))
 (import "host" "fill" (func $table.fill (param i32 externref i32)))
 (import "host" "onGrow" (func $onGrow))`;

/** Growth replaces the memory's buffer without detaching the old one, so the bindings must be told to drop their views. */
const GROW_MEMORY = `
 (func $memory.grow (param i32) (result i32) (call $onGrow) (memory.grow (local.get 0)))`;

/**
 * Rewrites a module in text format without the two features that wasm2js lacks. The table of JavaScript objects becomes
 * an array, and so do multiple results. The module's interface stays the same, so it needs no bindings of its own.
 */
function lower(text) {
  const [, table, size] = /\(table \$(\w+) (\d+) externref\)/.exec(text);
  const tableExport = new RegExp(
    `\\(export "(\\S+)" \\(table \\$${table}\\)\\)`,
  );
  const tuples = new Set();
  const lowerTuples = (item) => {
    const types = /\(result (\w+(?: \w+)+)\)/.exec(item)?.[1];
    if (!types) return item;
    const name = `$tuple.${types.replaceAll(" ", ".")}`;
    tuples.add(
      `(import "host" "tuple" (func ${name} (param ${types}) (result externref)))`,
    );
    return item
      .replaceAll(`(result ${types})`, "(result externref)")
      .replace(/\(tuple\.make \d/g, () => `(call ${name}`);
  };
  const items = text
    .replace(`(table $${table} ${size} externref)`, "")
    .replace(tableExport, "")
    .replace(new RegExp(`\\((table\\.\\w+) \\$${table}\\b`, "g"), "(call $$$1")
    .replaceAll("(memory.grow", "(call $memory.grow")
    .split(/^(?= \()/m)
    .map(lowerTuples);
  const [header, ...rest] = items;
  const body = rest.join("").replace(/\)\s*$/, "");
  return {
    text: `${header}${HELPERS}${[...tuples].join("")}${body}${GROW_MEMORY})`,
    tableName: tableExport.exec(text)[1],
    tableSize: Number(size),
  };
}

/** Adds `initConverted` to a module's bindings. It is the counterpart of `initSync`. */
function extendBindings(directory) {
  const file = join(directory, `${MODULE}.js`);
  const views = new Set(
    readFileSync(file, "utf8").match(/\bcached\w+Memory0\b/g),
  );
  if (views.size === 0)
    throw new Error(`${file} caches no views of the memory`);
  appendFileSync(
    file,
    `
export function initConverted(core) {
  const dropViews = () => { ${[...views].join(" = ")} = null; };
  __wbg_finalize_init({ exports: core.createExports(__wbg_get_imports(), dropViews) });
}`,
  );
  appendFileSync(
    join(directory, `${MODULE}.d.ts`),
    "export function initConverted(core: object): void;\n",
  );
}

/** Converts the module in a directory, and lets its bindings load the result. */
export function convertCore(directory) {
  const outFile = convertedFile(directory);
  const textFile = `${outFile}.wat`;
  const { text, tableName, tableSize } = lower(
    binaryen("wasm-opt", [
      ...[wasmFile(directory), ...FEATURES, "--emit-text", "-o", "-"],
      ...["--llvm-nontrapping-fptoint-lowering", "--signext-lowering"],
    ]),
  );
  writeFileSync(textFile, text);
  let code = binaryen("wasm2js", [
    textFile,
    "-O1",
    "--emscripten",
    ...FEATURES,
  ]);
  rmSync(textFile);
  // The client recognizes a crash by the name of WebAssembly's error.
  code = replace(
    code,
    /\bwasm2js_trap\(\) \{.*?\}/s,
    'wasm2js_trap() { throw Object.assign(new Error("unreachable"), { name: "RuntimeError" }); }',
  );
  const module = `${code}
export function createExports(imports, onGrow) {
  const objects = new Array(${tableSize}).fill(null);
  const host = {
    get: (index) => objects[index],
    set: (index, value) => { objects[index] = value; },
    grow: (value, count) => {
      const size = objects.length;
      objects.length += count;
      objects.fill(value, size);
      return size;
    },
    fill: (index, value, count) => { objects.fill(value, index, index + count); },
    tuple: (...values) => values,
    onGrow,
  };
  return { ...instantiate({ ...imports, host }), ${JSON.stringify(tableName)}: host };
}`;
  const options = { minify: true, lineLimit: LINE_LENGTH, target: "es2022" };
  writeFileSync(outFile, transformSync(module, options).code);
  extendBindings(directory);
}
