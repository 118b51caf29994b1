// Shows and changes the columns that users may update.
import { type ReactNode, useState } from "react";
import { Button } from "~/components/button";
import { Code } from "~/components/code";
import { SelectField } from "~/components/fields";
import { Section } from "~/components/page-elements";
import { type Closable, StatementDialog } from "~/components/statement-dialog";
import { useDialog } from "~/components/use-dialog";
import type { Table } from "~/lib/catalog";
import { identifier } from "~/lib/sql-text";

/** `definition` holds the statements that SHOW CREATE TABLE returns. */
export function ColumnPrivileges({
  table,
  definition,
}: {
  table: Table;
  definition: string[];
}): ReactNode {
  const { dialog, show, close } = useDialog();
  const privileges = definition.filter((sql) => /^(GRANT|REVOKE) /.test(sql));
  return (
    <Section
      title="Column privileges"
      actions={
        <Button
          onClick={() =>
            show(<PrivilegeDialog table={table} onClose={close} />)
          }
        >
          Change privileges
        </Button>
      }
    >
      {privileges.length > 0 ? (
        <div className="stack card-body">
          <Code label="Column privileges">{privileges.join("\n")}</Code>
        </div>
      ) : (
        <p className="none">
          No column privilege is revoked. Revoke one to keep users from updating
          a column, such as a price.
        </p>
      )}
      {dialog}
    </Section>
  );
}

function PrivilegeDialog({
  table,
  onClose,
}: Closable & { table: Table }): ReactNode {
  const columns = table.columns.map(({ name }) => name);
  const [column, setColumn] = useState(columns[0] ?? "");
  const [change, setChange] = useState("REVOKE");
  const sql = () =>
    `${change} UPDATE (${identifier(column)}) ON ${table.id} ${change === "REVOKE" ? "FROM" : "TO"} user`;
  return (
    <StatementDialog
      title={`Column privileges of ${table.id}`}
      action="Change privilege"
      sql={sql}
      onClose={onClose}
    >
      <SelectField
        label="Column"
        options={columns}
        value={column}
        onChange={setColumn}
      />
      <SelectField
        label="Update privilege"
        hint="This applies to all accounts with the role user."
        options={["REVOKE", "GRANT"]}
        value={change}
        onChange={setChange}
      />
    </StatementDialog>
  );
}
