// Loads the namespaces, tables and columns that are visible to the user.
import { type UseQueryResult, useQuery } from "@tanstack/react-query";
import type { KalamClient } from "kalam-link";
import { useConnection } from "./session-context";
import { identifier, quoted, tableName } from "./sql-text";

export interface Table {
  namespace: string;
  name: string;
  /** The qualified name, quoted for use in SQL. */
  id: string;
  kind: "USER" | "SHARED" | "STREAM" | "VIEW" | "SYSTEM VIEW";
  columns: { name: string; type: string }[];
}

export interface Namespace {
  name: string;
  isBuiltIn: boolean;
  tables: Table[];
}

const BUILT_IN = ["system", "information_schema"];
const REFRESH_MS = 10_000;
const STATEMENTS_PER_REQUEST = 500;

async function readCatalog(client: KalamClient): Promise<Namespace[]> {
  const response =
    await client.query(`SELECT schema_name AS name FROM information_schema.schemata ORDER BY 1;
    SELECT table_schema || '.' || table_name AS owner, column_name AS name, data_type AS type FROM information_schema.columns ORDER BY ordinal_position`);
  const columns = Map.groupBy(
    response.rows<{ owner: string; name: string; type: string }>(1),
    ({ owner }) => owner,
  );
  const names = response.rows<{ name: string }>(0).map(({ name }) => name);
  const namespaces: Namespace[] = [];
  while (names.length > 0) {
    const some = names.splice(0, STATEMENTS_PER_REQUEST);
    const shown = await client.query(
      some.map((name) => `SHOW TABLES IN ${identifier(name)}`).join(";"),
    );
    for (const [index, namespace] of some.entries()) {
      const tables = shown
        .rows<{ table_name: string; table_type: Table["kind"] }>(index)
        .map(({ table_name: name, table_type: kind }) => ({
          namespace,
          name,
          kind,
          id: tableName(namespace, name),
          columns: columns.get(`${namespace}.${name}`) ?? [],
        }));
      namespaces.push({
        name: namespace,
        isBuiltIn: BUILT_IN.includes(namespace),
        tables,
      });
    }
  }
  return namespaces.sort((a, b) => Number(a.isBuiltIn) - Number(b.isBuiltIn));
}

export function useCatalog(): UseQueryResult<Namespace[]> {
  const { client } = useConnection();
  return useQuery({
    queryKey: ["catalog"],
    queryFn: () => readCatalog(client),
    refetchInterval: REFRESH_MS,
  });
}

/** Returns the tables and views that users have created. */
export function applicationTables(namespaces: Namespace[] = []): Table[] {
  return namespaces.flatMap(({ isBuiltIn, tables }) =>
    isBuiltIn ? [] : tables,
  );
}

/** Returns the FROM item that reads every user's rows of a USER table. */
export function allUsers({ id }: Table): string {
  return `all_users(${quoted(id)})`;
}

/** The condition with which a dba reads `allUsers`, because only the role `system` may read root's rows. */
export const WITHOUT_ROOT = "_user <> 'root'";

export function tablePath({
  namespace,
  name,
}: Pick<Table, "namespace" | "name">): string {
  return `/data/${namespace}/${name}`;
}

export function policiesPath({
  namespace,
  name,
}: Pick<Table, "namespace" | "name">): string {
  return `/policies/${namespace}/${name}`;
}
