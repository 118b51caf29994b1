// The `kalam-link/testing` entry point: a temporary server for an application's tests.
import { randomUUID } from "node:crypto";
import {
  Auth,
  type ClientOptions,
  createClient,
  type KalamClient,
  type RegisteredDatabase,
} from "kalam-link";
import { projectFormats } from "./testing/project-formats.js";
import { ServerProcess } from "./testing/server-process.js";

/**
 * Options for {@link startServer}. Relative paths start at the working directory.
 *
 * @example
 * ```ts
 * const options: TestServerOptions = { migrations: "migrations", config: "server.toml" };
 * ```
 */
export interface TestServerOptions {
  /** The directory of the migrations to apply. By default, the database is empty. */
  migrations?: string;
  /** A SQL file, such as the project's `seed.sql`, that `root` runs after the migrations. */
  seed?: string;
  /** A configuration file. The server overrides its address, data directory and root password, and writes mail to files. It schedules no backups and joins no cluster. */
  config?: string;
  /** Settings as environment variables. The server does not inherit `KALAMDB_*` variables, which could be those of production. */
  env?: Record<string, string>;
  /** The directory that contains `kalamdb-server` and `kalam`. By default, they come from the project's package `kalamdb`, or else from the `PATH`. */
  binaryDirectory?: string;
}

/**
 * Options for {@link TestServer.clientFor}. `values`, `bigint` and `timestamps` default to the settings under `kalam` in the
 * `package.json` of the working directory, which the generated types assume.
 *
 * @example
 * ```ts
 * const worker: TestClientOptions = { role: "service", namespace: "chat" };
 * ```
 */
export interface TestClientOptions
  extends Partial<Omit<ClientOptions, "url" | "auth">> {
  /** The role of the account, if the call creates it. Defaults to `user`. */
  role?: "user" | "service" | "dba";
  /** The verified email address of the account, if the call creates it. */
  email?: string;
}

/**
 * A running server, created by {@link startServer}.
 *
 * @example
 * ```ts
 * const signIn = (server: TestServer) => createClient({ url: server.url, auth: Auth.basic("root", server.password) });
 * ```
 */
export interface TestServer extends AsyncDisposable {
  url: string;
  /** The password of `root`, and of every account that `clientFor` has returned a client for. */
  password: string;
  /** The directory to which the server writes its mail, such as sign-up links. */
  mailDirectory: string;
  /** Returns a new client that is signed in as `user`, and creates the account if necessary. `root` is the administrator. */
  clientFor<D = RegisteredDatabase>(
    user: string,
    options?: TestClientOptions,
  ): Promise<KalamClient<D>>;
  /** Disconnects the clients of `clientFor`, stops the server and deletes its data. `await using` calls it too. */
  stop(): Promise<void>;
}

/**
 * Starts an installed `kalamdb-server` on a free port, with a temporary data directory. It rejects with `UNSUPPORTED` if
 * KalamDB is not installed, and with `INVALID_INPUT` if the configuration, a migration or the seed file fails.
 *
 * @example
 * ```ts
 * await using server = await startServer({ migrations: "migrations" });
 * const ada = await server.clientFor("ada");
 * await ada.insert("chat.messages", { body: "Hello" });
 * ```
 */
export async function startServer(
  options: TestServerOptions = {},
): Promise<TestServer> {
  const password = `Test-${randomUUID()}`;
  const server = new ServerProcess(options, password);
  const url = await server.start();
  const root = createClient({ url, auth: Auth.basic("root", password) });
  const clients = [root];
  const accounts = new Map<string, unknown>([["root", "exists"]]);

  const createAccount = async (user: string, role: string, email?: string) => {
    const name = literal(user);
    const address = email ? `EMAIL ${literal(email)} VERIFIED` : "";
    await root.query(
      `CREATE USER IF NOT EXISTS ${name} WITH INTERNAL ROLE ${role} ${address}`,
    );
    // A migration may have created the account, with another password.
    await root.query(`ALTER USER ${name} SET PASSWORD '${password}'`);
  };
  const stop = async () => {
    await Promise.all(clients.map((client) => client.disconnect()));
    await server.stop();
  };
  return {
    url,
    password,
    mailDirectory: server.mailDirectory,
    async clientFor(user, { role = "user", email, ...others } = {}) {
      if (!accounts.has(user))
        accounts.set(user, createAccount(user, role, email));
      await accounts.get(user);
      const auth = Auth.basic(user, password);
      const client = createClient({
        ...projectFormats(),
        ...others,
        url,
        auth,
      });
      clients.push(client);
      return client;
    },
    stop,
    [Symbol.asyncDispose]: stop,
  };
}

const literal = (text: string): string => `'${text.replaceAll("'", "''")}'`;
