import type { ReactNode } from "react";
import { CheckField, SearchField } from "~/components/fields";
import { List } from "~/components/list";
import { NodeBadge } from "~/components/node-badge";
import { Badge, PageHeader, Section } from "~/components/page-elements";
import { QueryContent } from "~/components/placeholders";
import { matches } from "~/lib/format";
import { useForm } from "~/lib/input-drafts";
import { useRows } from "~/lib/query-hooks";
import "./settings.css";

type Setting = Record<
  "name" | "value" | "description" | "category" | "origin",
  string
>;

export function Page(): ReactNode {
  const settings = useRows<Setting>("SELECT * FROM system.settings");
  const {
    values: { search, onlyChanged },
    bind,
  } = useForm("settings", { search: "", onlyChanged: false });
  const found = (settings.data ?? []).filter(
    ({ name, description, origin }) =>
      matches(search, name, description) &&
      !(onlyChanged && origin === "default"),
  );
  return (
    <>
      <PageHeader
        title="Settings"
        about="To change a setting, edit server.toml or the environment and restart"
      >
        <NodeBadge />
        <CheckField label="Only changed" {...bind("onlyChanged")} />
        <SearchField label="Search settings" {...bind("search")} />
      </PageHeader>
      <div className="content settings">
        <QueryContent query={settings}>
          {() =>
            [
              ...(found.length > 0
                ? Map.groupBy(found, ({ category }) => category)
                : new Map([["Settings", []]])),
            ].map(([category, items]) => (
              <Section key={category} title={category}>
                <List
                  label={category}
                  items={items}
                  keyOf={({ name }) => name}
                  empty="No matching settings. Try a different search."
                  columns={{
                    setting: ({ name, description }) => (
                      <div>
                        <strong>{name}</strong>
                        <p className="muted">
                          {description.replaceAll("`", "")}
                        </p>
                      </div>
                    ),
                    value: ({ value }) => <code>{value || "–"}</code>,
                    source: ({ origin }) => (
                      <Badge tone={origin === "default" ? undefined : "info"}>
                        {origin}
                      </Badge>
                    ),
                  }}
                />
              </Section>
            ))
          }
        </QueryContent>
      </div>
    </>
  );
}
