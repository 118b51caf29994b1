// CodeMirror support for KalamDB's SQL dialect: keywords, and autocompletion from the catalog.
import { type CompletionSource, ifNotIn } from "@codemirror/autocomplete";
import { SQLDialect, sql } from "@codemirror/lang-sql";
import type { Extension } from "@codemirror/state";
import type { Namespace, Table } from "~/lib/catalog";
import { identifier } from "~/lib/sql-text";

const words = (list: string): string => list.replace(/\s+/g, " ");

const dialect = SQLDialect.define({
  doubleDollarQuotedStrings: true,
  keywords:
    words(`add all alter analyze and any as asc begin between by cascade case cast check column commit compact conflict create cross default
    delete desc describe distinct do drop else end except execute exists explain filter flush for from full group having if ilike in index inner insert
    intersect interval into is join key kill left like limit modify namespace not nothing offset on or order outer over partition password policy primary
    recursive rename replace restore returning right role rollback select set shared show sink storage stream table then to topic union unique update use user
    using values view when where window with call declare definer function grant procedure returns revoke security trigger`),
  types:
    "bigint boolean bytes date datetime decimal double embedding file float int json smallint text time timestamp uuid varchar",
  builtin:
    words(`abs array_agg avg coalesce concat count current_user date_trunc generate_series length lower max min now round row_number
    snowflake_id string_agg sum to_char ulid upper uuid_v7`),
});

function columnsOf(table: Table) {
  return table.columns.map(({ name, type }) => ({
    label: name,
    apply: identifier(name),
    detail: type.toLowerCase(),
    type: "property",
    boost: 2,
  }));
}

/** Completes unqualified names with full table names and with the columns of the tables that the query mentions. */
function unqualifiedNames(tables: Table[]): CompletionSource {
  return ifNotIn(
    ["String", "LineComment", "BlockComment", "QuotedIdentifier"],
    (context) => {
      const word = context.matchBefore(/[\w.$]*/);
      if (
        !word ||
        /^\d|[.$]/.test(word.text) ||
        (word.text === "" && !context.explicit)
      )
        return null;
      const mentioned = new Set(
        context.state.doc.toString().toLowerCase().match(/\w+/g),
      );
      return {
        from: word.from,
        validFor: /^\w*$/,
        options: [
          ...tables
            .filter(({ name }) => mentioned.has(name.toLowerCase()))
            .flatMap(columnsOf),
          ...tables.map(({ id, kind }) => ({
            label: id,
            detail: kind.toLowerCase(),
            type: "class",
          })),
        ],
      };
    },
  );
}

export function language(catalog: Namespace[]): Extension {
  const schema = Object.fromEntries(
    catalog.map(({ name, tables }) => [
      name,
      Object.fromEntries(tables.map((table) => [table.name, columnsOf(table)])),
    ]),
  );
  return [
    sql({ dialect, schema, defaultSchema: "default", upperCaseKeywords: true }),
    dialect.language.data.of({
      autocomplete: unqualifiedNames(catalog.flatMap(({ tables }) => tables)),
    }),
  ];
}
