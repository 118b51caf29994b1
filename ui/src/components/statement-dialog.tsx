import type { QueryAnswer } from "kalam-link";
import type { ReactNode, SubmitEvent } from "react";
import { type Statement, useSqlMutation } from "~/lib/query-hooks";
import { attempt } from "~/lib/result-or-error";
import { Button } from "./button";
import { Code } from "./code";
import { Dialog } from "./dialog";
import { ErrorBox } from "./placeholders";

export interface Closable {
  onClose: () => void;
}

interface Props extends Closable {
  title: string;
  /** The label of the submit button. */
  action: string;
  /** Builds the statement. If the form is incomplete, it throws an error that tells the user what is missing. */
  sql: () => string;
  params?: unknown[];
  verify?: Statement["verify"];
  isDangerous?: boolean;
  look?: "wide";
  onDone?: (response: QueryAnswer) => void;
  children?: ReactNode;
}

/** A form dialog that previews its SQL statement before running it. */
export function StatementDialog({
  action,
  sql,
  params,
  verify,
  isDangerous,
  onDone,
  children,
  ...dialog
}: Props): ReactNode {
  const change = useSqlMutation();
  const statement = attempt(sql);
  const submit = (event: SubmitEvent) => {
    event.preventDefault();
    if (statement instanceof Error || change.isPending) return;
    change.mutate(
      { sql: statement, params, verify },
      {
        onSuccess(response) {
          dialog.onClose();
          onDone?.(response);
        },
      },
    );
  };
  return (
    <Dialog {...dialog}>
      <form onSubmit={submit}>
        {children}
        {typeof statement === "string" && (
          <Code label="SQL to run">{statement}</Code>
        )}
        <footer>
          <ErrorBox error={change.error} />
          {statement instanceof Error && (
            <p className="muted">{statement.message}</p>
          )}
          <Button onClick={dialog.onClose}>Cancel</Button>
          <Button
            type="submit"
            look={isDangerous ? "danger" : "primary"}
            disabled={statement instanceof Error}
            aria-busy={change.isPending}
          >
            {action}
          </Button>
        </footer>
      </form>
    </Dialog>
  );
}

/** Returns the trimmed text of a required field. Throws if the field is blank. */
export function required(text: string, what: string): string {
  if (text.trim() === "") throw new Error(`Enter ${what}.`);
  return text.trim();
}
