// Derives what the role `user` can do with each table. The rules mirror the server's `Caller` and `Policy`.
import { type UseQueryResult, useQuery } from "@tanstack/react-query";
import { useConnection } from "./session-context";
import { tableName } from "./sql-text";

const OPERATIONS = ["read", "insert", "update", "delete"] as const;
type Operation = (typeof OPERATIONS)[number];

/** The rows that an operation can reach, from the most to the fewest. */
const REACHES = ["all", "own", "policy", "none"] as const;
type Reach = (typeof REACHES)[number];

export interface TableAccess {
  namespace: string;
  name: string;
  id: string;
  /** Whether each user has separate rows. Such a table cannot have policies. */
  isPerUser: boolean;
  hasRowSecurity: boolean;
  level: "Open" | "Read-only" | "Per user" | "Policies" | "Locked";
  description: string;
}

type Named = Record<"namespace_id" | "table_name", string>;
type TableRow = Named & Record<"table_type" | "options", string>;
type PolicyRow = Named &
  Record<"command" | "kind", string> &
  Record<"using_condition" | "check_condition", string | null>;

interface Options {
  access_level: string;
  write_level: string;
  row_security?: boolean;
  owner_column?: string;
  updatable_columns?: string[];
}

/** Conditions that every signed-in user satisfies, without spaces and parentheses. */
const ALWAYS = /^(true|1=1|(select)?(current_user|auth\.uid)isnotnull)$/i;

const and = new Intl.ListFormat("en-GB");
const or = new Intl.ListFormat("en-GB", { type: "disjunction" });
const SENTENCES: Record<Reach, (operations: Operation[]) => string> = {
  all: (verbs) => `Every user can ${and.format(verbs)} any row.`,
  own: (verbs) => `Each user can ${and.format(verbs)} only their own rows.`,
  policy: (verbs) =>
    `Policies decide which rows a user can ${and.format(verbs)}, and may allow every row.`,
  none: (verbs) => `Users cannot ${or.format(verbs)} rows.`,
};

/** Returns the access to every table. Only administrators can read it. */
export function useTableAccess(): UseQueryResult<TableAccess[]> {
  const { client } = useConnection();
  return useQuery({
    queryKey: ["table-access"],
    refetchInterval: 10_000,
    async queryFn() {
      const response = await client.query(
        "SELECT namespace_id, table_name, table_type, options FROM system.tables ORDER BY 1, 2; SELECT * FROM system.policies",
      );
      const policies = Map.groupBy(response.rows<PolicyRow>(1), idOf);
      return response
        .rows<TableRow>(0)
        .map((table) => accessOf(table, policies.get(idOf(table)) ?? []));
    },
  });
}

function idOf({ namespace_id, table_name }: Named): string {
  return tableName(namespace_id, table_name);
}

function accessOf(table: TableRow, policies: PolicyRow[]): TableAccess {
  const options: Options = JSON.parse(table.options);
  const isStream = table.table_type === "STREAM";
  const isPerUser =
    table.table_type === "USER" ||
    (isStream && options.access_level !== "PUBLIC");
  // Row-level security stays enabled after the last policy is dropped.
  const hasRowSecurity = options.row_security === true;
  const reach = hasRowSecurity
    ? reachByPolicies(policies)
    : reachByLevels(options, isPerUser);
  const { owner_column: owner } = options;
  const isJournal =
    table.namespace_id === "agent" && table.table_name === "changes";
  const updatable = isJournal
    ? ["status"]
    : options.updatable_columns?.filter((name) => name !== owner);
  if (isJournal) reach.insert = "none";
  if (isStream || updatable?.length === 0) reach.update = "none";
  if (isStream && !isPerUser && !hasRowSecurity)
    reach.delete = narrowest(reach.delete, owner ? "own" : "none");
  if (owner) reach.insert = narrowest(reach.insert, "own");

  const sentences = REACHES.flatMap((one) => {
    const operations = OPERATIONS.filter((name) => reach[name] === one);
    return operations.length > 0 ? SENTENCES[one](operations) : [];
  });
  if (reach.update !== "none" && (updatable || owner))
    sentences.push(
      updatable
        ? `An update can change only ${and.format(updatable)}.`
        : `An update cannot change ${owner}.`,
    );
  return {
    namespace: table.namespace_id,
    name: table.table_name,
    id: idOf(table),
    isPerUser,
    hasRowSecurity,
    level: isPerUser ? "Per user" : levelOf(reach),
    description: sentences.join(" "),
  };
}

function levelOf({
  read,
  ...writes
}: Record<Operation, Reach>): TableAccess["level"] {
  const write = widest(...Object.values(writes));
  if (write === "all") return "Open";
  if (write !== "none" || read === "policy") return "Policies";
  return read === "all" ? "Read-only" : "Locked";
}

function reachByLevels(
  { access_level, write_level }: Options,
  isPerUser: boolean,
): Record<Operation, Reach> {
  const shared = access_level === "PUBLIC" ? "all" : "none";
  const read = isPerUser ? "own" : shared;
  const write = write_level === "PUBLIC" ? read : "none";
  return { read, insert: write, update: write, delete: write };
}

function reachByPolicies(policies: PolicyRow[]): Record<Operation, Reach> {
  const reach = (command: string, rows: "existing" | "new") => {
    const ofKind = (kind: string) =>
      policies
        .filter(
          (one) => one.kind === kind && [command, "ALL"].includes(one.command),
        )
        .flatMap(
          (one) =>
            (rows === "new" && one.check_condition) ||
            one.using_condition ||
            [],
        )
        .map(reachByCondition);
    return narrowest(widest(...ofKind("PERMISSIVE")), ...ofKind("RESTRICTIVE"));
  };
  const read = reach("SELECT", "existing");
  return {
    read,
    insert: reach("INSERT", "new"),
    update: narrowest(
      read,
      reach("UPDATE", "existing"),
      reach("UPDATE", "new"),
    ),
    delete: narrowest(read, reach("DELETE", "existing")),
  };
}

function reachByCondition(condition: string): Reach {
  const bare = condition.replace(/[\s()]/g, "");
  if (ALWAYS.test(bare)) return "all";
  return /^false$/i.test(bare) ? "none" : "policy";
}

function widest(...reaches: Reach[]): Reach {
  return REACHES.find((one) => reaches.includes(one)) ?? "none";
}

function narrowest(...reaches: Reach[]): Reach {
  return REACHES.findLast((one) => reaches.includes(one)) ?? "all";
}
