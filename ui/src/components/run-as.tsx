// The controls that let SQL Studio and Live run a query as another user.

import type { ReactNode } from "react";
import type { QueryText } from "~/lib/parameters";
import { useConnection } from "~/lib/session-context";
import { TextField } from "./fields";
import { OneUser } from "./user-name";

/** The field applies as the user types, so a query never runs as anyone but the user that the field shows. */
export function RunAsField({
  query: { asUser = "" },
  onChange,
}: {
  query: QueryText;
  onChange: (changes: Partial<QueryText>) => void;
}): ReactNode {
  // A name that was saved before a role change must stay visible, so that it can be removed.
  if (!useConnection().isAtLeast("service") && !asUser) return null;
  return (
    <div className="actions">
      <TextField
        compact
        label="Run as user"
        placeholder="Run as user"
        size={14}
        value={asUser}
        onChange={(asUser) => onChange({ asUser })}
      />
    </div>
  );
}

export function RunAsBanner({ user }: { user: string }): ReactNode {
  if (!user) return null;
  return (
    <p className="banner">
      Running as <OneUser user={user} />. This is recorded in the audit log.
    </p>
  );
}
