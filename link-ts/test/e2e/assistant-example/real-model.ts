// Both workers with a real model, in the long tests.
import { spawn } from "node:child_process";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { attach, pdfOf, REPOSITORY, rowsOf } from "../../support/assistant.js";
import { isLong } from "../../support/form.js";
import { ask, deploy } from "./site.js";

test.runIf(isLong).each(["TypeScript", "Python"] as const)(
  "the %s worker with llama.cpp",
  async (language) => {
    const options = [
      "--host",
      "127.0.0.1",
      "--port",
      "0",
      "--temp",
      "0",
      "--predict",
      "40",
    ];
    const llama = spawn(
      join(REPOSITORY, "scripts/serve-test-model.sh"),
      options,
      { stdio: ["ignore", "ignore", "pipe"] },
    );
    onTestFinished(() => void llama.kill("SIGKILL"));
    const url = await new Promise<string>((resolve, reject) => {
      let output = "";
      llama.stderr.on("data", (chunk) => {
        output += chunk;
        const found = /server is listening on (\S+)\s/.exec(output);
        if (found) resolve(`${found[1]}/v1`);
      });
      llama.once("exit", () => reject(new Error(output)));
    });
    const { root, page, startWorker, isIdle } = await deploy(
      language,
      false,
      url,
    );
    startWorker();
    await ask(page, "What is the capital of France?");
    await page.locator(".answer").getByText("Paris").waitFor();
    await attach(page, "cat.pdf", pdfOf("The name of our cat is Marmalade."));
    await ask(page, "What is the name of our cat?");
    await page.locator(".answer").getByText("Marmalade").waitFor();
    await isIdle();
    expect(
      await rowsOf(root.as("ada"), "SELECT DISTINCT status FROM messages"),
    ).toEqual([{ status: "done" }]);
  },
);
