// Builds the statements that create and alter a policy. Conditions are raw SQL, which the dialog previews before running.
import { required } from "~/components/statement-dialog";
import type { Table } from "~/lib/catalog";
import { identifier } from "~/lib/sql-text";

export const COMMANDS = [
  "ALL",
  "SELECT",
  "INSERT",
  "UPDATE",
  "DELETE",
] as const;
export const KINDS = ["PERMISSIVE", "RESTRICTIVE"] as const;

/** A policy's definition. A missing clause is an empty string. */
export interface Policy {
  name: string;
  command: (typeof COMMANDS)[number];
  kind: (typeof KINDS)[number];
  using: string;
  check: string;
}

export const CLAUSES = { using: "USING", check: "WITH CHECK" };
export type Clause = keyof typeof CLAUSES;

export function clausesOf(command: Policy["command"]): Clause[] {
  if (command === "INSERT") return ["check"];
  return command === "SELECT" || command === "DELETE"
    ? ["using"]
    : ["using", "check"];
}

/** Changes a policy's command. If the new command has only one clause and it is blank, the other condition moves there. */
export function withCommand(
  policy: Policy,
  command: Policy["command"],
): Policy {
  const [clause = "using"] = clausesOf(command);
  if (policy[clause].trim()) return { ...policy, command };
  return { ...policy, command, using: policy.check, check: policy.using };
}

export function createPolicy(table: Table, policy: Policy): string {
  const name = identifier(required(policy.name, "a name"));
  const clauses = clausesOf(policy.command).filter((clause) =>
    policy[clause].trim(),
  );
  if (clauses.length === 0) throw new Error("Enter a condition.");
  const kind = policy.kind === "RESTRICTIVE" ? " AS RESTRICTIVE" : "";
  return `CREATE POLICY ${name} ON ${table.id}${kind} FOR ${policy.command}${clauseText(policy, clauses)}`;
}

/** Both conditions change in one atomic statement. The rename comes last, so the form stays valid if a step fails. */
export function alterPolicy(
  table: Table,
  before: Policy,
  after: Policy,
): string {
  const alter = `ALTER POLICY ${identifier(before.name)} ON ${table.id}`;
  const name = required(after.name, "a name");
  const changed = clausesOf(before.command).filter(
    (clause) => after[clause].trim() !== before[clause],
  );
  const removed = changed.find((clause) => !after[clause].trim());
  if (removed)
    throw new Error(
      `ALTER POLICY cannot remove ${CLAUSES[removed]}. Enter a condition, or create a new policy and drop this one.`,
    );
  const steps = [
    changed.length > 0 && alter + clauseText(after, changed),
    after.name !== before.name && `${alter} RENAME TO ${identifier(name)}`,
  ].filter((step) => step !== false);
  if (steps.length === 0) throw new Error("No changes yet.");
  return steps.join(";\n");
}

function clauseText(policy: Policy, clauses: Clause[]): string {
  return clauses
    .map((clause) => `\n  ${CLAUSES[clause]} (${policy[clause].trim()})`)
    .join("");
}
