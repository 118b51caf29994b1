// Shows the policies and column privileges of one table.
import { Pencil, Plus, Trash2 } from "lucide-react";
import type { ReactNode } from "react";
import { ACCESS_EXCEPTIONS, AccessSummary } from "~/components/access-summary";
import { Button } from "~/components/button";
import { List } from "~/components/list";
import { Badge, PageHeader, Section } from "~/components/page-elements";
import { ErrorBox, QueryContent } from "~/components/placeholders";
import { useDialog } from "~/components/use-dialog";
import type { Table } from "~/lib/catalog";
import { useCommands } from "~/lib/commands";
import { useRows } from "~/lib/query-hooks";
import type { TableAccess } from "~/lib/table-access";
import { ColumnPrivileges } from "./column-privileges";
import {
  CreatePolicyDialog,
  DropPolicyDialog,
  EditPolicyDialog,
} from "./policy-dialogs";
import type { Policy } from "./policy-statements";
import { TestAsUser } from "./test-as-user";

const POLICIES = `SELECT policy_name AS name, command, kind, coalesce(using_condition, '') AS "using", coalesce(check_condition, '') AS "check"
  FROM system.policies WHERE namespace_id = $1 AND table_name = $2 ORDER BY policy_name`;

export function TablePolicies({
  table,
  access,
}: {
  table: Table;
  access: TableAccess;
}): ReactNode {
  const policies = useRows<Policy>(POLICIES, {
    params: [table.namespace, table.name],
  });
  const definition = useRows<{ create_statement: string }>(
    `SHOW CREATE TABLE ${table.id}`,
  );
  const statements = definition.data?.map((row) => row.create_statement);
  const isEnabled = access.hasRowSecurity;
  const { dialog, show, close } = useDialog();
  const props = { table, onClose: close };
  const create = () =>
    show(<CreatePolicyDialog {...props} isFirst={!isEnabled} />);
  useCommands([{ name: "New policy", run: create }]);
  return (
    <>
      <PageHeader
        title={
          <>
            {table.namespace}.{table.name}
            <Badge tone={isEnabled ? "good" : undefined}>
              Row-level security {isEnabled ? "on" : "off"}
            </Badge>
          </>
        }
      >
        <Button look="primary" icon={Plus} onClick={create}>
          New policy
        </Button>
      </PageHeader>
      <AccessSummary access={access} />
      <ErrorBox error={definition.error} />
      {isEnabled &&
        policies.data?.every(({ kind }) => kind === "RESTRICTIVE") && (
          <p className="banner">
            Users cannot read or write any row, because the table has no
            permissive policy.
          </p>
        )}
      <div className="content">
        <Section title="Policies">
          <QueryContent query={policies}>
            {(items) => (
              <List
                label="Policies"
                items={items}
                keyOf={({ name }) => name}
                empty="The table has no policies. Choose New policy to control which rows each user can read and write."
                columns={{
                  name: ({ name }) => <strong>{name}</strong>,
                  command: ({ command }) => command,
                  kind: ({ kind }) => (
                    <Badge
                      tone={kind === "RESTRICTIVE" ? "warning" : undefined}
                    >
                      {kind.toLowerCase()}
                    </Badge>
                  ),
                  using: ({ using }) => <code>{using || "–"}</code>,
                  "with check": ({ check }) => <code>{check || "–"}</code>,
                }}
                actions={(policy) => (
                  <>
                    <Button
                      look="quiet"
                      icon={Pencil}
                      label={`Edit ${policy.name}`}
                      onClick={() =>
                        show(<EditPolicyDialog {...props} policy={policy} />)
                      }
                    />
                    <Button
                      look="quiet"
                      icon={Trash2}
                      label={`Drop ${policy.name}`}
                      onClick={() =>
                        show(<DropPolicyDialog {...props} policy={policy} />)
                      }
                    />
                  </>
                )}
              />
            )}
          </QueryContent>
          <footer className="bar">{ACCESS_EXCEPTIONS}</footer>
        </Section>
        <TestAsUser table={table} />
        {statements && (
          <ColumnPrivileges table={table} definition={statements} />
        )}
      </div>
      {dialog}
    </>
  );
}
