// Runs a bundled module in workerd, the runtime of Cloudflare Workers.
import { spawn } from "node:child_process";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { onTestFinished } from "vitest";

/** Serves `main.js` and `core.wasm` of a directory until the test ends, and returns the URL. `settings` are more fields of the worker. */
export async function startWorkerd(
  program: string,
  directory: string,
  settings = "",
): Promise<string> {
  const config = join(directory, "config.capnp");
  writeFileSync(
    config,
    `using Workerd = import "/workerd/workerd.capnp";
     const config :Workerd.Config = (
       services = [
         (name = "main", worker = (
           modules = [
             (name = "main.js", esModule = embed "main.js"),
             (name = "core.wasm", wasm = embed "core.wasm"),
           ],
           compatibilityDate = "2026-01-01",
           globalOutbound = "network",
           ${settings}
         )),
         (name = "network", network = (allow = ["local"])),
       ],
       sockets = [(name = "http", address = "127.0.0.1:0", http = (), service = "main")],
     );`,
  );
  const child = spawn(program, ["serve", "--control-fd=3", config], {
    stdio: ["ignore", "inherit", "inherit", "pipe"],
  });
  onTestFinished(() => void child.kill());
  return new Promise((resolve, reject) => {
    child.once("exit", (code) => reject(new Error(`workerd exited: ${code}`)));
    child.stdio[3]?.on("data", (chunk: Buffer) => {
      const found = /"port":(\d+)/.exec(chunk.toString());
      if (found) resolve(`http://127.0.0.1:${found[1]}/`);
    });
  });
}
