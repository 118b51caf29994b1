import { createClient, type KalamClient } from "kalam-link";
import { KalamProvider } from "kalam-link/react";
import { type ReactNode, useEffect, useState } from "react";
import { session, type User, url } from "./session";

/** A page with a header. The hooks of `kalam-link/react` in its children run as the user. */
export function Page({ user, children }: { user: User; children: ReactNode }) {
  const [client, setClient] = useState<KalamClient>();
  useEffect(() => {
    const auth = session.authOf(user.id);
    const created = createClient({ url, auth, values: "decoded" });
    setClient(created);
    return () => void created.disconnect();
  }, [user.id]);
  return (
    <main className="page">
      <header>
        <h1>{document.title}</h1>
        {user.email ?? user.id}
        <button type="button" onClick={() => session.signOut()}>
          Sign out
        </button>
      </header>
      {client && <KalamProvider client={client}>{children}</KalamProvider>}
    </main>
  );
}
