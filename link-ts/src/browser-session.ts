// A cookie-based session for web apps that are served from the server's own origin.

import {
  Auth,
  type AuthKind,
  type AuthProvider,
  type SessionProvider,
} from "./auth.js";
import { invalid } from "./build-statements.js";
import { guarded, type KalamError } from "./errors.js";
import { Http, ignoreUnauthorized, type LoginResponse } from "./http.js";
import { dropResults } from "./offline/device-data.js";
import { newRequestId } from "./request-id.js";

/**
 * The sign-in state of a {@link BrowserSession}. `ended` means that the session has expired or was revoked. Requests
 * then wait until the same user signs in again.
 *
 * @example
 * ```ts
 * const needsPassword = (state: SessionState) => state.kind !== "signed_in";
 * ```
 */
export type SessionState =
  | { kind: "signed_out" }
  | { kind: "signed_in" | "ended"; user: string; role: string };

/**
 * Options for a {@link BrowserSession}.
 *
 * @example
 * ```ts
 * const options: SessionOptions = { name: "shop" };
 * const session = new BrowserSession(options);
 * ```
 */
export interface SessionOptions {
  /** Separates the session from those of other web apps on the origin: 1 to 32 letters, digits, `_` or `-`. */
  name?: string;
}

/** The state of one tab, which is kept in `sessionStorage`. */
interface TabSession {
  state: SessionState;
  token?: string;
}

/** The state of all tabs, which is kept in `localStorage`. */
interface SharedSession {
  state?: SessionState;
  /** The secret that lets a refresh be repeated after a reload has interrupted it. */
  retryKey?: string;
  /** The id of a sign-out whose session must be revoked. */
  owesLogout?: string;
}

const SIGNED_OUT: SessionState = { kind: "signed_out" };

const COOKIE_KEY = "kalam-cookie-key";

/** Sends the secret without which the cookies are invalid. Other ports of the host receive the cookies, but not `localStorage`. */
const fetchWithCookieKey: typeof fetch = (url, init) => {
  const key = localStorage.getItem(COOKIE_KEY) ?? newRequestId();
  localStorage.setItem(COOKIE_KEY, key);
  const headers = new Headers(init?.headers);
  headers.set("x-cookie-key", key);
  return fetch(url, { ...init, headers });
};

/**
 * A session that survives page reloads, for web apps on the server's own origin. The password is never stored. The
 * refresh token stays in an HttpOnly cookie, which scripts cannot read.
 *
 * @example
 * ```ts
 * const session = new BrowserSession();
 * if (session.state.kind !== "signed_in") await session.signIn("alice", "Secret123!");
 * createClient({ url: location.origin, auth: session.authOf("alice") });
 * ```
 */
export class BrowserSession {
  readonly #key: string;
  readonly #http: Http;
  readonly #listeners = new Set<() => void>();
  #tab: TabSession = { state: SIGNED_OUT };
  /** The number of sign-outs. A response to a request from before the last one is ignored. */
  #signOuts = 0;

