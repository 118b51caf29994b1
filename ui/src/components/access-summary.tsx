// Says in words who can read and write a table.
import type { ReactNode } from "react";
import { Link } from "wouter";
import { policiesPath, type Table } from "~/lib/catalog";
import { type TableAccess, useTableAccess } from "~/lib/table-access";
import { Badge, type Tone } from "./page-elements";
import { ErrorBox } from "./placeholders";

export const ACCESS_EXCEPTIONS =
  "These rules apply to the role user. Services, administrators and SECURITY DEFINER routines can read and write all shared rows. Triggers and cascades can also reach other rows.";

const TONES: Record<TableAccess["level"], Tone | undefined> = {
  Open: "warning",
  "Read-only": "info",
  "Per user": "good",
  Policies: undefined,
  Locked: undefined,
};

export function AccessBadge({ access }: { access: TableAccess }): ReactNode {
  return <Badge tone={TONES[access.level]}>{access.level}</Badge>;
}

export function AccessSummary({
  access,
  children,
}: {
  access: TableAccess;
  children?: ReactNode;
}): ReactNode {
  const isOpen = access.level === "Open";
  return (
    <section
      className={isOpen ? "banner" : "bar"}
      aria-label="Who can read and write"
    >
      <p>
        {isOpen ? (
          <strong>Warning: this table is open.</strong>
        ) : (
          <AccessBadge access={access} />
        )}{" "}
        {access.description} {children}
      </p>
    </section>
  );
}

/** Loads the summary of one table, and links to its policies. A view has no summary. */
export function TableAccessSummary({ table }: { table: Table }): ReactNode {
  const { data, error } = useTableAccess();
  const access = data?.find(({ id }) => id === table.id);
  if (!access) return <ErrorBox error={error} />;
  return (
    <AccessSummary access={access}>
      {!access.isPerUser && (
        <Link href={policiesPath(table)}>Edit policies</Link>
      )}
    </AccessSummary>
  );
}
