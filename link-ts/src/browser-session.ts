// A cookie-based session for web apps that are served from the server's own origin.
import { Auth, type AuthProvider, ignoreUnauthorized } from "./auth.js";
import { Http, type LoginResponse } from "./http.js";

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

const KEY = "kalam-session";
const SIGNED_OUT: SessionState = { kind: "signed_out" };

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
  readonly #http = new Http([location.origin], fetch);
  readonly #listeners = new Set<() => void>();
  /** The state and access token of this tab. */
  #stored: { state: SessionState; token?: string; renewAt?: number } =
    JSON.parse(
      sessionStorage.getItem(KEY) ?? localStorage.getItem(KEY) ?? "null",
    ) ?? { state: SIGNED_OUT };

  /** The current sign-in state. */
  get state(): SessionState {
    return this.#stored.state;
  }

  /** Calls `listener` after each state change. Returns a function that removes it. */
  readonly onChange = (listener: () => void): (() => void) => {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  };

  /** Signs in with a password. */
  async signIn(user: string, password: string): Promise<void> {
    this.#accept(await this.#http.login(user, password));
  }

  /** Signs in with an OIDC provider's token. The provider needs `allow_exchange`. */
  async exchange(token: string): Promise<void> {
    this.#accept(await this.#http.exchange(token));
  }

  /** Revokes the session on the server, which signs out all tabs. */
  async signOut(): Promise<void> {
    if (this.state.kind === "signed_in")
      await this.#http.logout(this.#stored.token).catch(ignoreUnauthorized);
    this.#store(SIGNED_OUT);
  }

  /**
   * Returns the `auth` option for a client that must only ever run as `user`. Its requests wait while that user is not
   * signed in.
   */
  authOf(user: string): AuthProvider {
    return async () => {
      for (;;) {
        const { state, token, renewAt = 0 } = this.#stored;
        if (state.kind !== "signed_in" || state.user !== user) {
          await this.#changed();
          continue;
        }
        // The client calls this function both to connect and after a rejection, so check that the token still works.
        // A node without a majority cannot tell, but it still accepts the token for reading the cluster's state.
        if (
          token &&
          Date.now() < renewAt &&
          (await this.#http
            .sql('{"sql":"SELECT 1"}', token)
            .catch(
              (error) => error.status === 503 || ignoreUnauthorized(error),
            ))
        )
          return Auth.jwt(token);
        const refresh = () => this.#http.refresh().catch(ignoreUnauthorized);
        // Serialize refreshes across tabs, because using a refresh token twice revokes the session.
        const response = await (navigator.locks?.request(KEY, refresh) ??
          refresh());
        if (this.state !== state) continue;
        if (response?.user.id === user) {
          this.#accept(response);
          return Auth.jwt(response.access_token);
        }
        this.#store({ ...state, kind: "ended" });
      }
    };
  }

  #changed(): Promise<void> {
    return new Promise((resolve) => {
      const unsubscribe = this.onChange(() => {
        unsubscribe();
        resolve();
      });
    });
  }

  #accept({ user, access_token, expires_at }: LoginResponse): void {
    this.#store(
      { kind: "signed_in", user: user.id, role: user.role },
      {
        token: access_token,
        renewAt: (Date.now() + Date.parse(expires_at)) / 2,
      },
    );
  }

  #store(
    state: SessionState,
    access?: { token: string; renewAt: number },
  ): void {
    this.#stored = { state, ...access };
    sessionStorage.setItem(KEY, JSON.stringify(this.#stored));
    localStorage.setItem(KEY, JSON.stringify({ state }));
    for (const listener of this.#listeners) listener();
  }
}
