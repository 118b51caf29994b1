// Snippets that connect a client to this server.
import { Copy } from "lucide-react";
import { type ReactNode, useState } from "react";
import { Button } from "~/components/button";
import { Code } from "~/components/code";
import { Switcher } from "~/components/fields";
import { Section } from "~/components/page-elements";
import { copy } from "~/lib/toasts";

const SQL = "SELECT CURRENT_USER() AS me";

const SNIPPETS = {
  JavaScript: {
    code: `import { Auth, createClient } from "kalam-link";

const client = createClient({
  url: "${location.origin}",
  auth: Auth.basic("USER_NAME", "PASSWORD"),
});
console.log(await client.queryOne("${SQL}"));`,
    note: "Give each person an account with the role user. Add the origin of a deployed web app to security.allowed_origins.",
  },
  HTTP: {
    code: `curl ${location.origin}/v1/api/sql \\
  -H 'Authorization: Bearer API_KEY' \\
  -H 'Content-Type: application/json' \\
  -d '{"sql": "${SQL}"}'`,
    note: "An administrator creates API keys. A key is for a worker or a script, so never put one in a web app.",
  },
  Shell: {
    code: `kalam --url ${location.origin} -u USER_NAME`,
    note: "The shell asks for the password.",
  },
  "New app": {
    code: "kalam init\nkalam dev",
    note: "In an empty directory, these commands create a React app and run it with its own local server.",
  },
};
type Client = keyof typeof SNIPPETS;

export function ConnectApp(): ReactNode {
  const [client, setClient] = useState<Client>("JavaScript");
  const { code, note } = SNIPPETS[client];
  return (
    <Section
      title="Connect your app"
      actions={
        <Switcher
          label="Client"
          options={Object.keys(SNIPPETS) as Client[]}
          value={client}
          onChange={setClient}
        />
      }
    >
      <div className="stack card-body">
        <Code label="Snippet">{code}</Code>
        <div className="spread">
          <p className="muted">{note}</p>
          <Button icon={Copy} onClick={() => copy(code)}>
            Copy
          </Button>
        </div>
      </div>
    </Section>
  );
}
