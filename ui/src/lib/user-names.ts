// Translates between user names and email addresses. A user who has signed up has a UUID as their name.
import { keepPreviousData, useQuery } from "@tanstack/react-query";
import { type KalamClient, KalamError } from "kalam-link";
import type { RowSet } from "./format-cells";
import { searchCondition } from "./query-hooks";
import { useConnection } from "./session-context";
import { isUuid } from "./sql-text";

/** Returns the name of the account with this name or email address. Only administrators can read addresses. */
export async function resolveUser(
  client: KalamClient,
  typed: string,
): Promise<string> {
  if (!typed.includes("@")) return typed;
  // A name takes precedence, and then a verified address, which is unique.
  const account = await client
    .queryOne<{ user_id: string }>(
      `SELECT user_id FROM system.users WHERE user_id = $1 OR (lower(email) = lower($1) AND deleted_at IS NULL)
       ORDER BY user_id = $1 DESC, email_verified DESC, user_id LIMIT 1`,
      [typed],
    )
    .catch((error) => {
      if (!(error instanceof KalamError && error.code === "TABLE_NOT_FOUND"))
        throw error;
    });
  return account?.user_id ?? typed;
}

/** Works like {@link resolveUser}, and returns the typed text until the account is known. */
export function useResolvedUser(typed: string): string {
  const { client } = useConnection();
  const { data } = useQuery({
    queryKey: ["user", typed],
    queryFn: () => resolveUser(client, typed),
    enabled: typed.includes("@"),
  });
  return data ?? typed;
}

/** Returns a function that replaces a generated name with its email address. One query covers all of `users`. */
export function useUserLabels(
  users: readonly unknown[],
): (user: string) => string {
  const { client, isAtLeast } = useConnection();
  const names = [...new Set(users.filter(isUuid))].sort();
  const { data } = useQuery({
    queryKey: ["emails", names],
    async queryFn({ signal }) {
      const sql =
        "SELECT user_id, email FROM system.users WHERE user_id = ANY($1)";
      const { results } = await client.query(sql, [names], { signal });
      return new Map(results[0]?.rows as [string, string | null][]);
    },
    enabled: names.length > 0 && isAtLeast("dba"),
    placeholderData: keepPreviousData,
    refetchOnWindowFocus: false,
  });
  return (user) => data?.get(user) ?? user;
}

/** Applies {@link useUserLabels} to some columns of a result. */
export function useUserColumns<T extends RowSet>(
  set: T,
  columns: readonly string[],
): T {
  const isUser = set.fields.map(({ name }) => columns.includes(name));
  const label = useUserLabels(
    set.rows.flatMap((cells) => cells.filter((_, index) => isUser[index])),
  );
  const rows = set.rows.map((cells) =>
    cells.map((cell, index) =>
      isUser[index] && isUuid(cell) ? label(cell) : cell,
    ),
  );
  return { ...set, rows };
}

/** Returns a function like `searchCondition`, which also searches the email addresses of the users in `userColumns`. */
export function useUserSearch(
  search: string,
): (columns: string, ...userColumns: string[]) => string {
  const readsAddresses =
    useConnection().isAtLeast("dba") && search.trim() !== "";
  const accounts = `SELECT user_id FROM system.users WHERE ${searchCondition("email")}`;
  return (columns, ...userColumns) =>
    `(${[searchCondition(columns), ...(readsAddresses ? userColumns : []).map((column) => `${column} IN (${accounts})`)].join(" OR ")})`;
}
