import { Plus } from "lucide-react";
import type { ReactNode } from "react";
import { useSearchParams } from "wouter";
import { Button } from "~/components/button";
import { SearchField } from "~/components/fields";
import { LIST_ROWS_MAX, List } from "~/components/list";
import { Badge, PageHeader } from "~/components/page-elements";
import { QueryContent } from "~/components/placeholders";
import { StatementDialog } from "~/components/statement-dialog";
import { useDialog } from "~/components/use-dialog";
import { UserName, UserNames } from "~/components/user-name";
import { useCommands } from "~/lib/commands";
import { formatDateTime } from "~/lib/format";
import { useDraft } from "~/lib/input-drafts";
import { searchCondition, useRows } from "~/lib/query-hooks";
import { type Role, useConnection } from "~/lib/session-context";
import { isUuid, quoted } from "~/lib/sql-text";
import { UserActivity } from "./user-activity";
import {
  CreateUserDialog,
  ImpersonationDialog,
  PasswordDialog,
  RoleDialog,
} from "./user-dialogs";

interface Account {
  user_id: string;
  role: Role;
  email: string | null;
  auth_type: string;
  can_impersonate: boolean;
  last_seen: string | null;
  deleted_at: string | null;
  purged_at: string | null;
  locked_until: string | null;
}

export function Page(): ReactNode {
  const { isAtLeast } = useConnection();
  const [search, setSearch] = useDraft("search/users", "");
  const accounts = useRows<Account>(
    `SELECT * FROM system.users WHERE ${searchCondition("user_id, email, role")} ORDER BY user_id LIMIT ${LIST_ROWS_MAX + 1}`,
    { params: [search] },
  );
  const { dialog, show, close } = useDialog();
  const [query, setQuery] = useSearchParams();
  const opened = query.get("user");
  const create = () => show(<CreateUserDialog onClose={close} />);
  useCommands([{ name: "New user", run: create }]);

  const actions = ({
    user_id: user,
    role,
    email,
    can_impersonate,
    deleted_at,
    purged_at,
  }: Account) => {
    const label = (isUuid(user) && email) || user;
    const verb = deleted_at ? "Restore" : "Drop";
    const confirm = (
      <StatementDialog
        title={`${verb} ${label}`}
        action={verb}
        isDangerous={!deleted_at}
        sql={() => `${verb.toUpperCase()} USER ${quoted(user)}`}
        onClose={close}
      >
        <p>
          {deleted_at
            ? "The account is restored with its rows and its password."
            : "The account is signed out immediately. You can restore it until its rows are purged."}
        </p>
      </StatementDialog>
    );
    return (
      isAtLeast(role) &&
      !purged_at && (
        <>
          {!deleted_at && (
            <>
              {role === "service" && (
                <Button
                  label={`Impersonation for ${label}`}
                  onClick={() =>
                    show(
                      <ImpersonationDialog
                        user={user}
                        isGranted={can_impersonate}
                        onClose={close}
                      />,
                    )
                  }
                >
                  Impersonation
                </Button>
              )}
              <Button
                label={`Role for ${label}`}
                disabled={user === "root"}
                onClick={() =>
                  show(<RoleDialog user={user} role={role} onClose={close} />)
                }
              >
                Role
              </Button>
              <Button
                label={`Password for ${label}`}
                onClick={() =>
                  show(<PasswordDialog user={user} onClose={close} />)
                }
              >
                Password
              </Button>
            </>
          )}
          <Button
            label={`${verb} ${label}`}
            disabled={user === "root"}
            onClick={() => show(confirm)}
          >
            {verb}
          </Button>
        </>
      )
    );
  };
  return (
    <UserNames users={accounts.data?.map(({ user_id }) => user_id) ?? []}>
      <PageHeader title="Users" about="Accounts and their roles">
        <SearchField label="Search users" value={search} onChange={setSearch} />
        <Button look="primary" icon={Plus} onClick={create}>
          New user
        </Button>
      </PageHeader>
      <div className="content">
        <div className="card">
          <QueryContent query={accounts}>
            {(items) => (
              <List
                isSearchable
                label="Accounts"
                items={items}
                keyOf={(account) => account.user_id}
                actions={actions}
                empty="No matching users. Try a different search."
                columns={{
                  name: (account) => <UserName user={account.user_id} />,
                  role: ({ role, can_impersonate }) => (
                    <Badge tone={role === "user" ? undefined : "info"}>
                      {role === "service" && !can_impersonate
                        ? "isolated service"
                        : role}
                    </Badge>
                  ),
                  email: (account) => account.email ?? "–",
                  authentication: (account) => account.auth_type,
                  "last seen": (account) => formatDateTime(account.last_seen),
                  state: ({ deleted_at, purged_at, locked_until }) =>
                    deleted_at ? (
                      <Badge tone="bad">
                        {purged_at ? "purged" : "dropped"}
                      </Badge>
                    ) : locked_until ? (
                      <Badge tone="warning">locked</Badge>
                    ) : (
                      <Badge tone="good">active</Badge>
                    ),
                }}
              />
            )}
          </QueryContent>
        </div>
      </div>
      {dialog}
      {opened && <UserActivity user={opened} onClose={() => setQuery({})} />}
    </UserNames>
  );
}
