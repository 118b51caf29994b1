// Runs a statement as a user inside a transaction that is rolled back, to show what the policies allow.

import { type KalamClient, KalamError } from "kalam-link";
import type { Table } from "~/lib/catalog";
import { type RowSet, rowSetOf } from "~/lib/format-cells";
import { executeAs, quoted } from "~/lib/sql-text";
import { resolveUser } from "~/lib/user-names";

export interface DryRun {
  role: string;
  /** The table's row counts before the statement. `visibleRows` is missing if the table is hidden from the user. */
  totalRows: number;
  visibleRows?: number;
  /** The statement's result, or the error that it failed with. */
  outcome: (RowSet & { message?: string }) | KalamError;
}

export async function dryRun(
  client: KalamClient,
  table: Table,
  typed: string,
  text: string,
  signal: AbortSignal,
): Promise<DryRun> {
  const [statement, ...more] = await client.splitStatements(text);
  // A second statement could escape from the impersonation and from the transaction.
  if (!statement || more.length > 0)
    throw new Error("Enter one SELECT, INSERT, UPDATE or DELETE.");
  const user = await resolveUser(client, typed);
  const account = await client.queryOne<{ role: string }>(
    "SELECT role FROM system.users WHERE user_id = $1 AND deleted_at IS NULL",
    [user],
    { signal },
  );
  if (!account) throw new Error(`There is no user named ${user}.`);
  const countAs = async (user: string) => {
    const sql = executeAs(user, `SELECT count(*) AS total FROM ${table.id}`);
    return Number((await client.queryOne(sql, [], { signal }))?.total);
  };
  return {
    role: account.role,
    totalRows: await countAs(""),
    visibleRows: await countAs(user).catch((error: KalamError) => {
      if (error.code !== "TABLE_NOT_FOUND") throw error;
      return undefined;
    }),
    outcome: await rolledBack(
      client,
      // EXECUTE AS USER would write per-user tables with the permissions of a service.
      `EXECUTE AS ROLE ${quoted(user)} (${text.slice(statement.from, statement.to)})`,
      signal,
    ),
  };
}

async function rolledBack(
  client: KalamClient,
  sql: string,
  signal: AbortSignal,
): Promise<DryRun["outcome"]> {
  try {
    const response = await client.query(`BEGIN; ${sql}; ROLLBACK`, [], {
      signal,
    });
    return { ...rowSetOf(response, 1), message: response.results[1]?.message };
  } catch (error) {
    if (!(error instanceof KalamError && error.status)) throw error;
    // The statement's number and position refer to the script above, which the user does not see.
    error.message = error.reason ?? error.message;
    return error;
  }
}
