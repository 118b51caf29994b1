import { defineConfig } from "vitest/config";
import { vitestOptions } from "../../../link-ts/test/support/vitest-options.js";

export default defineConfig({ test: vitestOptions("postgres-clients", ".") });
