// The types that check `insert`, `update` and `delete` against a schema from `kalam gen ts`.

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
  : {
      [N in keyof D & string]:
        | N
        | (N extends `${string}.${infer Bare}` ? Bare : never);
    }[keyof D & string];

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
