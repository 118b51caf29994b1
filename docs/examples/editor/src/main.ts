// Signs in, and opens the document that the URL's `doc` parameter names.
import { BrowserSession } from "kalam-link/offline";
import { openEditor } from "./editor";

const element = <T extends HTMLElement>(selector: string) =>
  document.querySelector(selector) as T;
const form = element<HTMLFormElement>("form");
const session = new BrowserSession({ name: "editor" });
let openedFor: string | undefined;

function showError(error: Error): void {
  element("[role=alert]").textContent = error.message;
}

async function render(): Promise<void> {
  const { state } = session;
  form.hidden = state.kind === "signed_in";
  if (state.kind !== "signed_in" || state.user === openedFor) return;
  if (openedFor) return location.reload();
  openedFor = state.user;
  const provider = await openEditor({
    parent: element("main"),
    status: element("output"),
    docId: new URLSearchParams(location.search).get("doc") ?? "welcome",
    user: state.user,
    session,
  });
  provider.onError(showError);
  element("#compact").hidden = false;
  element("#compact").onclick = () => provider.compact().catch(showError);
}

form.onsubmit = (event) => {
  event.preventDefault();
  const fields = new FormData(form);
  element("[role=alert]").textContent = "";
  session
    .signIn(String(fields.get("user")), String(fields.get("password")))
    .catch(showError);
};
session.onChange(() => render().catch(showError));
render().catch(showError);
