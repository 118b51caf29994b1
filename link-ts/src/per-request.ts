// Gives each incoming request of a Cloudflare Worker its own WebSocket. workerd lets only the request that has opened a
// socket use it, and silently cancels the socket and the timers when that request ends.
import type { Connection } from "./connection.js";

declare const WebSocketPair: new () => [WebSocket, WebSocket];

/** How long an unused connection is kept. It exceeds the longest delay between two attempts of a transaction. */
const UNUSED_MS_MAX = 2_000;
/** The lateness of a connection's timer which shows that its request has ended. */
const OVERDUE_MS_MAX = 30_000;

/** Returns a function that returns the running request's parts. `first` belongs to the caller, and is never discarded. */
export function perRequest<T extends { connection: Connection }>(
  first: T,
  create: () => T,
): () => T {
  const isCreator = identifyRequest();
  const others = new Map<() => boolean, T>();
  return () => {
    if (isCreator()) return first;
    for (const [isRunning, parts] of others) if (isRunning()) return parts;
    for (const [isRunning, { connection }] of others)
      if (isAbandoned(connection)) {
        connection.abandon();
        others.delete(isRunning);
      }
    const parts = create();
    parts.connection.copySettings(first.connection);
    others.set(identifyRequest(), parts);
    return parts;
  };
}

function isAbandoned(connection: Connection): boolean {
  const limitMs = connection.isInUse ? OVERDUE_MS_MAX : UNUSED_MS_MAX;
  return performance.now() > connection.activeUntil + limitMs;
}

/** Returns a function that tests whether the calling request is running again. workerd has no API for a request's identity. */
function identifyRequest(): () => boolean {
  try {
    const [socket] = new WebSocketPair();
    return () => succeeds(() => socket.readyState);
  } catch {
    // The module is still loading, outside any request.
    return () => !succeeds(() => new WebSocketPair());
  }
}

function succeeds(action: () => unknown): boolean {
  try {
    action();
    return true;
  } catch {
    return false;
  }
}
