// Sends the requests of `kalam-link/accounts`. It does not use `failover.ts`, which needs the WebAssembly core.
import { invalid } from "./build-statements.js";
import { KalamError } from "./errors.js";
import { parse } from "./failover.js";
import { httpAddress, responseError } from "./http.js";

/** The routes whose requests can be sent again after a server may have executed them. */
const IDEMPOTENT = ["login", "exchange", "refresh", "logout"];

/** The time after which a request moves on to the next server. */
const FAILOVER_MS = 10_000;
const TIMEOUT_MS = 60_000;

/** The routes under `/v1/api/auth` of one database. */
export class AccountRoutes {
  /** The servers, starting with the one that last worked. */
  #bases: string[];
  readonly #fetch: typeof fetch;

  constructor(urls: string[], send: typeof fetch) {
    if (urls.length === 0 || !urls.every(Boolean))
      throw invalid("`url` must name a server");
    this.#bases = urls.map(httpAddress);
    this.#fetch = (url, init) => send(url, init);
  }

  async post(route: string, body: object, token?: string): Promise<object> {
    const headers = {
      "content-type": "application/json",
      ...(token && { authorization: `Bearer ${token}` }),
    };
    const send = (base: string, timeoutMs: number) =>
      this.#send(base, `/v1/api/auth/${route}`, timeoutMs, {
        method: "POST",
        headers,
        body: JSON.stringify(body),
      });
    const bases = this.#bases;
    for (const base of bases.slice(0, -1)) {
      try {
        if (IDEMPOTENT.includes(route)) return await send(base, FAILOVER_MS);
        await this.#send(base, "/readyz", FAILOVER_MS, {});
      } catch (error) {
        if (((error as KalamError).status ?? 503) < 502) throw error;
        this.#bases = [...this.#bases.filter((other) => other !== base), base];
        continue;
      }
      return send(base, TIMEOUT_MS);
    }
    return send(bases.at(-1) as string, TIMEOUT_MS);
  }

  async #send(
    base: string,
    path: string,
    timeoutMs: number,
    init: RequestInit,
  ): Promise<object> {
    const signal = AbortSignal.timeout(timeoutMs);
    // The response's cookies would replace those of a `BrowserSession`.
    const [status, text] = await this.#fetch(base + path, {
      ...init,
      signal,
      credentials: "omit",
    })
      .then(
        async (response) => [response.status, await response.text()] as const,
      )
      .catch((cause) => {
        throw new KalamError({
          code: "UNREACHABLE",
          message: `could not reach ${base}`,
          cause,
        });
      });
    const json = parse(text);
    if (status >= 300 || !json)
      throw responseError({ base, status, text, json });
    return json;
  }
}
