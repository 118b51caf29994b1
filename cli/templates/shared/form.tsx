import type { ReactNode, SubmitEvent } from "react";
import { useAction } from "./use-action";

/** A form that shows the error of its action, and is cleared after a success. */
export function Form(props: {
  button: string;
  onSubmit: (
    field: (name: string) => string,
    data: FormData,
  ) => Promise<unknown>;
  children?: ReactNode;
}) {
  const { run, isBusy, failure } = useAction();
  const submit = (event: SubmitEvent<HTMLFormElement>) => {
    event.preventDefault();
    const form = event.currentTarget;
    const fields = new FormData(form);
    void run(async () => {
      await props.onSubmit((name) => String(fields.get(name) ?? ""), fields);
      form.reset();
    });
  };
  return (
    <form className="form" onSubmit={submit}>
      {props.children}
      <button type="submit" disabled={isBusy}>
        {props.button}
      </button>
      {failure && <p role="alert">{failure}</p>}
    </form>
  );
}
