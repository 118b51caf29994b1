import {
  createOfflineClient,
  type OfflineClient,
  type OfflineOptions,
} from "kalam-link/offline";
import { useEffect, useState } from "react";
import { session, url } from "./session";

/** Opens a client that keeps the user's writes and query results on the device, until the user signs out. */
export function useOfflineClient<Database>(
  name: string,
  user: string,
  keys?: OfflineOptions["keys"],
) {
  const [client, setClient] = useState<OfflineClient<Database>>();
  const [failure, setFailure] = useState<string>();
  useEffect(() => {
    let isMounted = true;
    const auth = session.authOf(user);
    const opening = createOfflineClient<Database>({
      url,
      auth,
      name,
      user,
      keys,
      values: "decoded",
    });
    opening.then(
      (opened) => isMounted && setClient(opened),
      (error) => setFailure(String(error)),
    );
    return () => {
      isMounted = false;
      opening.then((opened) => opened.close()).catch(() => {});
    };
  }, [name, user, keys]);

  const signOut = () => {
    const discardPending = Boolean(client?.outbox.pending.length);
    if (discardPending && !confirm("Discard the unsent changes?")) return;
    client
      ?.erase({ discardPending })
      .then(() => session.signOut())
      .catch((error) => setFailure(String(error)));
  };
  return { client, failure, signOut };
}
