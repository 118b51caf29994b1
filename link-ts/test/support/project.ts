// Creates and runs a project with `kalam init` and `kalam dev`, in a temporary directory.
import { type ChildProcess, execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import {
  mkdirSync,
  mkdtempSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { delimiter, dirname, join } from "node:path";
import { expect, onTestFinished } from "vitest";
import { binary, inheritedEnvironment } from "./server.js";

const KALAM = join(dirname(binary), "kalam");
/** Below the ports that the operating system assigns, so that no other test takes it before Vite listens. */
const APP_PORT = 15_000 + (process.pid % 5_000);

export class Project {
  readonly #home = mkdtempSync(join(tmpdir(), "kalam-project-"));
  readonly directory = join(this.#home, "app");
  readonly url = `http://127.0.0.1:${APP_PORT}/`;
  readonly #options = {
    cwd: this.directory,
    env: {
      // The npm that runs the tests passes its workspace settings on.
      ...Object.fromEntries(
        Object.entries(inheritedEnvironment()).filter(
          ([name]) =>
            !/^npm_config_(workspace|local_prefix)|^NODE_ENV$/.test(name),
        ),
      ),
      PATH: dirname(binary) + delimiter + process.env.PATH,
      XDG_CONFIG_HOME: join(this.#home, "config"),
      XDG_CACHE_HOME: join(this.#home, "cache"),
      XDG_STATE_HOME: join(this.#home, "state"),
      NO_COLOR: "1",
      NEXT_TELEMETRY_DISABLED: "1",
      MODEL: "",
      OPENAI_MODEL: "",
      npm_config_prefer_offline: "true",
    },
  };
  #dev: ChildProcess | undefined;
  #closed: Promise<unknown[]> | undefined;
  /** The output of `kalam dev` after the last match of `prints`. */
  #unread = "";

  /** Runs `kalam init` in a directory with these files. */
  constructor(files: Record<string, string>, ...template: string[]) {
    mkdirSync(this.directory);
    for (const [path, text] of Object.entries(files)) this.write(path, text);
    onTestFinished(async ({ task }) => {
      await this.stop();
      if (task.result?.state === "fail") console.error(this.#unread);
      rmSync(this.#home, { recursive: true, force: true });
    });
    this.kalam("init", ...template);
  }

  kalam(...args: string[]): string {
    return this.run(KALAM, ...args);
  }

  run(program: string, ...args: string[]): string {
    return execFileSync(program, args, {
      ...this.#options,
      encoding: "utf8",
      stdio: "pipe",
    }).trim();
  }

  read(path: string): string {
    return readFileSync(join(this.directory, path), "utf8");
  }

  write(path: string, text: string): void {
    mkdirSync(dirname(join(this.directory, path)), { recursive: true });
    writeFileSync(join(this.directory, path), text);
  }

  /** Starts `kalam dev`, and waits until the web app is ready. */
  async start(...args: string[]): Promise<void> {
    const ports = ["--app-port", String(APP_PORT), "--server-port", "0"];
    this.spawn(KALAM, "dev", ...ports, ...args);
    const output = await this.prints(/^(.*)Local:/s);
    expect(output).not.toContain("Save a correction");
    const { types } = JSON.parse(this.read("package.json")).kalam;
    for (const path of Object.values(types))
      expect(output).toContain(`Generated the types in ${path}`);
  }

  /** Starts the process that `prints` and `stop` refer to. */
  spawn(program: string, ...args: string[]): void {
    this.#dev = spawn(program, args, this.#options);
    this.#closed = once(this.#dev, "close");
    for (const stream of [this.#dev.stdout, this.#dev.stderr])
      stream?.on("data", (chunk) => {
        this.#unread += chunk;
      });
  }

  /** Waits for output, and returns the pattern's first group. */
  async prints(pattern: RegExp): Promise<string> {
    while (this.#dev?.exitCode === null && !this.#dev.signalCode) {
      const found = pattern.exec(this.#unread);
      if (found) {
        this.#unread = this.#unread.slice(found.index + found[0].length);
        return found[1] ?? "";
      }
      await new Promise((resolve) => setTimeout(resolve, 20));
    }
    throw new Error(`kalam dev exited without printing ${pattern}`);
  }

  /** Presses Ctrl-C, and returns the exit code. The output closes only when the server and Vite have exited too. */
  async stop(signal: NodeJS.Signals = "SIGINT"): Promise<unknown> {
    this.#dev?.kill(signal);
    return (await this.#closed)?.[0];
  }
}
