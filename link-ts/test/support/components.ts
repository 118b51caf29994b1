// Bundles React, Vue and Svelte components from their source text, with each framework's own compiler.
import { build, type Plugin } from "esbuild";
import { compile } from "svelte/compiler";
import { compileScript, parse } from "vue/compiler-sfc";

type Target = "browser" | "node";

/** Bundles `code`, which can import each of `files` as `./name`. For Node, the bundle is a CommonJS module. */
export async function bundleComponents(
  code: string,
  files: Record<string, string>,
  target: Target,
): Promise<string> {
  const resolveDir = import.meta.dirname;
  const inMemory: Plugin = {
    name: "in-memory",
    setup({ onResolve, onLoad }) {
      onResolve({ filter: /^\.\// }, ({ path, importer }) =>
        path.slice(2) in files && !importer.includes("node_modules")
          ? { path: path.slice(2), namespace: "memory" }
          : undefined,
      );
      onLoad({ filter: /./, namespace: "memory" }, ({ path }) => ({
        contents: compileFile(path, files[path] as string, target),
        loader: path.endsWith(".tsx") ? "tsx" : "ts",
        resolveDir,
      }));
    },
  };
  const { outputFiles } = await build({
    stdin: { contents: code, resolveDir },
    bundle: true,
    write: false,
    platform: target,
    format: target === "node" ? "cjs" : "esm",
    jsx: "automatic",
    // The development builds warn about mistakes, such as a hydration mismatch.
    conditions: ["development"],
    define: {
      "process.env.NODE_ENV": '"development"',
      __VUE_OPTIONS_API__: "true",
      __VUE_PROD_DEVTOOLS__: "false",
      __VUE_PROD_HYDRATION_MISMATCH_DETAILS__: "false",
    },
    plugins: [inMemory],
  });
  return outputFiles[0]?.text ?? "";
}

function compileFile(filename: string, source: string, target: Target): string {
  if (filename.endsWith(".svelte")) {
    const generate = target === "node" ? "server" : "client";
    return compile(source, { filename, generate }).js.code;
  }
  if (!filename.endsWith(".vue")) return source;
  const { descriptor } = parse(source, { filename });
  return compileScript(descriptor, { id: filename, inlineTemplate: true })
    .content;
}
