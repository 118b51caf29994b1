// A page that a server renders and a browser hydrates.
import type { KalamClient } from "kalam-link";
import { KalamProvider, useLiveQuery } from "kalam-link/react";

function Notes() {
  const { rows, status } = useLiveQuery(
    "SELECT body FROM hooks.notes WHERE id = 2",
    [],
    { initialRows: [{ body: "rendered" }] },
  );
  return <p id="rendered">{`${status} ${rows[0]?.body}`}</p>;
}

export const rendered = (client: KalamClient) => (
  <KalamProvider client={client}>
    <Notes />
  </KalamProvider>
);
