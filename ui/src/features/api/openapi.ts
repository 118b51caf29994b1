// Types and helpers for the subset of OpenAPI that the server's API description uses.

export interface Schema {
  $ref?: string;
  type?: string | string[];
  description?: string;
  items?: Schema;
  oneOf?: Schema[];
  properties?: Record<string, Schema>;
  required?: string[];
}

export interface Body {
  description?: string;
  content?: Record<string, { schema?: Schema }>;
}

export interface Operation {
  tags?: string[];
  summary?: string;
  description?: string;
  security?: Record<string, unknown>[];
  requestBody?: Body;
  responses: Record<string, Body>;
}

export interface Description {
  paths: Record<string, Record<string, Operation>>;
  components: { schemas: Record<string, Schema> };
}

export interface Route extends Operation {
  method: string;
  path: string;
}

export const OPENAPI_URL = "/v1/openapi.json";

export async function readDescription(): Promise<Description> {
  const response = await fetch(OPENAPI_URL);
  if (!response.ok)
    throw new Error(`${OPENAPI_URL} returned HTTP ${response.status}`);
  return response.json();
}

export function routesOf({ paths }: Description): Route[] {
  return Object.entries(paths).flatMap(([path, methods]) =>
    Object.entries(methods).map(([method, operation]) => ({
      ...operation,
      path,
      method: method.toUpperCase(),
    })),
  );
}

export function typeText({ $ref, items, oneOf, type = "any" }: Schema): string {
  if ($ref) return $ref.slice($ref.lastIndexOf("/") + 1);
  if (items) return `${typeText(items)}[]`;
  return (oneOf?.map(typeText) ?? [type].flat()).join(" | ");
}

export function bodyType(body: Body | undefined): string {
  return Object.entries(body?.content ?? {})
    .map(([media, { schema }]) => (schema?.$ref ? typeText(schema) : media))
    .join(", ");
}

export function curl(
  { method, path, security }: Route,
  body: Schema | undefined,
): string {
  const example = Object.fromEntries(
    (body?.required ?? []).map((name) => [
      name,
      name === "sql" ? "SELECT 1" : "…",
    ]),
  );
  return [
    `curl -X ${method} ${location.origin}${path}`,
    security && '-H "Authorization: Bearer $TOKEN"',
    body && `--json '${JSON.stringify(example)}'`,
  ]
    .filter(Boolean)
    .join(" \\\n  ");
}
