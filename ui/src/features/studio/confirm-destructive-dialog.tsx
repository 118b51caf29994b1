import type { ReactNode } from "react";
import { Button } from "~/components/button";
import { Code } from "~/components/code";
import { Dialog } from "~/components/dialog";
import type { Closable } from "~/components/statement-dialog";
import { plural } from "~/lib/format";
import type { DestructiveStatement } from "./find-destructive-statements";

/**
 * Asks the user to confirm destructive statements. It has no submit button, because that button would get the focus and
 * a repeated Enter would run the statements.
 */
export function ConfirmDialog({
  statements,
  onConfirm,
  onClose,
}: Closable & {
  statements: DestructiveStatement[];
  onConfirm: () => void;
}): ReactNode {
  const groups = Map.groupBy(statements, ({ warning }) => warning);
  return (
    <Dialog
      title={`Run ${plural(statements.length, "destructive statement")}?`}
      onClose={onClose}
    >
      <form>
        {[...groups].map(([warning, group]) => (
          <div key={warning} className="stack">
            <p>{warning}</p>
            <Code label={warning}>
              {group.map(({ sql }) => sql).join(";\n")}
            </Code>
          </div>
        ))}
        <footer>
          <Button onClick={onClose}>Cancel</Button>
          <Button
            look="danger"
            onClick={() => {
              onClose();
              onConfirm();
            }}
          >
            Run anyway
          </Button>
        </footer>
      </form>
    </Dialog>
  );
}
