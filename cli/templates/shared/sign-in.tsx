// The forms for signing in, signing up and recovering an account.
import { useState } from "react";
import { Form } from "./form";
import { restoreRoute, saveRoute } from "./return-route";
import { session } from "./session";

const STEPS = {
  signIn: "Sign in",
  signUp: "Sign up",
  recover: "Reset password",
};
type Step = keyof typeof STEPS;

export function SignIn({ hint }: { hint: string | undefined }) {
  const [step, setStep] = useState<Step>("signIn");
  const others = (Object.keys(STEPS) as Step[]).filter((one) => one !== step);
  return (
    <main className="sign-in">
      <h1>{document.title}</h1>
      {step === "signIn" ? (
        <Form
          button="Sign in"
          onSubmit={(field) =>
            session.signIn(field("user").trim(), field("password"))
          }
        >
          <label>
            Email or user name
            <input
              name="user"
              autoComplete="username"
              autoCapitalize="none"
              required
            />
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
        </Form>
      ) : (
        <RequestLink key={step} step={step} />
      )}
      <footer>
        {hint ??
          others.map((one) => (
            <button key={one} type="button" onClick={() => setStep(one)}>
              {STEPS[one]}
            </button>
          ))}
      </footer>
    </main>
  );
}

function RequestLink({ step }: { step: "signUp" | "recover" }) {
  const [isSent, setIsSent] = useState(false);
  if (isSent)
    return (
      <output>
        Check your mail for a link.
        {import.meta.env.DEV &&
          " During development, kalam dev prints it in your terminal."}
      </output>
    );
  return (
    <Form
      button={STEPS[step]}
      onSubmit={async (field) => {
        await session[step](field("email"));
        saveRoute(field("email"));
        setIsSent(true);
      }}
    >
      <label>
        Email
        <input name="email" type="email" autoComplete="email" required />
      </label>
    </Form>
  );
}

/** The page that a mailed link opens. */
export function Confirm(props: {
  token: string;
  email: string;
  needsPassword: boolean;
  onConfirmed: () => void;
}) {
  const confirm = async (password: string) => {
    await session.confirm(props.token, password || undefined);
    restoreRoute(props.email);
    props.onConfirmed();
  };
  return (
    <main className="sign-in">
      <h1>{document.title}</h1>
      <Form button="Continue" onSubmit={(field) => confirm(field("password"))}>
        <label>
          Account
          <input value={props.email} autoComplete="username" readOnly />
        </label>
        {props.needsPassword && (
          <label>
            Choose a password
            <input
              name="password"
              type="password"
              autoComplete="new-password"
              required
            />
          </label>
        )}
      </Form>
      <footer>
        <a href={location.pathname}>Cancel</a>
      </footer>
    </main>
  );
}
