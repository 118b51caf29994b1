// The queries that are open in SQL Studio and Live. Other screens use these hooks to open a query there.
import { useLocation } from "wouter";
import { type Form, useDraft, useForm } from "./input-drafts";
import type { QueryText } from "./parameters";

export interface QueryTab extends QueryText {
  id: string;
  name: string;
}

export interface QueryTabs {
  tabs: QueryTab[];
  active: QueryTab;
  /** Opens a query in a tab and navigates to SQL Studio. */
  open: (query?: Partial<Omit<QueryTab, "id">>) => void;
  select: (id: string) => void;
  change: (id: string, changes: Partial<QueryTab>) => void;
  close: (id: string) => void;
}

const EMPTY: QueryTab = { id: "first", name: "Query 1", sql: "", params: [] };

export function useQueryTabs(): QueryTabs {
  const [stored, setTabs] = useDraft<QueryTab[]>("tabs", []);
  const [activeId, select] = useDraft("active-tab", EMPTY.id);
  const [path, navigate] = useLocation();
  const orEmpty = (tabs: QueryTab[]) => (tabs.length > 0 ? tabs : [EMPTY]);
  const tabs = orEmpty(stored);
  return {
    tabs,
    active: tabs.find(({ id }) => id === activeId) ?? tabs.at(-1) ?? EMPTY,
    select,
    open(query = {}) {
      let number = tabs.length + 1;
      while (tabs.some(({ name }) => name === `Query ${number}`)) number += 1;
      const known = tabs.find(
        ({ name, sql, asUser }) =>
          name === query.name &&
          sql === query.sql &&
          (asUser ?? "") === (query.asUser ?? ""),
      );
      const tab = known ?? {
        ...EMPTY,
        name: `Query ${number}`,
        ...query,
        id: Math.random().toString(36).slice(2),
      };
      if (!known) setTabs([...tabs, tab]);
      select(tab.id);
      if (path !== "/sql") navigate("/sql");
    },
    change: (id, changes) =>
      setTabs((tabs) =>
        orEmpty(tabs).map((tab) =>
          tab.id === id ? { ...tab, ...changes } : tab,
        ),
      ),
    close: (id) => setTabs(tabs.filter((tab) => tab.id !== id)),
  };
}

/** Returns the Live screen's draft: the editor's contents and the query that is being watched. */
export function useLiveForm(): Form<QueryText & { watched: QueryText | null }> {
  return useForm<QueryText & { watched: QueryText | null }>("live", {
    sql: "",
    params: [],
    watched: null,
  });
}

export function useWatchLive(): (query: QueryText) => void {
  const { set } = useLiveForm();
  const [, navigate] = useLocation();
  return (query) => {
    set({
      ...query,
      asUser: query.asUser ?? "",
      chart: query.chart,
      watched: query,
    });
    navigate("/live");
  };
}
