// The types that look up a SQL string in the file that `kalam gen ts --statements` generates.
// Each first tests for an empty map. TypeScript resolves that test immediately, even if the SQL is a type parameter.
import type { Row, TransactionStatement } from "./types.js";

/**
 * The types of a project's SQL strings. It is empty until the file from `kalam gen ts --statements` augments it. A string
 * without an entry is not checked.
 *
 * @example
 * ```ts
 * type KnownSql = keyof Statements;
 * ```
 */
// biome-ignore lint/suspicious/noEmptyInterface: only an interface can be augmented.
export interface Statements {}

/** The entry of each string in `S`, or `unknown` if there is none. The first test is for `any`. */
type Entry<S> = string extends S
  ? unknown
  : S extends keyof Statements
    ? Statements[S]
    : unknown;

/**
 * The row type of the SQL string `S`, or `Untyped` if {@link Statements} does not have it.
 *
 * @example
 * ```ts
 * const RECENT = "SELECT id, body FROM chat.messages ORDER BY id DESC LIMIT 50";
 * const bodyOf = (row: RowOf<typeof RECENT>) => row.body;
 * ```
 */
export type RowOf<S, Untyped = Row> = [keyof Statements] extends [never]
  ? Untyped
  : Entry<S> extends { Row: infer R }
    ? R
    : Entry<S> extends { Error: string }
      ? // biome-ignore lint/suspicious/noExplicitAny: the call has the error, and each use of a row would add another.
        any
      : Untyped;

/**
 * The parameters of the SQL string `S`, or any array if {@link Statements} does not have it. `undefined` is sent as NULL.
 *
 * @example
 * ```ts
 * const params: ParamsOf<"DELETE FROM chat.messages WHERE id = $1"> = [7n];
 * ```
 */
export type ParamsOf<S> = [keyof Statements] extends [never]
  ? readonly unknown[]
  : Entry<S> extends { Params: infer P extends unknown[] }
    ? { readonly [K in keyof P]: P[K] | undefined }
    : readonly unknown[];

/**
 * The `Argument` that has the SQL string `S`. If the server has rejected the SQL, this is the error message instead, which the
 * compiler then shows.
 *
 * @example
 * ```ts
 * const sql: CheckedSql<"SELECT 1"> = "SELECT 1";
 * ```
 */
export type CheckedSql<S, Argument = S> = [keyof Statements] extends [never]
  ? Argument
  : [ErrorOf<S>] extends [never]
    ? Argument
    : ErrorOf<S>;

type ErrorOf<S> = S extends string
  ? Entry<S> extends { Error: infer Message extends string }
    ? `Invalid SQL: ${Message}`
    : never
  : never;

/**
 * The arguments that follow the SQL string `S`. `params` is optional unless the statement is known to have parameters.
 *
 * @example
 * ```ts
 * const rest: SqlArguments<"SELECT $1", QueryOptions> = [[1], { namespace: "chat" }];
 * ```
 */
export type SqlArguments<S, Options, Params = ParamsOf<S>> =
  [] extends ParamsOf<S>
    ? [params?: Params, options?: Options]
    : [params: Params, options?: Options];

/**
 * The options of a subscription to the SQL string `S`, which include its parameters.
 *
 * @example
 * ```ts
 * const rest: SubscribeArguments<"SELECT * FROM chat.messages", SubscribeOptions> = [{ lastRows: 50 }];
 * ```
 */
export type SubscribeArguments<S, Options> =
  readonly unknown[] extends ParamsOf<S>
    ? [options?: Options]
    : [] extends ParamsOf<S>
      ? [options?: Omit<Options, "params"> & { params?: ParamsOf<S> }]
      : [options: Omit<Options, "params"> & { params: ParamsOf<S> }];

/**
 * The statements `L` of a transaction, each with the parameters that its SQL needs.
 *
 * @example
 * ```ts
 * const statements: CheckedStatements<["DELETE FROM chat.messages"]> = ["DELETE FROM chat.messages"];
 * ```
 */
export type CheckedStatements<L> = [keyof Statements] extends [never]
  ? readonly TransactionStatement[]
  : [L] extends [Corrected<L>]
    ? L
    : Corrected<L>;

type Corrected<L> = { readonly [K in keyof L]: CorrectedStatement<L[K]> };

type CorrectedStatement<Given> = Given extends readonly [infer S, ...unknown[]]
  ? [] extends ParamsOf<S>
    ? readonly [sql: CheckedSql<S>, params?: ParamsOf<S>]
    : readonly [sql: CheckedSql<S>, params: ParamsOf<S>]
  : [] extends ParamsOf<Given>
    ? CheckedSql<Given>
    : readonly [sql: Given, params: ParamsOf<Given>];
