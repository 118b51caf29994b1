// Waits until the live queries of a connection reflect all earlier commits.
import { type Connection, disconnected } from "./connection.js";
import type { CoreEvent } from "./core.js";
import { type KalamError, unlessAborted } from "./errors.js";

/** The request survives reconnects. It fails when the client gives up or is disconnected. */
export async function syncQueries(
  connection: Connection,
  signal: AbortSignal | undefined,
): Promise<void> {
  let end = () => {};
  const synced = new Promise<void>((resolve, reject) => {
    let number = Number.POSITIVE_INFINITY;
    const listener = (event: CoreEvent) => {
      if (event.type === "synced" && event.number >= number) resolve();
    };
    const check = (failure?: KalamError) => {
      if (failure || connection.isClosedByApp)
        reject(failure ?? disconnected());
    };
    const release = connection.hold(check);
    connection.onCoreEvent.add(listener);
    end = () => {
      connection.onCoreEvent.delete(listener);
      release();
    };
    check();
    connection.withHost((host) =>
      host.run((link) => {
        number = link.sync();
      }),
    );
  });
  await unlessAborted(synced, signal).finally(() => end());
}
