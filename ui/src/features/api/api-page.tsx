import { useQuery } from "@tanstack/react-query";
import type { ReactNode } from "react";
import { Code } from "~/components/code";
import { List } from "~/components/list";
import { Badge, PageHeader, Section } from "~/components/page-elements";
import { QueryContent } from "~/components/placeholders";
import {
  bodyType,
  curl,
  OPENAPI_URL,
  type Route,
  readDescription,
  routesOf,
  type Schema,
  typeText,
} from "./openapi";
import "./api.css";

const plain = (text = ""): string => text.replaceAll("`", "");

export function Page(): ReactNode {
  const query = useQuery({ queryKey: ["openapi"], queryFn: readDescription });
  return (
    <>
      <PageHeader
        title="API"
        about="HTTP endpoints, from this server's OpenAPI description"
      >
        <a href={OPENAPI_URL} download>
          openapi.json
        </a>
      </PageHeader>
      <div className="content api">
        <QueryContent query={query}>
          {(description) => (
            <>
              {[
                ...Map.groupBy(
                  routesOf(description),
                  ({ tags }) => tags?.[0] ?? "other",
                ),
              ]
                .sort(([a], [b]) => Number(b === "sql") - Number(a === "sql"))
                .map(([tag, routes]) => (
                  <Section key={tag} title={tag}>
                    {routes.map((route) => (
                      <RouteDetails
                        key={route.method + route.path}
                        route={route}
                        body={
                          description.components.schemas[
                            bodyType(route.requestBody)
                          ]
                        }
                      />
                    ))}
                  </Section>
                ))}
              <Section title="types">
                {Object.entries(description.components.schemas).map(
                  ([name, schema]) => (
                    <details key={name}>
                      <summary>
                        <code>{name}</code>
                        <span className="muted">
                          {plain(schema.description)}
                        </span>
                      </summary>
                      <Fields label={name} schema={schema} />
                    </details>
                  ),
                )}
              </Section>
            </>
          )}
        </QueryContent>
      </div>
    </>
  );
}

function RouteDetails({
  route,
  body,
}: {
  route: Route;
  body?: Schema;
}): ReactNode {
  const { method, path, summary, description, responses } = route;
  return (
    <details>
      <summary>
        <Badge tone={method === "GET" ? "info" : "good"}>{method}</Badge>
        <code>{path}</code>
        <span className="muted">{plain(summary)}</span>
      </summary>
      <div className="stack">
        {description && <p>{plain(description)}</p>}
        <Code label={`Example request for ${path}`}>{curl(route, body)}</Code>
      </div>
      {body && <Fields label={`Request body for ${path}`} schema={body} />}
      <List
        label={`Responses for ${path}`}
        items={Object.entries(responses)}
        keyOf={([status]) => status}
        empty="No responses."
        columns={{
          status: ([status]) => status,
          response: ([, response]) => (
            <span>
              <code>{bodyType(response)}</code> {plain(response.description)}
            </span>
          ),
        }}
      />
    </details>
  );
}

function Fields({
  label,
  schema,
}: {
  label: string;
  schema: Schema;
}): ReactNode {
  return (
    <List
      label={label}
      items={Object.entries(schema.properties ?? {})}
      keyOf={([name]) => name}
      empty="No fields."
      columns={{
        field: ([name]) => (
          <span>
            <code>{name}</code>{" "}
            {schema.required?.includes(name) && <Badge>required</Badge>}
          </span>
        ),
        type: ([, field]) => <code>{typeText(field)}</code>,
        description: ([, field]) => plain(field.description),
      }}
    />
  );
}
