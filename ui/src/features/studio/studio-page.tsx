import { useQueryClient } from "@tanstack/react-query";
import { Plus, X } from "lucide-react";
import type { ReactNode } from "react";
import { Button } from "~/components/button";
import { useCommands } from "~/lib/commands";
import { useDraft } from "~/lib/input-drafts";
import { type QueryTab, useQueryTabs } from "~/lib/open-queries";
import { Library } from "./query-library";
import { QueryTabPanel } from "./query-tab-panel";
import { discardRun } from "./run-sql";
import { SchemaPanel } from "./schema-panel";
import "./studio.css";

const CLOSED_TABS_KEPT = 5;

export function Page(): ReactNode {
  const { tabs, active, open, select, change, close } = useQueryTabs();
  const [closed, setClosed] = useDraft<QueryTab[]>("closed-tabs", []);
  const cache = useQueryClient();
  const closeTab = (tab: QueryTab) => {
    if (tab.sql.trim()) setClosed([tab, ...closed].slice(0, CLOSED_TABS_KEPT));
    discardRun(cache, tab.id);
    close(tab.id);
  };
  const step = (by: number) =>
    select((tabs.at((tabs.indexOf(active) + by) % tabs.length) ?? active).id);
  useCommands([
    { name: "New tab", run: () => open() },
    { name: "Close tab", run: () => closeTab(active) },
    { name: "Next tab", run: () => step(1) },
    { name: "Previous tab", run: () => step(-1) },
    closed.length > 0 && {
      name: "Reopen closed tab",
      run() {
        open(closed[0]);
        setClosed(closed.slice(1));
      },
    },
  ]);
  return (
    <div className="split">
      <div className="pane">
        <h1 className="unseen">SQL Studio</h1>
        <nav className="tabs" aria-label="Query tabs">
          {tabs.map((tab) => (
            <div key={tab.id}>
              <button
                type="button"
                className="cut"
                aria-current={tab === active || undefined}
                onClick={() => select(tab.id)}
              >
                {tab.name}
              </button>
              <Button
                look="quiet"
                icon={X}
                label={`Close ${tab.name}`}
                onClick={() => closeTab(tab)}
              />
            </div>
          ))}
          <Button
            look="quiet"
            icon={Plus}
            label="New tab"
            onClick={() => open()}
          />
        </nav>
        <QueryTabPanel
          key={active.id}
          tab={active}
          onChange={(changes) => change(active.id, changes)}
        />
      </div>
      <div className="side studio-side">
        <SchemaPanel />
        <Library />
      </div>
    </div>
  );
}
