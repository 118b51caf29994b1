// The `kalam-link/accounts` entry point: sign-up, sign-in and account changes, with a session that survives reloads.

import type { AuthProvider } from "kalam-link";
import { AccountRoutes } from "./account-routes.js";
import { Auth, type SessionProvider } from "./auth.js";
import { claimsOf } from "./base64.js";
import { guarded, type KalamError } from "./errors.js";
import { ignoreUnauthorized, type LoginResponse } from "./http.js";
import { dropResults, eraseUser } from "./offline/device-data.js";
import { globalFetch } from "./platform.js";
import { newRetryKey } from "./request-id.js";

/**
 * The signed-in user of an {@link AccountSession}.
 *
 * @example
 * ```ts
 * const label = (user: AccountUser) => (user.isGuest ? "Guest" : (user.email ?? user.id));
 * ```
 */
export interface AccountUser {
  /** The value of `CURRENT_USER()`. */
  id: string;
  role: string;
  email: string | null;
  isGuest: boolean;
}

/**
 * Options for an {@link AccountSession}.
 *
 * @example
 * ```ts
 * const options: AccountOptions = { url, storage: sessionStorage };
 * const session = new AccountSession(options);
 * ```
 */
export interface AccountOptions {
  /** The URL of the server, or those of a cluster's nodes. */
  url: string | readonly string[];
  /** The place of the tokens. It defaults to `localStorage` in a web page, and to memory elsewhere. */
  storage?: {
    getItem(key: string): string | null;
    setItem(key: string, value: string): void;
  };
  /** Separates the session from others in the same storage. It defaults to the first URL. */
  name?: string;
  fetch?: typeof fetch;
}

/**
 * The contents of a mailed link.
 *
 * @example
 * ```ts
 * const title = (link: AccountLink) => (link.action === "recover" ? "Reset your password" : "Welcome");
 * ```
 */
export interface AccountLink {
  token: string;
  /** The address that the link is for. Show it, because someone else may have forwarded their own link. */
  email: string;
  action: "signup" | "recover" | "upgrade" | "email";
  /** Whether {@link AccountSession.confirm} needs a new password. */
  needsPassword: boolean;
}

/**
 * Reads a mailed link, by default from the page's URL. Returns `undefined` for any other URL.
 *
 * @example
 * ```ts
 * const mailed = parseLink();
 * if (mailed?.needsPassword) await new AccountSession({ url }).confirm(mailed.token, "Secret123!");
 * ```
 */
export function parseLink(
  href: string = globalThis.location?.href ?? "",
): AccountLink | undefined {
  // A hash router may have added a prefix, or percent-encoded the fragment.
  const [, action, token = ""] =
    /#.*kalam_action(?:=|%3D)(signup|recover|upgrade|email)(?:&|%26)kalam_token(?:=|%3D)([\w.-]+)/.exec(
      href,
    ) ?? [];
  const claims = claimsOf(token);
  return (
    claims && {
      token,
      email: String(claims.email),
      action: action as AccountLink["action"],
      needsPassword: action !== "email",
    }
  );
}

const LOCKED_RETRY_MS = 1_000;

/** The response to a sign-in or a refresh. */
type Tokens = LoginResponse & {
  user: { email: string | null };
  is_guest?: boolean;
};

/** The session as all tabs share it. With its retry key, a refresh can be repeated after a reload has interrupted it. */
type StoredSession = Tokens & { retryKey: string };

/**
 * A user's account and session, for a web app on any allowed origin. The session survives reloads, and all tabs share
 * it. The `code` of an error is the route's error in upper case, or `INVALID_CREDENTIALS` for the server's 401. A
 * gateway's own 401 is retryable, and keeps the session.
 *
 * @example
 * ```ts
 * const session = new AccountSession({ url });
 * const user = session.user ?? (await session.signInAsGuest());
 * createClient({ url, auth: session.authOf(user.id) });
 * ```
 */
export class AccountSession {
  readonly #routes: AccountRoutes;
  readonly #key: string;
  readonly #storage: AccountOptions["storage"];
  readonly #listeners = new Set<() => void>();
  /** The session, if there is no storage. */
  #memory: StoredSession | null = null;
  #user: AccountUser | null = null;
  #lastChange: Promise<unknown> = Promise.resolve();
  /** The number of sign-outs. The tokens of a request from before the last one are discarded. */
  #signOuts = 0;
  #deletedUser: string | undefined;

