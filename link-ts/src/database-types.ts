// The types that check `insert`, `update`, `delete` and `call` against a schema from `kalam gen ts`.

/**
 * The types of one table in the `Database` that `kalam gen ts` generates.
 *
 * @example
 * ```ts
 * type Columns<Table extends TableTypes> = keyof Table["Row"];
 * ```
 */
export interface TableTypes {
  Row: object;
  Insert: object;
  Update: object;
  Key: object;
}

/**
 * The name of a table of `D`, with or without its namespace. Without a schema, it is any string.
 *
 * @example
 * ```ts
 * const table: TableName<{ "chat.rooms": TableTypes }> = "rooms";
 * ```
 */
export type TableName<D> = 0 extends 1 & D
  ? string
  : WithBare<Exclude<keyof D & string, `${string}()`>>;

/** A qualified name, or the name without its namespace. */
type WithBare<N> = N | (N extends `${string}.${infer Bare}` ? Bare : never);

/**
 * One of the {@link TableTypes} of the table `N`. Without a schema, it is `Untyped`.
 *
 * @example
 * ```ts
 * type Key = TableType<{ "chat.rooms": TableTypes }, "rooms", "Key">;
 * ```
 */
export type TableType<
  D,
  N,
  Kind extends keyof TableTypes,
  Untyped = object,
> = 0 extends 1 & D
  ? Untyped
  : {
      [Name in keyof D]: Name extends N | `${string}.${N & string}`
        ? D[Name] extends TableTypes
          ? D[Name][Kind]
          : never
        : never;
    }[keyof D];

/**
 * The name of a routine of `D`, with or without its namespace. Its key in `D` ends with `()`, because a table can have the
 * same name. Without a schema, it is any string.
 *
 * @example
 * ```ts
 * const routine: RoutineName<{ "chat.join()": { Args: [string]; Returns: [] } }> = "join";
 * ```
 */
export type RoutineName<D> = 0 extends 1 & D
  ? string
  : {
      [Key in keyof D]: Key extends `${infer N}()` ? WithBare<N> : never;
    }[keyof D] &
      string;

/**
 * The arguments or the result rows of the routine `N`. Without a schema, it is `Untyped`.
 *
 * @example
 * ```ts
 * type Args = RoutineType<{ "chat.join()": { Args: [string]; Returns: [] } }, "join", "Args">;
 * ```
 */
export type RoutineType<
  D,
  N,
  Kind extends "Args" | "Returns",
  Untyped = object,
> = 0 extends 1 & D
  ? Untyped
  : {
      [Key in keyof D]: Key extends `${"" | `${string}.`}${N & string}()`
        ? D[Key][Kind & keyof D[Key]]
        : never;
    }[keyof D];

/**
 * The parameters of `call` after the name. The arguments are optional if the routine needs none.
 *
 * @example
 * ```ts
 * const rest: CallParameters<{ "chat.join()": { Args: [string] } }, "join", QueryOptions> = [["lobby"]];
 * ```
 */
export type CallParameters<D, N, Options> =
  [] extends RoutineType<D, N, "Args">
    ? [args?: RoutineType<D, N, "Args">, options?: Options]
    : [args: RoutineType<D, N, "Args">, options?: Options];

/**
 * The project's schema, as the member `Database`, and the {@link ValueFormats} that its types assume. It is empty until the file from `kalam gen ts --statements` augments it.
 *
 * @example
 * ```ts
 * type HasSchema = "Database" extends keyof Register ? true : false;
 * ```
 */
// biome-ignore lint/suspicious/noEmptyInterface: only an interface can be augmented.
export interface Register {}

/**
 * The `Database` in {@link Register}, or `any` if there is none.
 *
 * @example
 * ```ts
 * const typed: KalamClient<RegisteredDatabase> = client;
 * ```
 */
export type RegisteredDatabase = Register extends { Database: infer D }
  ? D
  : // biome-ignore lint/suspicious/noExplicitAny: without a schema, tables and rows are not checked.
    any;

/**
 * The client options that decide the JavaScript types of values. In a project with {@link Register}, they must be those that
 * the types were generated for.
 *
 * @example
 * ```ts
 * const formats: ValueFormats = { values: "decoded", bigint: "string" };
 * createClient({ url, ...formats });
 * ```
 */
export interface ValueFormats {
  /**
   * The representation of TIMESTAMP and DATETIME values: a `Date` (`"date"`, the default), microseconds since the Unix
   * epoch (`"number"`) or an ISO 8601 string (`"string"`). A number is exact only for the years 1685 to 2254, which fit
   * in a safe integer.
   */
  timestamps?: "date" | "number" | "string";
  /** The representation of BIGINT values. Defaults to `"bigint"`. Use `"string"` if rows go to `JSON.stringify`. */
  bigint?: "bigint" | "string";
  /**
   * With `"decoded"`, JSON is parsed, DATE and TIME are ISO 8601 strings, and the elements of arrays are converted like other
   * values. With `"encoded"`, the default, they keep the form that they have in the server's response.
   */
  values?: "encoded" | "decoded";
}

/**
 * The {@link ValueFormats} that {@link Register} allows: `timestamps`, `bigint` and `values`.
 *
 * @example
 * ```ts
 * const connect = (formats: RegisteredFormats) => createClient({ url, ...formats });
 * ```
 */
export type RegisteredFormats = ValueFormats &
  (Register extends { ValueFormats: infer F } ? F : unknown);

/** `D`, but only in a project with {@link Register}. An older `Database` lacks the tables without a primary key. */
export type IfRegistered<D> = [keyof Register] extends [never]
  ? RegisteredDatabase
  : D;

/** The name of a column of the table `N`. Without a schema, it is any string. */
export type ColumnName<D, N> = 0 extends 1 & D
  ? string
  : keyof TableType<D, N, "Row"> & string;

/**
 * The row type of the table `N` in {@link Register}. It is `Untyped` for any other name, such as that of a view.
 *
 * @example
 * ```ts
 * const bodyOf = (row: TableRow<"chat.messages", Message>) => row.body;
 * ```
 */
export type TableRow<N, Untyped> = [keyof Register] extends [never]
  ? Untyped
  : N extends TableName<RegisteredDatabase>
    ? TableType<RegisteredDatabase, N, "Row">
    : Untyped;
