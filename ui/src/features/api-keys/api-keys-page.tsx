import { Copy, Plus } from "lucide-react";
import { type ReactNode, useState } from "react";
import { Button } from "~/components/button";
import { Code } from "~/components/code";
import { SearchField, TextField } from "~/components/fields";
import { LIST_ROWS_MAX, List } from "~/components/list";
import {
  Badge,
  PageHeader,
  Section,
  type Tone,
} from "~/components/page-elements";
import { QueryContent } from "~/components/placeholders";
import {
  type Closable,
  required,
  StatementDialog,
} from "~/components/statement-dialog";
import { useDialog } from "~/components/use-dialog";
import { OneUser } from "~/components/user-name";
import { useCommands } from "~/lib/commands";
import { formatDateTime } from "~/lib/format";
import { useDraft, useForm } from "~/lib/input-drafts";
import { searchCondition, useRows } from "~/lib/query-hooks";
import { quoted } from "~/lib/sql-text";
import { copy } from "~/lib/toasts";
import { useResolvedUser } from "~/lib/user-names";

type ApiKey = Record<
  "name" | "user_id" | "key_id" | "created_at" | "created_by",
  string
> & {
  status: keyof typeof STATUS;
  expires_at: string | null;
};
type CreatedKey = Record<"name" | "api_key", string>;

const STATUS = {
  active: ["active", "good"],
  expired: ["expired", "warning"],
  ended: ["revoked", "bad"],
} satisfies Record<string, [string, Tone]>;

export function Page(): ReactNode {
  const [search, setSearch] = useDraft("search/api-keys", "");
  const keys = useRows<ApiKey>(
    `SELECT * FROM system.api_keys WHERE ${searchCondition("name, user_id, key_id")} ORDER BY name LIMIT ${LIST_ROWS_MAX + 1}`,
    { params: [search] },
  );
  // The secrets are never saved in a draft.
  const [created, setCreated] = useState<CreatedKey[]>([]);
  const { dialog, show, close } = useDialog();
  const create = () =>
    show(
      <CreateKeyDialog
        onCreated={(keys) => setCreated([...keys, ...created])}
        onClose={close}
      />,
    );
  const drop = ({ name }: ApiKey) =>
    show(
      <StatementDialog
        title={`Drop ${name}`}
        action="Drop"
        isDangerous
        sql={() => `DROP API KEY ${quoted(name)}`}
        onClose={close}
      >
        <p>
          The key and the user tokens that it requested stop working
          immediately. This cannot be undone.
        </p>
      </StatementDialog>,
    );
  useCommands([{ name: "New API key", run: create }]);
  return (
    <>
      <PageHeader title="API keys" about="Credentials for backends and workers">
        <SearchField label="Search keys" value={search} onChange={setSearch} />
        <Button look="primary" icon={Plus} onClick={create}>
          New API key
        </Button>
      </PageHeader>
      <div className="content">
        {created.map((key) => (
          <Secret
            key={key.api_key}
            created={key}
            onHide={() => setCreated(created.filter((other) => other !== key))}
          />
        ))}
        <div className="card">
          <QueryContent query={keys}>
            {(items) => (
              <List
                isSearchable
                label="API keys"
                items={items}
                keyOf={(key) => key.name}
                empty={
                  search
                    ? "No matching keys. Try a different search."
                    : "There are no API keys. Choose New API key to create one."
                }
                columns={{
                  name: (key) => <strong>{key.name}</strong>,
                  account: (key) => <OneUser user={key.user_id} />,
                  "key id": (key) => <code>{key.key_id}</code>,
                  status: ({ status }) => (
                    <Badge tone={STATUS[status][1]}>{STATUS[status][0]}</Badge>
                  ),
                  expires: (key) =>
                    key.expires_at ? formatDateTime(key.expires_at) : "never",
                  created: (key) =>
                    `${formatDateTime(key.created_at)} by ${key.created_by}`,
                }}
                actions={(key) => (
                  <Button label={`Drop ${key.name}`} onClick={() => drop(key)}>
                    Drop
                  </Button>
                )}
              />
            )}
          </QueryContent>
        </div>
      </div>
      {dialog}
    </>
  );
}

/** Shows a new key. It is not a dialog, because a stray Escape would lose the key. */
function Secret({
  created: { name, api_key },
  onHide,
}: {
  created: CreatedKey;
  onHide: () => void;
}): ReactNode {
  return (
    <Section
      title={`New key ${name}`}
      actions={
        <div className="actions">
          <Button
            look="primary"
            icon={Copy}
            label={`Copy ${name}`}
            onClick={() => copy(api_key)}
          >
            Copy
          </Button>
          <Button label={`Hide ${name}`} onClick={onHide}>
            Hide
          </Button>
        </div>
      }
    >
      <div className="stack card-body">
        <p>
          Copy the key before you leave this screen. The server stores only its
          hash, so it cannot be shown again.
        </p>
        <Code label={`Secret of ${name}`}>{api_key}</Code>
      </div>
    </Section>
  );
}

function CreateKeyDialog({
  onCreated,
  onClose,
}: Closable & { onCreated: (keys: CreatedKey[]) => void }): ReactNode {
  const {
    values: { name, account, expires },
    bind,
    discard,
  } = useForm("new-api-key", { name: "", account: "", expires: "" });
  const user = useResolvedUser(account.trim());
  const sql = () =>
    `CREATE API KEY ${quoted(required(name, "a name"))} FOR ${quoted(required(user, "an account"))}${expires.trim() && ` EXPIRES ${quoted(expires.trim())}`}`;
  return (
    <StatementDialog
      title="New API key"
      action="Create key"
      sql={sql}
      onDone={(response) => {
        discard();
        onCreated(response.rows<CreatedKey>());
      }}
      onClose={onClose}
    >
      <TextField label="Name" {...bind("name")} />
      <TextField
        label="Account"
        hint="The key has this account's permissions. For a backend, use an account with the role service."
        {...bind("account")}
      />
      <TextField
        label="Expires"
        placeholder="Never"
        hint="A date or a time in UTC, as YYYY-MM-DD or YYYY-MM-DD HH:MM:SS."
        {...bind("expires")}
      />
    </StatementDialog>
  );
}
