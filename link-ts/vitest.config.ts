import { defineConfig } from "vitest/config";

export default defineConfig({
  test: {
    include: ["test/**/*.test.ts", "test/**/*.test.tsx"],
    // The timeouts only catch hangs. They are not performance limits.
    testTimeout: 120_000,
    hookTimeout: 120_000,
    // The default leaves one core free, which runs the files one by one on a machine with two cores.
    maxWorkers: "100%",
    reporters: ["default", "junit"],
    outputFile: "../target/vitest/kalam-link.xml",
  },
});
