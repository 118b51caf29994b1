import type { FormEvent } from "react";
import { signIn } from "./session";
import { useAction } from "./use-action";

const SERVER =
  new URLSearchParams(location.search).get("server") ?? "http://localhost:8080";

export function SignIn() {
  const { run, isBusy, failure } = useAction();
  const submit = (event: FormEvent<HTMLFormElement>) => {
    event.preventDefault();
    const form = new FormData(event.currentTarget);
    const field = (name: string) => String(form.get(name));
    void run(() =>
      signIn(field("server").split(","), field("user"), field("password")),
    );
  };

  return (
    <form className="sign-in" onSubmit={submit}>
      <h1>Chat</h1>
      <p>
        Open this page in several browsers or profiles: anna and ben share
        rooms, and cleo has none yet.
      </p>
      <label>
        Server
        <input name="server" inputMode="url" defaultValue={SERVER} required />
      </label>
      <label>
        User
        <input name="user" autoComplete="username" required />
      </label>
      <label>
        Password
        <input
          name="password"
          type="password"
          autoComplete="current-password"
          required
        />
      </label>
      {failure && <p role="alert">{failure}</p>}
      <button type="submit" disabled={isBusy}>
        Sign in
      </button>
    </form>
  );
}
