import { useLiveQuery } from "kalam-link/react";
import { useDisplayNames } from "./display-names";

/** Shows who is typing in the room. Rows in the STREAM table expire automatically. */
export function Typing({ room, user }: { room: string; user: string }) {
  const { rows } = useLiveQuery(
    "SELECT * FROM chat_app.typing WHERE room = $1",
    [room],
  );
  const nameOf = useDisplayNames(room);
  const names = rows
    .map(({ author }) => author)
    .filter((one) => one !== user)
    .map(nameOf);
  return (
    <p className="typing" aria-live="polite">
      {names.length > 0 && (
        <>
          <span className="dots" aria-hidden>
            <i />
            <i />
            <i />
          </span>
          {names.join(", ")} {names.length > 1 ? "are" : "is"} typing
        </>
      )}
    </p>
  );
}
