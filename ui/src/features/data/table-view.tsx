import { Upload } from "lucide-react";
import { type ReactNode, useEffect, useState } from "react";
import { useSearchParams } from "wouter";
import { TableAccessSummary } from "~/components/access-summary";
import { Button } from "~/components/button";
import { Switcher, TextField } from "~/components/fields";
import { Badge, PageHeader } from "~/components/page-elements";
import { QueryContent } from "~/components/placeholders";
import { OneUser } from "~/components/user-name";
import type { Table } from "~/lib/catalog";
import { useRows } from "~/lib/query-hooks";
import { useConnection } from "~/lib/session-context";
import { notify } from "~/lib/toasts";
import { resolveUser, useUserLabels } from "~/lib/user-names";
import { AllUsersRows } from "./all-users-rows";
import { ImportDialog } from "./import/import-dialog";
import type { ParsedFile } from "./import/read-file";
import type { Column } from "./row-statements";
import { Rows } from "./table-rows";
import { Structure } from "./table-structure";
import { TableUsers } from "./table-users";

export function TableView({
  table,
  file,
  onImport,
  onImported,
}: {
  table: Table;
  file?: ParsedFile;
  onImport: () => void;
  onImported: () => void;
}): ReactNode {
  const { user, isAtLeast } = useConnection();
  const mayImpersonate = isAtLeast("service") && table.kind !== "SYSTEM VIEW";
  const hasUsers = isAtLeast("dba") && table.kind === "USER";
  const [view, setView] = useState("Rows");
  // The choice ends with this table, so that a later write cannot reach a user's rows by accident.
  const [query, setQuery] = useSearchParams();
  const [chosen, choose] = useState(query.get("as") ?? "");
  useEffect(() => {
    if (query.has("as")) setQuery({}, { replace: true });
  }, [query, setQuery]);
  const asUser = mayImpersonate ? chosen : "";
  const columns = useRows<Column>(`DESCRIBE ${table.id}`);
  return (
    <>
      <PageHeader
        title={
          <>
            {table.namespace}.{table.name}
            <Badge tone="info">{table.kind}</Badge>
          </>
        }
      >
        {mayImpersonate && <ViewAs user={asUser} onChange={choose} />}
        {!table.kind.endsWith("VIEW") && (
          <Button icon={Upload} onClick={onImport}>
            Import
          </Button>
        )}
        <Switcher
          label="View"
          options={[
            "Rows",
            "Structure",
            ...(hasUsers ? ["All users", "Users"] : []),
          ]}
          value={view}
          onChange={setView}
        />
      </PageHeader>
      {isAtLeast("dba") && <TableAccessSummary table={table} />}
      {asUser && view === "Rows" && (
        <div className="banner spread">
          <span>
            You are reading and writing as <OneUser user={asUser} />. This is
            recorded in the audit log.
          </span>
          <Button onClick={() => choose("")}>Back to my rows</Button>
        </div>
      )}
      <QueryContent query={columns}>
        {(columns) => (
          <>
            {view === "Rows" && (
              <Rows
                key={asUser}
                target={{ table, columns, asUser }}
                onShowUsers={hasUsers ? setView : undefined}
              />
            )}
            {view === "Structure" && (
              <Structure table={table} columns={columns} />
            )}
            {view === "All users" && (
              <AllUsersRows target={{ table, columns, asUser: "" }} />
            )}
            {view === "Users" && (
              <TableUsers
                table={table}
                onViewRows={(owner) => {
                  choose(owner === user ? "" : owner);
                  setView("Rows");
                }}
              />
            )}
            {file && (
              <ImportDialog
                target={{ table, columns, asUser }}
                file={file}
                onClose={onImported}
              />
            )}
          </>
        )}
      </QueryContent>
    </>
  );
}

function ViewAs({
  user,
  onChange,
}: {
  user: string;
  onChange: (user: string) => void;
}): ReactNode {
  const { client } = useConnection();
  const label = useUserLabels([user])(user);
  const [typed, setTyped] = useState<string>();
  return (
    <form
      onSubmit={(event) => {
        event.preventDefault();
        resolveUser(client, (typed ?? user).trim())
          .then(onChange)
          .then(() => setTyped(undefined), notify);
      }}
    >
      <TextField
        compact
        label="View as user"
        placeholder="View as user ↵"
        size={14}
        value={typed ?? label}
        onChange={setTyped}
      />
    </form>
  );
}