  /** Outside a browser, as during server rendering, the session is signed out. */
  constructor({ name }: SessionOptions = {}) {
    if (name !== undefined && !/^[\w-]{1,32}$/.test(name))
      throw invalid("`name` must be 1 to 32 letters, digits, `_` or `-`");
    const isPage = typeof document !== "undefined";
    this.#key = name ? `kalam-session:${name}` : "kalam-session";
    const query = name ? `?session=${name}` : "";
    this.#http = new Http(isPage ? [location.origin] : [], fetchWithCookieKey, {
      query,
    });
    if (!isPage) return;
    const { state = SIGNED_OUT } = this.#shared;
    if (state.kind !== "signed_out")
      this.#tab = JSON.parse(sessionStorage.getItem(this.#key) ?? "null") ?? {
        state,
      };
    addEventListener("storage", ({ key, newValue }) => {
      const isSignOut =
        key === this.#key &&
        JSON.parse(newValue ?? "{}").state?.kind === "signed_out";
      if (
        isSignOut &&
        this.#shared.state?.kind === "signed_out" &&
        this.state.kind !== "signed_out"
      )
        this.#forget();
    });
    const logOut = () =>
      this.#exclusively(() => this.#logOut()).catch(() => {});
    addEventListener("online", logOut);
    void logOut();
  }

  /** @internal Keeps Vue from wrapping the object in a proxy. */
  get [Symbol.toStringTag](): string {
    return "BrowserSession";
  }

  /** The current sign-in state. */
  get state(): SessionState {
    return this.#tab.state;
  }

  /** Calls `listener` after each state change. Returns a function that removes it. */
  readonly onChange = (listener: () => void): (() => void) => {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  };

  /** Signs in with a password. */
  signIn(user: string, password: string): Promise<void> {
    return this.#start(() => this.#http.login(user, password));
  }

  /** Signs in with an OIDC provider's token. The provider needs `allow_exchange`. */
  exchange(token: string): Promise<void> {
    return this.#start(() => this.#http.exchange(token));
  }

  /** Signs out all tabs immediately. The session is revoked on the server as soon as that can be reached. */
  async signOut(): Promise<void> {
    const { token } = this.#tab;
    this.#shared = { state: SIGNED_OUT, owesLogout: newRequestId() };
    this.#forget();
    await this.#exclusively(async () => {
      await this.#logOut();
      // The tab's session can differ from that of the cookie.
      if (token) await this.#http.logout(token).catch(ignoreUnauthorized);
    }).catch((error: KalamError) => {
      if (!error.retryable) throw error;
    });
  }

  /**
   * Returns the `auth` option for a client that must only ever run as `user`. Its requests wait while that user is not
   * signed in.
   */
  authOf(user: string): AuthProvider {
    const isSignedIn = () =>
      this.state.kind === "signed_in" && this.state.user === user;
    const replace = async (stale: string | undefined): Promise<AuthKind> => {
      for (;;) {
        const { token } = this.#tab;
        if (!isSignedIn()) await this.#changed();
        else if (token && token !== stale) return Auth.jwt(token);
        else if (await this.#refresh(user))
          return Auth.jwt(this.#tab.token as string);
      }
    };
    // A caller other than a client does not say whether the token has failed, so the server is asked.
    const provide = async () => {
      const { token } = this.#tab;
      const response =
        token &&
        (await this.#http.post({
          path: "/v1/api/sql",
          body: '{"sql":"SELECT 1"}',
          token,
        }));
      return replace(response && response.status === 401 ? token : undefined);
    };
    return Object.assign(provide, {
      replace,
      isSignedIn,
      onChange: this.onChange,
    }) satisfies SessionProvider;
  }

  get #shared(): SharedSession {
    return JSON.parse(localStorage.getItem(this.#key) ?? "{}");
  }

  set #shared(shared: SharedSession) {
    localStorage.setItem(this.#key, JSON.stringify(shared));
  }

  /** Runs a request that changes the cookies. Tabs take turns, because using a refresh token twice revokes the session. */
  async #exclusively<T>(request: () => Promise<T>): Promise<T> {
    return navigator.locks?.request(this.#key, request) ?? request();
  }

  #start(request: () => Promise<LoginResponse>): Promise<void> {
    const signOuts = this.#signOuts;
    return this.#exclusively(async () => {
      await this.#logOut(true);
      const response = await request();
      if (signOuts === this.#signOuts) this.#accept(response);
    });
  }

  /** Returns whether the tab has a new token for `user`. */
  #refresh(user: string): Promise<boolean> {
    const before = this.#tab;
    return this.#exclusively(async () => {
      if (this.#tab !== before) return false;
      const { retryKey = newRequestId(), state, ...others } = this.#shared;
      const isSignedOut = () => this.#shared.state?.kind === "signed_out";
      if (state) this.#shared = { ...others, state, retryKey };
      const response = isSignedOut()
        ? undefined
        : await this.#http
            .refresh(undefined, retryKey)
            .catch(ignoreUnauthorized);
      if (this.#tab !== before) return false;
      if (isSignedOut()) this.#forget();
      else if (response?.user.id === user) this.#accept(response);
      else
        this.#store({
          state: {
            ...(before.state as { user: string; role: string }),
            kind: "ended",
          },
        });
      return this.state.kind === "signed_in";
    });
  }

  /** Revokes the session of the cookie, if a sign-out has left that to be done. */
  async #logOut(isSigningIn?: true): Promise<void> {
    const { owesLogout, state } = this.#shared;
    if (!owesLogout) return;
    // A write can reach the other tabs after the lock does. Under the session's key, it would undo their sign-in.
    const key = `${this.#key}.revoked`;
    if (localStorage.getItem(key) !== owesLogout)
      await this.#http.logout().catch(ignoreUnauthorized);
    localStorage.setItem(key, owesLogout);
    if (isSigningIn || state?.kind !== "signed_out")
      this.#shared = { state: SIGNED_OUT };
  }

  #changed(): Promise<void> {
    return new Promise((resolve) => {
      const unsubscribe = this.onChange(() => {
        unsubscribe();
        resolve();
      });
    });
  }

  #accept({ user, access_token }: LoginResponse): void {
    this.#store({
      state: { kind: "signed_in", user: user.id, role: user.role },
      token: access_token,
    });
  }

  #store(tab: TabSession): void {
    this.#shared = { ...this.#shared, state: tab.state };
    this.#show(tab);
  }

  #forget(): void {
    this.#signOuts += 1;
    this.#show({ state: SIGNED_OUT });
  }

  #show(tab: TabSession): void {
    const { state } = this;
    const isSameSession =
      tab.state.kind === "signed_in" &&
      tab.state.user === (state as { user?: string }).user;
    if (state.kind === "signed_in" && !isSameSession)
      dropResults((_, user) => user === state.user);
    this.#tab = tab;
    sessionStorage.setItem(this.#key, JSON.stringify(tab));
    for (const listener of this.#listeners) guarded(listener);
  }
}
