// The dialogs that create and modify users. Passwords are sent as query parameters and never saved in a draft.
import { type ReactNode, useState } from "react";
import { SelectField, TextField } from "~/components/fields";
import {
  type Closable,
  required,
  StatementDialog,
} from "~/components/statement-dialog";
import { useForm } from "~/lib/input-drafts";
import { ROLES, type Role, useConnection } from "~/lib/session-context";
import { quoted } from "~/lib/sql-text";

const ROLE_DESCRIPTIONS: Record<Role, string> = {
  user: "Reads and writes their own rows.",
  service:
    "Also uses shared tables and creates tables. With a grant, it impersonates users.",
  dba: "Also manages tables, accounts and storage.",
  system: "Has all permissions.",
};

function RoleField(props: {
  value: Role;
  onChange: (role: Role) => void;
}): ReactNode {
  return (
    <SelectField
      label="Role"
      hint={ROLE_DESCRIPTIONS[props.value]}
      options={ROLES.filter(useConnection().isAtLeast)}
      {...props}
    />
  );
}

function PasswordField(props: {
  value: string;
  onChange: (password: string) => void;
}): ReactNode {
  return (
    <TextField
      label="Password"
      hint="At least 8 characters."
      type="password"
      autoComplete="new-password"
      required
      {...props}
    />
  );
}

export function CreateUserDialog({ onClose }: Closable): ReactNode {
  const {
    values: { name, role, email },
    bind,
    discard,
  } = useForm("new-user", { name: "", role: "user" as Role, email: "" });
  const [password, setPassword] = useState("");
  const sql = () =>
    `CREATE USER ${quoted(required(name, "a name"))} WITH PASSWORD $1 ROLE ${role}${email.trim() && ` EMAIL ${quoted(email.trim())}`}`;
  return (
    <StatementDialog
      title="New user"
      action="Create user"
      sql={sql}
      params={[password]}
      onDone={discard}
      onClose={onClose}
    >
      <TextField label="Name" {...bind("name")} />
      <PasswordField value={password} onChange={setPassword} />
      <RoleField {...bind("role")} />
      <TextField label="Email" placeholder="Optional" {...bind("email")} />
    </StatementDialog>
  );
}

export function RoleDialog({
  user,
  role,
  onClose,
}: Closable & { user: string; role: Role }): ReactNode {
  const [chosen, choose] = useState(role);
  return (
    <StatementDialog
      title={`Role for ${user}`}
      action="Change role"
      sql={() => `ALTER USER ${quoted(user)} SET ROLE ${chosen}`}
      onClose={onClose}
    >
      <RoleField value={chosen} onChange={choose} />
    </StatementDialog>
  );
}

export function ImpersonationDialog({
  user,
  isGranted,
  onClose,
}: Closable & { user: string; isGranted: boolean }): ReactNode {
  const change = isGranted
    ? "REVOKE IMPERSONATION FROM"
    : "GRANT IMPERSONATION TO";
  return (
    <StatementDialog
      title={`Impersonation for ${user}`}
      action={isGranted ? "Revoke" : "Grant"}
      isDangerous
      sql={() => `${change} ${quoted(user)}`}
      onClose={onClose}
    >
      <p>
        {isGranted
          ? "The service can no longer act for other accounts or use consumer groups. The tokens that it has requested for users stop working."
          : "The service can read and write every user's private rows, request their tokens, and consume their messages."}
      </p>
    </StatementDialog>
  );
}

export function PasswordDialog({
  user,
  onClose,
}: Closable & { user: string }): ReactNode {
  const [password, setPassword] = useState("");
  return (
    <StatementDialog
      title={`Password for ${user}`}
      action="Change password"
      sql={() => `ALTER USER ${quoted(user)} SET PASSWORD $1`}
      params={[password]}
      onClose={onClose}
    >
      <PasswordField value={password} onChange={setPassword} />
      <p className="muted">This signs the user out of all sessions.</p>
    </StatementDialog>
  );
}
