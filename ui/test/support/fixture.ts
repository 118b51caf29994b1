// The fixture that starts a server and a browser for each test file.
import { Auth, createClient, type KalamClient } from "kalam-link";
import type { Browser } from "playwright-core";
import { afterAll, beforeAll } from "vitest";
import { launch } from "../../../link-ts/test/support/pages";
import { TestServer } from "../../../link-ts/test/support/server";
import { KeyboardDriver } from "./keyboard-driver";

export const PASSWORD = "Secret-123456";

export class Fixture {
  readonly server: TestServer;
  root!: KalamClient;
  browser!: Browser;

  constructor(setup: string, settings?: Record<string, string>) {
    this.server = new TestServer(settings);
    beforeAll(async () => {
      [this.browser] = await Promise.all([launch(), this.server.start()]);
      this.root = this.client("root", this.server.password);
      await this.root.query(
        `CREATE USER 'alice' WITH PASSWORD '${PASSWORD}' EMAIL 'alice@example.com'; ${setup}`,
      );
    });
    afterAll(async () => {
      await this.browser.close();
      await this.server.dispose();
    });
  }

  client(user: string, password = PASSWORD): KalamClient {
    return createClient({
      url: this.server.url,
      auth: Auth.basic(user, password),
    });
  }

  /** Runs a query as root and returns its rows in the wire format. */
  async cells(sql: string): Promise<unknown[][]> {
    return (await this.root.query(sql)).results[0]?.rows ?? [];
  }

  /** Opens a path in a new browser context and signs in. */
  async visit(path: string, user = "root"): Promise<KeyboardDriver> {
    const driver = await KeyboardDriver.open(
      this.browser,
      `${this.server.url}/ui${path}`,
    );
    await driver.signIn(
      user,
      user === "root" ? this.server.password : PASSWORD,
    );
    return driver;
  }
}
