// Shows users by their email address, with a link to their account.
import { createContext, type ReactNode, useContext } from "react";
import { Link } from "wouter";
import type { RowSet } from "~/lib/format-cells";
import { useConnection } from "~/lib/session-context";
import { useUserColumns, useUserLabels } from "~/lib/user-names";
import { Grid } from "./grid/grid";

const Labels = createContext((user: string) => user);

/** Loads the addresses for the {@link UserName}s in its children. */
export function UserNames({
  users,
  children,
}: {
  users: readonly unknown[];
  children: ReactNode;
}): ReactNode {
  return <Labels value={useUserLabels(users)}>{children}</Labels>;
}

export function UserName({ user }: { user: string }): ReactNode {
  const label = useContext(Labels)(user);
  return (
    <strong title={user}>
      {useConnection().isAtLeast("dba") ? (
        <Link href={`/users?${new URLSearchParams({ user })}`}>{label}</Link>
      ) : (
        label
      )}
    </strong>
  );
}

/** Shows one user, outside a list. */
export function OneUser({ user }: { user: string }): ReactNode {
  return <strong title={user}>{useUserLabels([user])(user)}</strong>;
}

/** A grid in which some columns have user names. */
export function UserGrid({
  label,
  set,
  columns,
}: {
  label: string;
  set: RowSet;
  columns: readonly string[];
}): ReactNode {
  return <Grid label={label} set={useUserColumns(set, columns)} />;
}
