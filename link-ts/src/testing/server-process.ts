// Runs `kalamdb-server` and `kalam` in a temporary directory.
import { type ChildProcess, spawn } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import { createRequire } from "node:module";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { KalamError } from "../errors.js";
import type { TestServerOptions } from "../testing.js";

/** A child process, with a promise that resolves once it has exited or could not start. */
interface Child {
  process: ChildProcess;
  failure: Promise<KalamError | undefined>;
}

/** The most output that is kept for an error message. */
const OUTPUT_CHARS_MAX = 10_000;

export class ServerProcess {
  readonly #directory = mkdtempSync(join(tmpdir(), "kalamdb-test-"));
  readonly mailDirectory = join(this.#directory, "mail");
  readonly #options: TestServerOptions;
  readonly #password: string;
  readonly #children: Child[] = [];

  constructor(options: TestServerOptions, password: string) {
    this.#options = options;
    this.#password = password;
  }

  /** Starts the server, applies the migrations and the seed file, and returns the URL. A failure leaves nothing behind. */
  async start(): Promise<string> {
    process.on("exit", this.#removeNow);
    try {
      const url = await this.#listen();
      const { migrations, seed } = this.#options;
      if (migrations !== undefined)
        await this.#kalam(url, "migrate", "up", "--dir", migrations);
      if (seed !== undefined) await this.#kalam(url, "--quiet", "--file", seed);
      return url;
    } catch (error) {
      await this.stop();
      throw error;
    }
  }

  async stop(): Promise<void> {
    this.#kill();
    await Promise.all(this.#children.map(({ failure }) => failure));
    process.off("exit", this.#removeNow);
    this.#removeNow();
  }

  #kill(): void {
    // The data is discarded, so a graceful shutdown would only take longer.
    for (const child of this.#children) child.process.kill("SIGKILL");
  }

  readonly #removeNow = (): void => {
    this.#kill();
    rmSync(this.#directory, { recursive: true, force: true, maxRetries: 3 });
  };

  #listen(): Promise<string> {
    const { config, env } = this.#options;
    const args = [
      ...(config ? ["--config", config] : []),
      ...["--host", "127.0.0.1", "--port", "0"],
      ...["--data-dir", join(this.#directory, "data")],
    ];
    const settings = {
      KALAMDB_DURABILITY: "relaxed",
      KALAMDB_ACCOUNTS_LINK_URL: "http://localhost",
      KALAMDB_MAIL_DIRECTORY: this.mailDirectory,
      // Production can use the same file, and a test database must stay out of its backups and its cluster.
      KALAMDB_BACKUP_DIRECTORY: "",
      KALAMDB_BACKUP_STORAGE: "",
      KALAMDB_BACKUP_CONTINUOUS: "false",
      KALAMDB_CLUSTER_PEERS: "",
      ...env,
      KALAMDB_ROOT_PASSWORD: this.#password,
    };
    return new Promise((resolve, reject) => {
      const { failure } = this.#run(
        "kalamdb-server",
        args,
        settings,
        (output) => {
          const [, url] = /ready at (https?:\S+)\s/.exec(output) ?? [];
          if (url) resolve(url);
        },
      );
      void failure.then(reject);
    });
  }

  async #kalam(url: string, ...args: string[]): Promise<void> {
    const error = await this.#run("kalam", args, {
      KALAM_URL: url,
      KALAM_USER: "root",
      KALAM_PASSWORD: this.#password,
    }).failure;
    if (error) throw error;
  }

  #run(
    name: string,
    args: string[],
    settings: Record<string, string>,
    onOutput?: (output: string) => void,
  ): Child {
    const { binaryDirectory = packagedBinaries() } = this.#options;
    const inherited = Object.entries(process.env).filter(
      ([key]) => !/^KALAM(DB)?_/.test(key),
    );
    const path = binaryDirectory ? resolve(binaryDirectory, name) : name;
    const child = spawn(path, args, {
      // A separate home directory hides the server from the developer's shell, and the saved logins from `kalam`.
      env: {
        ...Object.fromEntries(inherited),
        HOME: this.#directory,
        ...settings,
      },
      stdio: ["ignore", "pipe", "pipe"],
    });
    let output = "";
    for (const stream of [child.stdout, child.stderr])
      stream.setEncoding("utf8").on("data", (text: string) => {
        output = output.slice(-OUTPUT_CHARS_MAX) + text;
        onOutput?.(output);
      });
    const failure = new Promise<KalamError | undefined>((settle) => {
      child.once("error", (cause) => settle(notInstalled(path, cause)));
      child.once("close", (code) =>
        settle(code === 0 ? undefined : failed(name, output)),
      );
    });
    const started = { process: child, failure };
    this.#children.push(started);
    return started;
  }
}

/** Returns the directory of the binaries, if the project in the working directory has the package `kalamdb`. */
function packagedBinaries(): string | undefined {
  const load = createRequire(resolve("package.json"));
  try {
    load.resolve("kalamdb");
  } catch {
    return undefined;
  }
  return load("kalamdb").binaryDirectory();
}

function notInstalled(path: string, cause: Error): KalamError {
  return new KalamError({
    code: "UNSUPPORTED",
    message: `cannot run \`${path}\`: ${cause.message}`,
    hint: "install KalamDB, or set `binaryDirectory`",
    cause,
  });
}

function failed(name: string, output: string): KalamError {
  return new KalamError({
    code: "INVALID_INPUT",
    message: `\`${name}\` failed:\n${output.trim()}`,
  });
}
