import { defineConfig } from "vitest/config";
import { AI_SDK_7 } from "./test/support/ai-sdk.js";
import { vitestOptions } from "./test/support/vitest-options.js";

const { include, ...options } = vitestOptions("kalam-link", "test");

/** Runs the tests of `kalam-link/ai` again with AI SDK 7, in the slow tier. */
const withAiSdk7 = {
  name: "ai-7",
  include: process.env.TEST_TIER === "fast" ? [] : ["test/*/ai{,-*}.test.ts"],
  alias: AI_SDK_7,
  env: { KALAMDB_AI_SDK: "7" },
};

export default defineConfig({
  test: {
    ...options,
    projects: [
      { extends: true, test: { name: "main", include } },
      { extends: true, test: withAiSdk7 },
    ],
  },
});
