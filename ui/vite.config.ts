import { readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { gzipSync } from "node:zlib";
import react from "@vitejs/plugin-react";
import { defineConfig, type Plugin } from "vitest/config";
import { vitestOptions } from "../link-ts/test/support/vitest-options.js";

/** Keeps only the gzipped files, so that the server embeds each file once, in the encoding that browsers request. */
const gzipOnly: Plugin = {
  name: "gzip-only",
  writeBundle({ dir = "dist" }, bundle) {
    for (const name of Object.keys(bundle)) {
      const file = join(dir, name);
      writeFileSync(`${file}.gz`, gzipSync(readFileSync(file), { level: 9 }));
      rmSync(file);
    }
  },
};

export default defineConfig({
  base: "/ui/",
  plugins: [react(), gzipOnly],
  resolve: { alias: { "~": join(import.meta.dirname, "src") } },
  build: {
    // The first browser versions that support `light-dark()`.
    target: ["chrome123", "firefox125", "safari17.5"],
    // The content security policy does not allow `data:` URLs.
    assetsInlineLimit: 0,
    modulePreload: { polyfill: false },
    license: { fileName: "assets/licenses.txt" },
  },
  server: { proxy: { "/v1": { target: "http://127.0.0.1:8080", ws: true } } },
  test: {
    ...vitestOptions("ui", "test"),
    testTimeout: 300_000,
    // Each file has its own server and browser, so the files can share the slow import of Playwright.
    isolate: false,
    expect: { poll: { timeout: 60_000 } },
  },
});