  constructor({ url, storage, name, fetch }: AccountOptions) {
    const isPage = typeof document !== "undefined";
    const urls = [url].flat();
    this.#routes = new AccountRoutes(urls, fetch ?? globalFetch);
    this.#key = `kalam-account:${name ?? urls[0]}`;
    this.#storage = storage ?? (isPage ? localStorage : undefined);
    this.#load();
    if (isPage) addEventListener("storage", () => this.#publish());
  }

  /** @internal Keeps Vue from wrapping the object in a proxy. */
  get [Symbol.toStringTag](): string {
    return "AccountSession";
  }

  /**
   * The signed-in user. It is the same object until one of its fields changes. It is `null` after a sign-out, or once the
   * server has rejected the session.
   */
  get user(): AccountUser | null {
    return this.#user;
  }

  /** Calls `listener` after each change of {@link user}, also by another tab. Returns a function that removes it. */
  readonly onChange = (listener: () => void): (() => void) => {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  };

  /** Mails a link that creates an account, or that resets the password if the address has an account. A guest is upgraded. */
  async signUp(email: string): Promise<void> {
    await this.#exclusively(() =>
      this.#stored?.is_guest
        ? this.#postAsUser("email", { email })
        : this.#routes.post("signup", { email }),
    );
  }

  /** Mails a link that resets the password, if the address has an account. */
  async recover(email: string): Promise<void> {
    await this.#routes.post("recover", { email });
  }

