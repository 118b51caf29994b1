// Launches Chromium and serves test pages to it.
import { existsSync, readFileSync } from "node:fs";
import {
  createServer,
  type RequestListener,
  type Server,
  request as send,
} from "node:http";
import {
  createServer as createSecureServer,
  type ServerOptions,
} from "node:https";
import { type AddressInfo, connect } from "node:net";
import { join } from "node:path";
import { type Duplex, pipeline } from "node:stream";
import {
  type Browser,
  type BrowserContext,
  chromium,
  type Page,
} from "playwright-core";
import { expect, onTestFinished } from "vitest";

const BROWSERS = [
  "/usr/bin/chromium",
  "/usr/bin/chromium-browser",
  "/usr/bin/google-chrome",
];

const TYPES: Record<string, string> = {
  html: "text/html",
  js: "text/javascript",
  css: "text/css",
  wasm: "application/wasm",
};

const DISABLED_FEATURES = [
  // Each window preloads the pages of its address bar, which takes over a second of CPU time, even in headless mode.
  "WebUIOmniboxPopup",
  "WebUIOmniboxAimPopup",
  // Playwright's own list for Chromium on Linux. It is repeated because Chromium reads only the last `--disable-features`.
  "AimEnabled",
  "AvoidCorsURLLoaderRestartOnRedirect",
  "AvoidUnnecessaryBeforeUnloadCheckSync",
  "DestroyProfileOnBrowserClose",
  "HttpsFirstBalancedModeAutoEnable",
  "HttpsUpgrades",
  "LensOverlay",
  "MediaRouter",
  "NetworkTimeServiceQuerying",
  "OptimizationHints",
  "PaintHolding",
  "PreconnectToSearch",
  "ThirdPartyStoragePartitioning",
];

export function launch(...args: string[]): Promise<Browser> {
  const executablePath = BROWSERS.find(existsSync);
  if (!executablePath) throw new Error("there is no Chromium: make setup");
  return chromium.launch({
    executablePath,
    args: [
      "--no-sandbox",
      "--disable-gpu",
      "--disable-background-networking",
      "--disable-sync",
      `--disable-features=${DISABLED_FEATURES.join()}`,
      ...args,
    ],
  });
}

/** A static file server for one directory. In-memory files take precedence. With `tls`, it serves HTTPS. */
export class Pages {
  readonly #server: Server;
  readonly #scheme: string;
  readonly #tunnels = new Set<Duplex>();
  #backend: URL | undefined;
  /** The contents of the files that have been served. */
  readonly served: (string | Buffer)[] = [];
  url = "";

  constructor(
    directory: string,
    texts: Record<string, string> = {},
    tls?: ServerOptions,
  ) {
    const serve: RequestListener = (request, response) => {
      const path = new URL(request.url ?? "/", "http://pages").pathname;
      if (this.#backend && path.startsWith("/v1/")) {
        const { method, headers } = request;
        const forwarded = send(
          new URL(request.url ?? "", this.#backend),
          { method, headers, agent: false },
          (reply) =>
            reply.pipe(
              response.writeHead(reply.statusCode ?? 502, reply.headers),
            ),
        );
        request.pipe(forwarded).on("error", () => response.destroy());
        return;
      }
      const name = path === "/" ? "/index.html" : path;
      const file = join(directory, name);
      const body =
        texts[name] ?? (existsSync(file) ? readFileSync(file) : undefined);
      response.writeHead(body === undefined ? 404 : 200, {
        "content-type": TYPES[name.split(".").at(-1) ?? ""] ?? "text/plain",
      });
      if (body) this.served.push(body);
      response.end(body);
    };
    this.#server = tls ? createSecureServer(tls, serve) : createServer(serve);
    this.#scheme = tls ? "https" : "http";
  }

  /** Acts as a reverse proxy for the API and the WebSocket of a server. */
  forwardTo(backend: string): void {
    this.#backend = new URL(backend);
    const { port, hostname } = this.#backend;
    this.#server.on("upgrade", ({ url, headers }, socket) => {
      const upstream = connect(Number(port), hostname);
      const lines = Object.entries(headers).map(
        ([name, value]) => `${name}: ${value}\r\n`,
      );
      upstream.write(`GET ${url} HTTP/1.1\r\n${lines.join("")}\r\n`);
      this.#tunnels.add(socket);
      pipeline(socket, upstream, socket, () => {});
    });
  }

  async start(): Promise<void> {
    await new Promise<void>((resolve) =>
      this.#server.listen(0, "127.0.0.1", resolve),
    );
    this.url = `${this.#scheme}://127.0.0.1:${(this.#server.address() as AddressInfo).port}`;
  }

  async stop(): Promise<void> {
    for (const socket of this.#tunnels) socket.destroy();
    this.#server.closeAllConnections();
    await new Promise((resolve) => this.#server.close(resolve));
  }
}

/** Opens a page whose uncaught errors fail the current test. */
export async function open(
  browser: Browser,
  url: string,
): Promise<{ page: Page; errors: string[] }> {
  const page = await browser.newPage();
  page.setDefaultTimeout(90_000);
  const errors: string[] = [];
  page.on("pageerror", (error) => errors.push(String(error)));
  await page.goto(url);
  return { page, errors };
}

/** Creates a browser profile that closes with the test, and whose uncaught errors fail it. */
export async function newProfile(browser: Browser): Promise<BrowserContext> {
  const context = await browser.newContext();
  context.setDefaultTimeout(90_000);
  const errors: Error[] = [];
  context.on("weberror", (error) => errors.push(error.error()));
  onTestFinished(async () => {
    await context.close();
    expect(errors).toEqual([]);
  });
  return context;
}

/** Serves pages on one origin with a server, until the test ends. They stay available while the server is down. */
export async function serveBeside(
  backend: string,
  directory: string,
  texts?: Record<string, string>,
): Promise<string> {
  const pages = new Pages(directory, texts);
  pages.forwardTo(backend);
  await pages.start();
  onTestFinished(() => pages.stop());
  return pages.url;
}
