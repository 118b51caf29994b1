// Connects CodeMirror to a Yjs document, and the document to KalamDB.
import { EditorView } from "@codemirror/view";
import { type BrowserSession, createOfflineClient } from "kalam-link/offline";
import { YjsProvider } from "kalam-link/yjs";
import { yCollab } from "y-codemirror.next";
import * as Y from "yjs";

interface EditorOptions {
  parent: HTMLElement;
  status: HTMLElement;
  docId: string;
  user: string;
  session: BrowserSession;
}

export async function openEditor({
  parent,
  status,
  docId,
  user,
  session,
}: EditorOptions): Promise<YjsProvider> {
  const client = await createOfflineClient({
    url: location.origin,
    auth: session.authOf(user),
    name: "editor",
    user,
    keys: { "editor.updates": ["doc", "id"] },
  });
  const doc = new Y.Doc();
  const provider = new YjsProvider(client, doc, {
    table: "editor.updates",
    docId,
    presenceTable: "editor.cursors",
  });
  const hue = doc.clientID % 360;
  provider.awareness.setLocalStateField("user", {
    name: user,
    color: `hsl(${hue} 70% 35%)`,
    colorLight: `hsl(${hue} 70% 35% / 20%)`,
  });
  const text = doc.getText();
  new EditorView({
    parent,
    doc: text.toString(),
    extensions: [
      EditorView.lineWrapping,
      EditorView.contentAttributes.of({ "aria-label": "Document" }),
      yCollab(text, provider.awareness),
    ],
  });

  const showStatus = () => {
    status.textContent =
      client.outbox.pending.length > 0 ? "Saved on this device" : "Saved";
  };
  client.outbox.onChange(showStatus);
  showStatus();
  return provider;
}
