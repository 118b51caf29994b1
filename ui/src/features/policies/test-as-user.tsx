import { skipToken, useQuery } from "@tanstack/react-query";
import { type ReactNode, type SubmitEvent, useState } from "react";
import { Button } from "~/components/button";
import { MultilineField, TextField } from "~/components/fields";
import { Grid } from "~/components/grid/grid";
import { Badge, Section } from "~/components/page-elements";
import { ErrorBox, QueryContent } from "~/components/placeholders";
import type { Table } from "~/lib/catalog";
import { count, plural } from "~/lib/format";
import { useDraft } from "~/lib/input-drafts";
import { useConnection } from "~/lib/session-context";
import { type DryRun, dryRun } from "./dry-run";

/** Tests a statement as a user. The test is a query, so it runs again after each change to a policy. */
export function TestAsUser({ table }: { table: Table }): ReactNode {
  const { client } = useConnection();
  const [user, setUser] = useDraft("policy-test/user", "");
  const [sql, setSql] = useDraft(
    `policy-test/${table.id}`,
    `SELECT * FROM ${table.id} LIMIT 100`,
  );
  const [tested, setTested] = useState<{
    user: string;
    sql: string;
    attempt: number;
  }>();
  const result = useQuery({
    queryKey: ["policy-test", table.id, tested],
    queryFn: tested
      ? ({ signal }) => dryRun(client, table, tested.user, tested.sql, signal)
      : skipToken,
    gcTime: 0,
    refetchOnWindowFocus: false,
  });
  const submit = (event: SubmitEvent) => {
    event.preventDefault();
    setTested({ user: user.trim(), sql, attempt: (tested?.attempt ?? 0) + 1 });
  };
  return (
    <Section title="Test as user">
      <form className="stack card-body" onSubmit={submit}>
        <MultilineField
          className="condition"
          label="Statement"
          hint="One SELECT, INSERT, UPDATE or DELETE. Writes are rolled back."
          value={sql}
          onChange={setSql}
        />
        <div className="actions">
          <TextField
            compact
            required
            label="User to test"
            placeholder="Name or email"
            value={user}
            onChange={setUser}
          />
          <Button type="submit" aria-busy={result.isFetching}>
            Test
          </Button>
        </div>
      </form>
      {tested && (
        <QueryContent query={result}>
          {(run) => <Report user={tested.user} run={run} />}
        </QueryContent>
      )}
    </Section>
  );
}

function Report({
  user,
  run: { role, totalRows, visibleRows, outcome },
}: {
  user: string;
  run: DryRun;
}): ReactNode {
  return (
    <>
      {role !== "user" && (
        <p className="banner">
          {user} has the role {role}, which bypasses row-level security. Test
          with an account that has the role user.
        </p>
      )}
      {outcome instanceof Error ? (
        <ErrorBox error={outcome} />
      ) : (
        outcome.rows.length > 0 && (
          <div className="card-grid">
            <Grid label="Test result" set={outcome} />
          </div>
        )
      )}
      <footer className="bar">
        <output>
          {visibleRows === undefined
            ? `The table is hidden from ${user}.`
            : `${user} can read ${count(visibleRows)} of ${plural(totalRows, "row")}.`}
        </output>
        {!(outcome instanceof Error) && (
          <Badge tone="info">
            {outcome.message
              ? `${outcome.message}, then rolled back`
              : `Returned ${plural(outcome.rows.length, "row")}`}
          </Badge>
        )}
      </footer>
    </>
  );
}
