// Templates for common policies. A template asks for the columns that it needs, and guesses them from their names.
import type { Table } from "~/lib/catalog";
import { identifier, isTextType } from "~/lib/sql-text";
import type { Policy } from "./policy-statements";

/** A column or table that a template needs. */
export interface Choice {
  label: string;
  options: string[];
  value: string;
}

/** The options that the user has selected, by label. */
export type Selections = Record<string, string>;

interface Context {
  table: Table;
  /** The tables that a subquery can read. */
  sharedTables: Table[];
  /** Returns the selected option. The default is the first option that `isLikely`, or else the first option. */
  choose: (
    label: string,
    options: string[],
    isLikely: (option: string) => boolean,
  ) => string;
}

interface Template {
  about: string;
  build: (context: Context) => Partial<Policy>;
}

export const BLANK: Policy = {
  name: "",
  command: "ALL",
  kind: "PERMISSIVE",
  using: "",
  check: "",
};

const isUserColumn = (name: string) =>
  /author|owner|user|member|sender|created_by/i.test(name);

export const TEMPLATES = {
  Blank: {
    about: "Write the conditions yourself, or start from a template.",
    build: () => ({}),
  },
  "Own rows": {
    about: "Users read and write only the rows that name them.",
    build: (context) => ({ name: "own_rows", using: isOwner(context) }),
  },
  "Everyone reads": {
    about: "All users read all rows. Writes need another policy.",
    build: () => ({ name: "everyone_reads", command: "SELECT", using: "true" }),
  },
  "Members read": {
    about:
      "Users read the rows of the rooms, teams or organizations that they belong to.",
    build: (context) => ({
      name: "members_read",
      command: "SELECT",
      using: isMember(context),
    }),
  },
  "Members insert": {
    about:
      "Members add rows to their own groups, and only under their own name.",
    build: (context) => ({
      name: "members_insert",
      command: "INSERT",
      check: `${isOwner(context)} AND ${isMember(context)}`,
    }),
  },
  "Published or own": {
    about: "Everyone reads published rows, and authors also read their drafts.",
    build(context) {
      const flags = columnsOf(context.table, (type) => type === "BOOLEAN");
      const flag = context.choose("Published column", flags, (name) =>
        /publi/i.test(name),
      );
      return {
        name: "published_or_own",
        command: "SELECT",
        using: `${identifier(flag)} OR ${isOwner(context)}`,
      };
    },
  },
  "Hide deleted rows": {
    about:
      "Hides soft-deleted rows from everyone but their owner, who could otherwise not mark a row as deleted.",
    build(context) {
      const times = columnsOf(context.table, (type) =>
        /^(TIMESTAMP|DATE)/.test(type),
      );
      const time = context.choose("Deletion time column", times, (name) =>
        /delet|remov|archiv/i.test(name),
      );
      return {
        name: "hide_deleted_rows",
        command: "SELECT",
        kind: "RESTRICTIVE",
        using: `${identifier(time)} IS NULL OR ${isOwner(context)}`,
      };
    },
  },
} satisfies Record<string, Template>;

export type TemplateName = keyof typeof TEMPLATES;

/** Fills in a template. Returns `undefined` if the schema has no column or table for one of its choices. */
export function applyTemplate(
  name: TemplateName,
  table: Table,
  sharedTables: Table[],
  selections: Selections,
): { policy: Policy; choices: Choice[] } | undefined {
  const choices: Choice[] = [];
  const choose: Context["choose"] = (label, options, isLikely) => {
    const value =
      options.find((option) => option === selections[label]) ??
      options.find(isLikely) ??
      options[0] ??
      "";
    choices.push({ label, options, value });
    return value;
  };
  const { build }: Template = TEMPLATES[name];
  const policy = { ...BLANK, ...build({ table, sharedTables, choose }) };
  return choices.every(({ value }) => value) ? { policy, choices } : undefined;
}

function isOwner({ table, choose }: Context): string {
  const owner = choose(
    "Owner column",
    columnsOf(table, isTextType),
    isUserColumn,
  );
  return `${identifier(owner)} = CURRENT_USER()`;
}

function isMember({ table, sharedTables, choose }: Context): string {
  const candidates = sharedTables.filter(
    (shared) => columnsOf(shared, isTextType).length > 0,
  );
  // Tables of the same namespace come first.
  const isNear = ({ namespace }: Table) =>
    Number(namespace === table.namespace);
  const ids = candidates
    .toSorted((a, b) => isNear(b) - isNear(a))
    .map(({ id }) => id);
  const id = choose("Membership table", ids, (id) => /member/i.test(id));
  const members = candidates.find((candidate) => candidate.id === id);
  const user = choose(
    "Member column",
    columnsOf(members, isTextType),
    isUserColumn,
  );
  const theirs = columnsOf(members).filter((name) => name !== user);
  const group = choose(
    "Group column",
    columnsOf(table),
    (name) => name !== "id" && theirs.includes(name),
  );
  const selected = choose("Member's group", theirs, (name) => name === group);
  return `${identifier(group)} IN (SELECT ${identifier(selected)} FROM ${id} WHERE ${identifier(user)} = CURRENT_USER())`;
}

function columnsOf(
  table: Table | undefined,
  hasType = (_type: string) => true,
): string[] {
  return (table?.columns ?? [])
    .filter(({ type }) => hasType(type))
    .map(({ name }) => name);
}
