import { type ReactNode, type SubmitEvent, useState } from "react";
import { Button } from "~/components/button";
import { Dialog } from "~/components/dialog";
import { TextField } from "~/components/fields";
import logo from "~/components/logo.svg";
import { ErrorBox } from "~/components/placeholders";
import { session } from "~/lib/session-context";

export function SignInPage(): ReactNode {
  return (
    <main className="sign-in">
      <img src={logo} alt="" />
      <h1>Sign in to KalamDB</h1>
      <p className="muted">{location.host}</p>
      <div className="card">
        <SignInForm />
      </div>
      <p className="muted">
        <strong>First run?</strong> Sign in as <code>root</code>. The server
        printed the password when it first started and saved it in the file{" "}
        <code>root-credential</code> in its data directory, unless you set{" "}
        <code>KALAMDB_ROOT_PASSWORD</code>.
      </p>
    </main>
  );
}

/** The sign-in dialog for an expired session. It overlays the current screen, which keeps its state. */
export function SignInAgain({ user }: { user: string }): ReactNode {
  return (
    <Dialog title="Your session has ended. Sign in to continue">
      <SignInForm known={user} />
    </Dialog>
  );
}

function SignInForm({ known }: { known?: string }): ReactNode {
  const [user, setUser] = useState(known ?? "");
  const [password, setPassword] = useState("");
  const [state, setState] = useState<"ready" | "waiting" | Error>("ready");
  const submit = (event: SubmitEvent) => {
    event.preventDefault();
    if (state === "waiting") return;
    setState("waiting");
    session.signIn(user.trim(), password).catch(setState);
  };
  return (
    <form className="stack" onSubmit={submit}>
      <TextField
        label="User name"
        autoComplete="username"
        autoFocus={!known}
        required
        readOnly={Boolean(known)}
        value={user}
        onChange={setUser}
      />
      <TextField
        label="Password"
        type="password"
        autoComplete="current-password"
        required
        value={password}
        onChange={setPassword}
      />
      {state instanceof Error && <ErrorBox error={state} />}
      <Button type="submit" look="primary" aria-busy={state === "waiting"}>
        Sign in
      </Button>
      {known && (
        <Button look="quiet" onClick={() => session.signOut()}>
          Use another account
        </Button>
      )}
    </form>
  );
}
