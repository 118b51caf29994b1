import { useKalam, useLiveQuery } from "kalam-link/react";
import { Account } from "./shared/account";
import { Form } from "./shared/form";
import { Page } from "./shared/page";
import type { User } from "./shared/session";

export function App({ user }: { user: User }) {
  return (
    <Page user={user}>
      <Notes />
      <Account user={user} />
    </Page>
  );
}

function Notes() {
  const client = useKalam();
  const { rows, error } = useLiveQuery(
    "SELECT * FROM app.notes ORDER BY id DESC",
  );
  return (
    <>
      <Form
        button="Add"
        onSubmit={(field) =>
          client.insert("app.notes", { body: field("body") })
        }
      >
        <input
          name="body"
          aria-label="New note"
          placeholder="New note"
          required
        />
      </Form>
      {error && <p role="alert">{error.message}</p>}
      <ul className="rows">
        {rows.map(({ id, body }) => (
          <li key={id}>
            {body}
            <Form
              button="Remove"
              onSubmit={() => client.delete("app.notes", { id })}
            />
          </li>
        ))}
      </ul>
    </>
  );
}
