// Starts a separate server for each test file, on a free port and in a temporary directory.
import { type ChildProcess, execFileSync, spawn } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import { homedir, tmpdir } from "node:os";
import { dirname, join } from "node:path";

const ROOT_PASSWORD = "Root-secret-123";

export const binary = join(
  process.env.CARGO_TARGET_DIR ?? join(homedir(), ".cache/kalamdb/target"),
  "debug",
  "kalamdb-server",
);

/** Returns the environment without the variables that configure tests, which a server would reject. */
export const inheritedEnvironment = () =>
  Object.fromEntries(
    Object.entries(process.env).filter(
      ([name]) => !name.startsWith("KALAMDB_"),
    ),
  );

/** A server process that a test can stop and restart. */
export class TestServer {
  readonly folder: string;
  readonly user = "root";
  readonly password = ROOT_PASSWORD;
  readonly #settings: Record<string, string>;
  #process: ChildProcess | undefined;
  url = "";
  /** The output of the server since its last start. */
  output = "";

  constructor(settings: Record<string, string> = {}) {
    this.folder = mkdtempSync(join(tmpdir(), "kalam-link-"));
    this.#settings = settings;
  }

  static async start(settings?: Record<string, string>): Promise<TestServer> {
    const server = new TestServer(settings);
    await server.start();
    return server;
  }

  /** Starts the server. A restart reuses the previous port. */
  async start(): Promise<void> {
    const port = this.url ? new URL(this.url).port : "0";
    const child = spawn(binary, [], {
      cwd: this.folder,
      env: {
        ...inheritedEnvironment(),
        HOME: this.folder,
        KALAMDB_DATA_DIR: join(this.folder, "data"),
        KALAMDB_SERVER_PORT: port,
        KALAMDB_ROOT_PASSWORD: ROOT_PASSWORD,
        ...this.#settings,
      },
      stdio: ["ignore", "pipe", "pipe"],
    });
    this.#process = child;
    this.output = "";
    this.url = await new Promise<string>((resolve, reject) => {
      const onOutput = (chunk: Buffer) => {
        this.output += chunk.toString();
        const found = /ready at (https?:\S+)/.exec(this.output);
        if (found?.[1]) resolve(found[1]);
      };
      child.stdout?.on("data", onOutput);
      child.stderr?.on("data", onOutput);
      child.once("error", reject);
      child.once("exit", (code) =>
        reject(new Error(`the server exited with ${code}: ${this.output}`)),
      );
    });
  }

  /** Runs the CLI as root and returns its output. */
  shell(...args: string[]): string {
    return this.shellIn(process.cwd(), ...args);
  }

  /** Like `shell`, with `directory` as the current directory. */
  shellIn(directory: string, ...args: string[]): string {
    const login = [
      "--url",
      this.url,
      "-u",
      this.user,
      "--password",
      this.password,
    ];
    return execFileSync(join(dirname(binary), "kalam"), [...args, ...login], {
      cwd: directory,
      encoding: "utf8",
      stdio: "pipe",
      env: { ...process.env, HOME: this.folder },
    });
  }

  get isRunning(): boolean {
    const child = this.#process;
    return !!child && child.exitCode === null && child.signalCode === null;
  }

  /** Pauses or resumes the process. */
  signal(signal: "SIGSTOP" | "SIGCONT"): void {
    this.#process?.kill(signal);
  }

  /** Kills the server, or shuts it down gracefully. */
  async stop(signal: "SIGKILL" | "SIGTERM" = "SIGTERM"): Promise<void> {
    const child = this.#process;
    if (!child || !this.isRunning) return;
    const exited = new Promise((resolve) => child.once("exit", resolve));
    child.kill(signal);
    await exited;
  }

  async dispose(): Promise<void> {
    await this.stop("SIGKILL");
    rmSync(this.folder, { recursive: true, force: true });
  }
}

/** Waits until a condition is true. */
export async function until(
  holds: () => boolean | Promise<boolean>,
  what: string,
): Promise<void> {
  const TRIES_MAX = 9_000;
  for (let tried = 0; tried < TRIES_MAX; tried += 1) {
    if (await holds()) return;
    await new Promise((resolve) => setTimeout(resolve, 10));
  }
  throw new Error(`never: ${what}`);
}
