// Connects CodeMirror to a Yjs document, and the document to KalamDB.
import { EditorView } from "@codemirror/view";
import type { Outbox } from "kalam-link/offline";
import { useKalam } from "kalam-link/react";
import { YjsProvider } from "kalam-link/yjs";
import { useEffect, useRef, useState, useSyncExternalStore } from "react";
import { yCollab } from "y-codemirror.next";
import * as Y from "yjs";

export function Editor({
  docId,
  name,
  outbox,
}: {
  docId: string;
  name: string;
  outbox: Outbox;
}) {
  const client = useKalam();
  const parent = useRef<HTMLDivElement>(null);
  const [provider, setProvider] = useState<YjsProvider>();
  const [error, setError] = useState<Error>();
  const pending = useSyncExternalStore(outbox.onChange, () => outbox.pending);
  useEffect(() => {
    const doc = new Y.Doc();
    const opened = new YjsProvider(client, doc, {
      table: "editor.updates",
      docId,
      presenceTable: "editor.cursors",
    });
    opened.onError(setError);
    setProvider(opened);
    const hue = doc.clientID % 360;
    opened.awareness.setLocalStateField("user", {
      name,
      color: `hsl(${hue} 70% 25%)`,
      colorLight: `hsl(${hue} 70% 35% / 20%)`,
    });
    const text = doc.getText();
    const view = new EditorView({
      parent: parent.current as HTMLElement,
      doc: text.toString(),
      extensions: [
        EditorView.lineWrapping,
        EditorView.contentAttributes.of({ "aria-label": "Document" }),
        yCollab(text, opened.awareness),
      ],
    });
    return () => {
      view.destroy();
      opened.destroy();
    };
  }, [client, docId, name]);
  return (
    <>
      <div ref={parent} />
      <div className="form">
        <button
          type="button"
          id="compact"
          onClick={() => provider?.compact().catch(setError)}
        >
          Compact
        </button>
        <output>
          {error ? "" : pending.length > 0 ? "Saved on this device" : "Saved"}
        </output>
        <p role="alert">{error?.message}</p>
      </div>
    </>
  );
}