  /** Performs the action of a mailed link, signs in, and removes the link from the page's URL. */
  confirm(token: string, password?: string): Promise<AccountUser> {
    return this.#start(async () => {
      const tokens = await this.#postAsUser("confirm", { token, password });
      if (parseLink()?.token === token)
        history.replaceState(history.state, "", location.href.split("#")[0]);
      return tokens;
    });
  }

  /** Signs in with a verified address, or with a user name that has no `@`. */
  signIn(email: string, password: string): Promise<AccountUser> {
    const body = { [email.includes("@") ? "email" : "user"]: email, password };
    return this.#start(() => this.#routes.post("login", body));
  }

  /** Returns the signed-in user, or else creates a guest. A guest is lost with its session, unless {@link signUp} upgrades it. */
  signInAsGuest(): Promise<AccountUser> {
    return this.#start(
      async () => this.#stored ?? this.#routes.post("guest", {}),
    );
  }

  /** Signs in with an OIDC provider's token. The provider needs `allow_exchange`. */
  exchange(token: string): Promise<AccountUser> {
    return this.#start(() => this.#routes.post("exchange", {}, token));
  }

  /** Mails a link that changes the address, or that upgrades a guest. `password` is the current one, if there is one. */
  async changeEmail(email: string, password?: string): Promise<void> {
    await this.#exclusively(() =>
      this.#postAsUser("email", { email, password }),
    );
  }

  /** Changes the password, and revokes the sessions on all other devices. */
  changePassword(password: string, newPassword: string): Promise<AccountUser> {
    return this.#start(() =>
      this.#postAsUser("password", { password, new_password: newPassword }),
    );
  }

  /** Deletes the account and purges its data, on the server and on this device. That cannot be undone. */
  deleteAccount(password?: string): Promise<void> {
    return this.#exclusively(async () => {
      const user = this.#stored?.user.id as string;
      await this.#postAsUser("delete", { password });
      this.#deletedUser = user;
      this.#stored = null;
      await eraseUser(user);
    });
  }

  /** Signs out all tabs immediately, and revokes the session if the server can be reached. */
  async signOut(): Promise<void> {
    const token = this.#stored?.refresh_token;
    this.#signOuts += 1;
    this.#stored = null;
    if (token)
      await this.#routes
        .post("logout", {}, token)
        .catch((error: KalamError) => {
          if (!error.retryable) ignoreUnauthorized(error);
        });
  }

  /** Returns the `auth` option for a client that only ever runs as `user`. It waits while that user is not signed in. */
  authOf(user: string): AuthProvider {
    const replace = async (stale: string | undefined) => {
      for (;;) {
        const stored = this.#publish();
        if (stored?.user.id !== user) await this.#changed();
        else if (stored.access_token !== stale)
          return Auth.jwt(stored.access_token);
        else await this.#exclusively(() => this.#refresh(stored));
      }
    };
    // A caller other than a client does not say whether the token has failed, so it gets a new one.
    return Object.assign(() => replace(this.#stored?.access_token), {
      replace,
      isSignedIn: () => this.#user?.id === user,
      isDeleted: () => this.#deletedUser === user,
      onChange: this.onChange,
    }) satisfies SessionProvider;
  }

  get #stored(): StoredSession | null {
    return this.#storage
      ? JSON.parse(this.#storage.getItem(this.#key) ?? "null")
      : this.#memory;
  }

  set #stored(stored: StoredSession | null) {
    const before = this.#stored?.user.id;
    if (before && before !== stored?.user.id)
      dropResults((_, user) => user === before);
    if (this.#storage) this.#storage.setItem(this.#key, JSON.stringify(stored));
    else this.#memory = stored;
    this.#publish();
  }

  /** Publishes the stored user once the storage can be read. A keychain throws while its device is locked. */
  #load(): void {
    try {
      this.#storage?.getItem(this.#key);
    } catch {
      const timer = setTimeout(() => this.#load(), LOCKED_RETRY_MS);
      // In Node, the timer must not keep the process alive.
      Object(timer).unref?.();
      return;
    }
    this.#publish();
  }

  /** Returns the stored session, and notifies the listeners if its user has changed. */
  #publish(): StoredSession | null {
    const stored = this.#stored;
    const user = stored && userOf(stored);
    if (JSON.stringify(user) !== JSON.stringify(this.#user)) {
      this.#user = user;
      for (const listener of [...this.#listeners]) guarded(listener);
    }
    return stored;
  }

  #changed(): Promise<void> {
    return new Promise((resolve) => {
      const unsubscribe = this.onChange(() => {
        unsubscribe();
        resolve();
      });
    });
  }

  /** Runs one change at a time, in all tabs. A refresh during a password change would fail, and sign the user out. */
  #exclusively<T>(change: () => Promise<T>): Promise<T> {
    const locks = this.#storage && globalThis.navigator?.locks;
    const result = this.#lastChange.then(async () =>
      locks ? await locks.request(this.#key, change) : change(),
    );
    this.#lastChange = result.catch(() => {});
    return result;
  }

  #start(request: () => Promise<object>): Promise<AccountUser> {
    const signOuts = this.#signOuts;
    return this.#exclusively(async () => {
      const tokens = (await request()) as Tokens;
      // The current session keeps its retry key.
      if (signOuts === this.#signOuts)
        this.#stored = {
          retryKey: newRetryKey(tokens.access_token),
          ...tokens,
        };
      return userOf(tokens);
    });
  }

  /** Renews a session, unless it has been replaced. Only a rejection by the server signs the user out. */
  async #refresh({ refresh_token, retryKey }: StoredSession): Promise<void> {
    const isCurrent = () => this.#stored?.refresh_token === refresh_token;
    if (!isCurrent()) return;
    const tokens = await this.#routes
      .post("refresh", { retry_key: retryKey }, refresh_token)
      .catch(ignoreUnauthorized);
    if (!isCurrent()) return;
    this.#stored = tokens ? { ...(tokens as Tokens), retryKey } : null;
    // A stolen copy of the storage has the retry key too, so the server has not revoked the session by itself.
    if (!tokens)
      await this.#routes.post("logout", {}, refresh_token).catch(() => {});
  }

  async #postAsUser(route: string, body: object): Promise<object> {
    const stored = this.#stored;
    try {
      return await this.#routes.post(route, body, stored?.access_token);
    } catch (error) {
      if (!stored || (error as KalamError).status !== 401) throw error;
      await this.#refresh(stored);
      const renewed = this.#stored;
      if (renewed?.user.id !== stored.user.id) throw error;
      return this.#routes.post(route, body, renewed.access_token);
    }
  }
}

function userOf({ user: { id, role, email }, is_guest }: Tokens): AccountUser {
  return { id, role, email, isGuest: is_guest ?? false };
}
