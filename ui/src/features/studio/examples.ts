// The examples on SQL Studio's first screen: queries on the existing tables, and scripts that create their own.
import { allUsers, type Table } from "~/lib/catalog";
import liveTotals from "./examples/live-totals.sql?raw";
import privateNotes from "./examples/private-notes.sql?raw";
import teamDocuments from "./examples/team-documents.sql?raw";

export interface Example {
  name: string;
  about: string;
  sql: string;
}

const SCRIPTS: Example[] = [
  {
    name: "Private notes",
    about: "Creates a USER table, in which each user has their own rows.",
    sql: privateNotes,
  },
  {
    name: "Team documents",
    about: "Creates a SHARED table with row-level security.",
    sql: teamDocuments,
  },
  {
    name: "Live totals",
    about: "Creates two tables, and a join that you can watch live.",
    sql: liveTotals,
  },
];

/** Returns the examples that work for the signed-in user, who can see `tables`. */
export function examplesFor(
  tables: Table[],
  isAdministrator: boolean,
): Example[] {
  const stored = tables.find(({ kind }) => kind !== "VIEW");
  const perUser = tables.find(({ kind }) => kind === "USER");
  const examples: Example[] = [];
  if (stored)
    examples.push({
      name: "Latest changes",
      about: `Lists the rows of ${stored.id} that were written last.`,
      sql: `SELECT * FROM ${stored.id} ORDER BY _seq DESC LIMIT 20;`,
    });
  if (!isAdministrator)
    return [
      ...examples,
      {
        name: "Current user",
        about: "Shows your user name and the server's time.",
        sql: "SELECT CURRENT_USER() AS name, NOW() AS now;",
      },
    ];
  if (perUser)
    examples.push({
      name: "Rows per user",
      about: `Counts the rows of every user in ${perUser.id}.`,
      sql: `SELECT _user, count(*) AS row_count\nFROM ${allUsers(perUser)}\nGROUP BY _user\nORDER BY row_count DESC\nLIMIT 20;`,
    });
  return [...examples, ...SCRIPTS];
}
