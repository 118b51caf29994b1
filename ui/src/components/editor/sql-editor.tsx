import {
  acceptCompletion,
  autocompletion,
  closeBrackets,
  closeBracketsKeymap,
} from "@codemirror/autocomplete";
import { defaultKeymap, history, historyKeymap } from "@codemirror/commands";
import {
  bracketMatching,
  HighlightStyle,
  syntaxHighlighting,
} from "@codemirror/language";
import { searchKeymap } from "@codemirror/search";
import { Compartment, type Extension, Transaction } from "@codemirror/state";
import { EditorView, keymap, lineNumbers, placeholder } from "@codemirror/view";
import { tags } from "@lezer/highlight";
import {
  type ReactNode,
  type RefObject,
  useEffect,
  useEffectEvent,
  useLayoutEffect,
  useRef,
} from "react";
import { useCatalog } from "~/lib/catalog";
import { parameterCount, type QueryText } from "~/lib/parameters";
import { TextField } from "../fields";
import { language } from "./language";
import "./sql-editor.css";

const schema = new Compartment();

const extensions: Extension = [
  EditorView.cspNonce.of(
    document.querySelector<HTMLElement>("meta[name=style-nonce]")?.nonce ?? "",
  ),
  EditorView.contentAttributes.of({ "aria-label": "SQL", tabindex: "0" }),
  EditorView.lineWrapping,
  lineNumbers(),
  history(),
  bracketMatching(),
  closeBrackets(),
  autocompletion({ icons: false }),
  placeholder("SELECT * FROM …"),
  // Tab moves the focus out of the editor, as in any other field, instead of indenting.
  keymap.of([
    { key: "Tab", run: acceptCompletion },
    ...closeBracketsKeymap,
    ...defaultKeymap,
    ...historyKeymap,
    ...searchKeymap,
  ]),
  syntaxHighlighting(
    HighlightStyle.define([
      { tag: tags.keyword, color: "var(--violet)" },
      { tag: tags.string, color: "var(--good)" },
      { tag: [tags.number, tags.bool, tags.null], color: "var(--warning)" },
      { tag: [tags.typeName, tags.standard(tags.name)], color: "var(--info)" },
      { tag: tags.comment, color: "var(--muted)" },
    ]),
  ),
  schema.of(language([])),
];

interface Props {
  query: QueryText;
  onChange: (changes: Partial<QueryText>) => void;
  view: RefObject<EditorView | null>;
}

/** The SQL editor, with an input field for each query parameter. */
export function SqlEditor({
  query: { sql, params },
  onChange,
  view,
}: Props): ReactNode {
  const parent = useRef<HTMLDivElement>(null);
  const catalog = useCatalog().data;
  const typed = useEffectEvent((sql: string) => onChange({ sql }));
  const firstText = useRef(sql);
  useLayoutEffect(() => {
    const listener = EditorView.updateListener.of(
      ({ docChanged, state, transactions }) => {
        if (docChanged && !transactions[0]?.annotation(Transaction.remote))
          typed(state.doc.toString());
      },
    );
    const editor = new EditorView({
      parent: parent.current as HTMLElement,
      doc: firstText.current,
      extensions: [extensions, listener],
    });
    view.current = editor;
    editor.focus();
    return () => editor.destroy();
  }, [view]);
  useLayoutEffect(() => {
    // Apply edits that were made in another browser window.
    const shown = view.current?.state.doc.toString() ?? sql;
    if (shown !== sql)
      view.current?.dispatch({
        changes: { from: 0, to: shown.length, insert: sql },
        annotations: Transaction.remote.of(true),
      });
  }, [sql, view]);
  useEffect(() => {
    if (catalog)
      view.current?.dispatch({
        effects: schema.reconfigure(language(catalog)),
      });
  }, [catalog, view]);

  const names = Array.from(
    { length: parameterCount(sql) },
    (_, index) => `$${index + 1}`,
  );
  return (
    <>
      <div className="editor" ref={parent} />
      {names.length > 0 && (
        <fieldset className="bar parameters" aria-label="Parameters">
          {names.map((name, index) => (
            <TextField
              key={name}
              label={name}
              placeholder="text, 42, '42', null"
              value={params[index] ?? ""}
              onChange={(value) =>
                onChange({
                  params: Object.assign([...params], { [index]: value }),
                })
              }
            />
          ))}
        </fieldset>
      )}
    </>
  );
}
