// Connects the parts of a client that share one WebSocket.
import { Connection, type ConnectionSettings } from "./connection.js";
import { InteractiveTransactions } from "./interactive-transactions.js";
import { Subscriptions, type SubscriptionsOwner } from "./subscriptions.js";

export interface SocketParts {
  connection: Connection;
  subscriptions: Subscriptions;
  transactions: InteractiveTransactions;
}

export function createSocketParts(
  settings: ConnectionSettings,
  queries: Pick<SubscriptionsOwner, "values" | "namespace">,
): SocketParts {
  const connection: Connection = new Connection({
    ...settings,
    onSubscription: (event, json) => subscriptions.handleEvent(event, json),
    onConnected: () => subscriptions.setFailure(undefined),
    onTokenError: (error) => subscriptions.failLoading(error),
    onFailed: (error) => subscriptions.setFailure(error),
    onStopped: (error) => subscriptions.setStopped(error),
    onLost: (error) => subscriptions.failAll(error),
    isNeeded: () => subscriptions.size > 0,
  });
  const subscriptions = new Subscriptions({
    ...queries,
    withHost: (use) => connection.withHost(use),
    host: () => connection.host,
    onEnded: () => connection.release(),
  });
  const transactions = new InteractiveTransactions(connection);
  return { connection, subscriptions, transactions };
}
