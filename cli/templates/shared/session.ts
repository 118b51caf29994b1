// The server's URL, and the sign-in state that all tabs share.
import { AccountSession } from "kalam-link/accounts";

// A production build ignores `?server=`, with which a link could send a password to another server.
const override =
  import.meta.env.MODE !== "production" &&
  new URLSearchParams(location.search).get("server");

/** With the comma-separated URLs of a cluster's nodes, requests fail over between them. */
export const url: string[] = (
  override ||
  import.meta.env.VITE_KALAM_URL ||
  location.origin
).split(",");

export const session = new AccountSession({ url });

export type { AccountUser as User } from "kalam-link/accounts";
