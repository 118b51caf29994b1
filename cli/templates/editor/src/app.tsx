// Lists the user's documents, or opens the document or invitation that the URL names.
import { KalamProvider, useKalam, useLiveQuery } from "kalam-link/react";
import { useState } from "react";
import { Editor } from "./editor";
import { type Database, keys } from "./schema";
import { Form } from "./shared/form";
import type { User } from "./shared/session";
import { useOfflineClient } from "./shared/use-offline-client";

const parameters = new URLSearchParams(location.search);
const [docId, secret] = [parameters.get("doc"), parameters.get("invitation")];

export function App({ user }: { user: User }) {
  const { client, failure, signOut } = useOfflineClient<Database>(
    "editor",
    user.id,
    keys,
  );
  if (failure) return <p role="alert">{failure}</p>;
  if (!client) return null;
  const name = user.email ?? user.id;
  return (
    <KalamProvider client={client}>
      <main className="page">
        <header>
          <h1>
            <a href="?">Editor</a>
          </h1>
          {name}
          <button type="button" onClick={signOut}>
            Sign out
          </button>
        </header>
        {docId ? (
          <>
            <Title docId={docId} user={user.id} />
            <Editor docId={docId} name={name} outbox={client.outbox} />
          </>
        ) : (
          <DocumentList />
        )}
      </main>
    </KalamProvider>
  );
}

function DocumentList() {
  const client = useKalam();
  const { rows, error } = useLiveQuery(
    "SELECT * FROM editor.documents ORDER BY title",
  );
  const accept = async (code: string) => {
    const [row] = await client.call("editor.accept_invitation", [code]);
    location.search = `?doc=${row?.accept_invitation}`;
  };
  const create = async (title: string) => {
    const [row] = await client.call("editor.create_document", [title]);
    location.search = `?doc=${row?.create_document}`;
  };
  if (secret)
    return (
      <Form button="Accept the invitation" onSubmit={() => accept(secret)} />
    );
  return (
    <>
      <Form button="Create" onSubmit={(field) => create(field("title"))}>
        <input
          name="title"
          aria-label="New document"
          placeholder="New document"
          required
        />
      </Form>
      {error && <p role="alert">{error.message}</p>}
      <ul className="rows">
        {rows.map(({ id, title }) => (
          <li key={id}>
            <a href={`?doc=${id}`}>{title}</a>
          </li>
        ))}
      </ul>
    </>
  );
}

/** Shows the document's title. Its owner can create invitation links, each of which works once. */
function Title({ docId, user }: { docId: string; user: string }) {
  const client = useKalam();
  const [doc] = useLiveQuery("SELECT * FROM editor.documents WHERE id = $1", [
    docId,
  ]).rows;
  const [link, setLink] = useState<string>();
  const invite = async () => {
    const [row] = await client.insert("editor.invitations", { doc: docId });
    setLink(new URL(`?invitation=${row?.code}`, location.href).href);
  };
  if (!doc) return null;
  return (
    <>
      <h2>{doc.title}</h2>
      {doc.owner === user && (
        <Form button="Invite" onSubmit={invite}>
          {link && <input aria-label="Invitation link" value={link} readOnly />}
        </Form>
      )}
    </>
  );
}
