import { enclosable, renumbered } from "./core.js";
import { KalamError } from "./errors.js";
import type { TransactionStatement } from "./types.js";
import { withJsonCasts } from "./values.js";

/** Returns the parameters of all statements, in order. */
export function paramsOf(
  statements: readonly TransactionStatement[],
): unknown[] {
  return statements.flatMap((one) =>
    typeof one === "string" ? [] : [...(one[1] ?? [])],
  );
}

/**
 * Joins statements into one request between `first` and `last`, and renumbers their parameters for {@link paramsOf}. Also
 * returns whether a statement chooses its own user. Needs the core.
 */
export function inTransaction(
  statements: readonly TransactionStatement[],
  enclose = (text: string) => text,
  [first, last] = ["BEGIN", "COMMIT"],
): { sql: string; hasExecute: boolean } {
  let params = 0;
  let hasExecute = false;
  const texts = statements.map((statement, index) => {
    const [sql, own = []] =
      typeof statement === "string" ? [statement] : statement;
    const whole = enclosable(sql);
    if (
      whole === undefined ||
      /^(begin|start|commit|end|rollback|abort)\b/i.test(whole)
    )
      throw new KalamError({
        code: "INVALID_INPUT",
        message: `statement ${index + 1} must be one complete query or write`,
      });
    const text = renumbered(withJsonCasts(whole, own), params, own.length);
    if (text === undefined)
      throw new KalamError({
        code: "INVALID_PARAMETER",
        message: `statement ${index + 1} does not match its ${own.length} parameters`,
      });
    params += own.length;
    hasExecute ||= /^execute\b/i.test(whole);
    return enclose(text);
  });
  return { sql: [first, ...texts, last].join("; "), hasExecute };
}

/** Renumbers the error of a transaction of `count` statements: the server also counts BEGIN and COMMIT. */
export function withoutBegin(error: unknown, count: number): unknown {
  if (!(error instanceof KalamError)) return error;
  const sent = error.statement ?? 0;
  const statement = sent > 1 && sent - 1 <= count ? sent - 1 : undefined;
  const message = error.message.replace(
    `Statement ${sent}`,
    statement ? `Statement ${statement}` : "Transaction",
  );
  return new KalamError({ ...error, message, statement, cause: error.cause });
}
