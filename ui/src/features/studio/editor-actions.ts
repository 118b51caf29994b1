// SQL Studio's editor operations: finding the text to run, formatting it, and underlining errors.
import { Compartment, StateEffect } from "@codemirror/state";
import { Decoration, EditorView } from "@codemirror/view";
import type { KalamClient } from "kalam-link";
import { attempt } from "~/lib/result-or-error";
import type { Excerpt, Range } from "./error-location";

export function selectionOrAll({ state }: EditorView): Excerpt {
  const { from, to, empty } = state.selection.main;
  return empty
    ? { sql: state.doc.toString(), from: 0 }
    : { sql: state.sliceDoc(from, to), from };
}

/** Returns the first selected statement or, without a selection, the last statement that starts before the cursor. */
export async function currentStatement(
  view: EditorView,
  client: KalamClient,
): Promise<Excerpt> {
  const excerpt = selectionOrAll(view);
  const cursor = view.state.selection.main.from - excerpt.from;
  const statements = await client.splitStatements(excerpt.sql);
  const { from, to } = statements.findLast(({ from }) => from <= cursor) ??
    statements[0] ?? { from: 0, to: 0 };
  return { sql: excerpt.sql.slice(from, to), from: excerpt.from + from };
}

export async function format(view: EditorView): Promise<void> {
  const { formatSql } = await import("./formatter");
  const { sql, from } = selectionOrAll(view);
  const insert = attempt(() => formatSql(sql));
  if (insert instanceof Error)
    throw new Error(
      "The SQL could not be formatted. Check for an unclosed quote or parenthesis.",
    );
  view.dispatch({ changes: { from, to: from + sql.length, insert } });
}

const marks = new Compartment();

export function underlineError(
  view: EditorView,
  range: Range | undefined,
): void {
  const shown = range
    ? EditorView.decorations.of(
        Decoration.set(
          Decoration.mark({ class: "mistake" }).range(range.from, range.to),
        ),
      )
    : [];
  view.dispatch({
    effects: marks.get(view.state)
      ? marks.reconfigure(shown)
      : StateEffect.appendConfig.of(marks.of(shown)),
  });
}
