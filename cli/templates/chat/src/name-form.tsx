import { type SubmitEvent, useState } from "react";
import { useAction } from "./shared/use-action";

/** A form that asks for a room name or a user name. */
export function NameForm(props: {
  label: string;
  button: string;
  onName: (name: string) => Promise<unknown>;
}) {
  const [name, setName] = useState("");
  const { run, isBusy, failure } = useAction();
  const submit = (event: SubmitEvent) => {
    event.preventDefault();
    void run(async () => {
      await props.onName(name.trim());
      setName("");
    });
  };
  return (
    <form className="name-form" onSubmit={submit}>
      <input
        aria-label={props.label}
        placeholder={props.label}
        value={name}
        onChange={(event) => setName(event.target.value)}
      />
      <button type="submit" disabled={isBusy || name.trim() === ""}>
        {props.button}
      </button>
      {failure && <p role="alert">{failure}</p>}
    </form>
  );
}
