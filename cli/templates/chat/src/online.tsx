import { useKalam, useLiveQuery } from "kalam-link/react";
import { useEffect } from "react";
import { useDisplayNames } from "./display-names";

/** Shows who is online in the room. The server deletes a user's row when their tab closes or disconnects. */
export function Online({ room }: { room: string }) {
  const client = useKalam();
  useEffect(() => {
    const here = client.presence(
      "chat_app.online",
      { room },
      {
        onError: (error) => {
          // The user has left the room, so this component is about to unmount.
          if (error.code !== "PERMISSION_DENIED") throw error;
        },
      },
    );
    return () => here.close();
  }, [client, room]);
  const { rows: people } = useLiveQuery(
    "SELECT * FROM chat_app.online WHERE room = $1",
    [room],
  );
  const { rows: agents } = useLiveQuery("SELECT * FROM chat_app.agents");
  const nameOf = useDisplayNames(room);
  const users = new Set([...people, ...agents].map(({ name }) => name));
  const names = [...users].map(nameOf).sort(new Intl.Collator().compare);
  return <p className="online">Here: {names.join(", ")}</p>;
}
