// Builds the SQL that SQL Studio sends. To run a script as another user, each statement is wrapped in EXECUTE AS USER.

import type { KalamClient } from "kalam-link";
import { executeAs } from "~/lib/sql-text";
import { tokensOf } from "~/lib/sql-tokens";
import { resolveUser } from "~/lib/user-names";
import type { Script } from "./error-location";

/** Matches the statements that control a transaction or select a namespace, which EXECUTE AS USER cannot contain. */
const SESSION_CONTROL =
  /^(BEGIN|START|COMMIT|END|ROLLBACK|ABORT|SAVEPOINT|RELEASE|SET|USE)$/;

export async function buildScript(
  client: KalamClient,
  text: string,
  typedUser: string,
): Promise<Script> {
  // If the lookup fails, the script reports the unknown user or the lost connection.
  const asUser = await resolveUser(client, typedUser).catch(() => typedUser);
  const statements: Script["statements"] = [];
  let [sql, copied] = ["", 0];
  for (const { from, to } of await client.splitStatements(text)) {
    const statement = text.slice(from, to);
    const isWrapped =
      asUser !== "" && !SESSION_CONTROL.test(tokensOf(statement)[0] ?? "");
    sql +=
      text.slice(copied, from) +
      (isWrapped ? executeAs(asUser, statement) : statement);
    copied = to;
    const shift = sql.length - (isWrapped ? ")".length : 0) - to;
    statements.push({ from: from + shift, to: to + shift, shift });
  }
  return { sql: sql + text.slice(copied), statements };
}
