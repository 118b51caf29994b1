// Renders the sign-in form, or the app for the signed-in user.
import { parseLink } from "kalam-link/accounts";
import {
  type ComponentType,
  StrictMode,
  useEffect,
  useState,
  useSyncExternalStore,
} from "react";
import { createRoot } from "react-dom/client";
import { session, type User } from "./session";
import { Confirm, SignIn } from "./sign-in";

interface Options {
  App: ComponentType<{ user: User }>;
  /** Replaces the sign-up and recovery buttons, in an app whose accounts an administrator creates. */
  signInHint?: string;
}

export function start(options: Options): void {
  createRoot(document.getElementById("root") as HTMLElement).render(
    <StrictMode>
      <Root {...options} />
    </StrictMode>,
  );
}

function Root({ App, signInHint }: Options) {
  const user = useSyncExternalStore(session.onChange, () => session.user);
  const [link, setLink] = useState(() => parseLink());
  // Pasting a mailed link into this tab changes only the URL's fragment, which does not reload the page.
  useEffect(() => {
    const update = () => setLink(parseLink());
    addEventListener("hashchange", update);
    return () => removeEventListener("hashchange", update);
  }, []);
  if (link) return <Confirm {...link} onConfirmed={() => setLink(undefined)} />;
  return user ? (
    <App key={user.id} user={user} />
  ) : (
    <SignIn hint={signInHint} />
  );
}
