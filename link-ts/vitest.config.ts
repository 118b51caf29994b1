import { defineConfig } from "vitest/config";
import { vitestOptions } from "./test/support/vitest-options.js";

export default defineConfig({ test: vitestOptions("kalam-link", "test") });
