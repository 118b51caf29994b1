import { Cog, Eye, Globe, Plus, User, Zap } from "lucide-react";
import { type ReactNode, useState } from "react";
import { Link, useSearchParams } from "wouter";
import { Button } from "~/components/button";
import { SearchField } from "~/components/fields";
import { type Namespace, type Table, tablePath } from "~/lib/catalog";
import { matches } from "~/lib/format";

const TABLE_TYPES = {
  USER: User,
  SHARED: Globe,
  STREAM: Zap,
  VIEW: Eye,
  "SYSTEM VIEW": Cog,
};

export function TableTree({
  namespaces,
  current,
  onCreate,
}: {
  namespaces: Namespace[];
  current?: Table;
  onCreate?: () => void;
}): ReactNode {
  const [search, setSearch] = useState("");
  // A user's dialog leads here, and the first table that is opened shows that user's rows.
  const user = useSearchParams()[0].get("as");
  const query = user ? `?as=${encodeURIComponent(user)}` : "";
  return (
    <nav className="side tree" aria-label="Tables">
      <div className="spread">
        <SearchField
          label="Search tables"
          value={search}
          onChange={setSearch}
        />
        {onCreate && (
          <Button icon={Plus} label="New table" onClick={onCreate} />
        )}
      </div>
      {namespaces.map(({ name, isBuiltIn, tables }) => {
        const found = tables.filter((table) =>
          matches(search, `${name}.${table.name}`),
        );
        return (
          (!search || found.length > 0) && (
            <details
              key={name}
              open={
                !isBuiltIn || Boolean(search) || current?.namespace === name
              }
            >
              <summary>
                {name} <small>{found.length}</small>
              </summary>
              {Object.entries(TABLE_TYPES).flatMap(([kind, Icon]) =>
                found
                  .filter((table) => table.kind === kind)
                  .map((table) => (
                    <Link
                      key={table.name}
                      className="item"
                      href={tablePath(table) + query}
                      aria-current={table === current ? "page" : undefined}
                    >
                      <Icon aria-hidden />
                      <span className="cut">{table.name}</span>
                      {!isBuiltIn && <small>{kind.toLowerCase()}</small>}
                    </Link>
                  )),
              )}
            </details>
          )
        );
      })}
    </nav>
  );
}
