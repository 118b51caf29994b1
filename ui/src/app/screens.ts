// The list of screens. Each screen's code is loaded when the screen is first opened.
import {
  Braces,
  Cable,
  CalendarClock,
  ChartLine,
  DatabaseBackup,
  FileDown,
  HardDrive,
  KeyRound,
  LayoutDashboard,
  ListOrdered,
  type LucideIcon,
  Network,
  Radio,
  Rss,
  ScrollText,
  Settings2,
  ShieldCheck,
  SquareFunction,
  SquareTerminal,
  Table2,
  Users,
  Webhook,
} from "lucide-react";
import { type ComponentType, lazy } from "react";
import { type Role, useConnection } from "~/lib/session-context";

/** A top-level screen, with its route and the lowest role that may open it. */
export interface Screen {
  path: string;
  name: string;
  icon: LucideIcon;
  role: Role;
  Page: ComponentType;
}

function screen(
  path: string,
  name: string,
  icon: LucideIcon,
  role: Role,
  load: () => Promise<{ Page: ComponentType }>,
): Screen {
  return {
    path,
    name,
    icon,
    role,
    Page: lazy(async () => ({ default: (await load()).Page })),
  };
}

export const OVERVIEW = screen(
  "/overview",
  "Overview",
  LayoutDashboard,
  "user",
  () => import("~/features/overview/overview-page"),
);

const SECTIONS = {
  Database: [
    screen(
      "/sql",
      "SQL Studio",
      SquareTerminal,
      "user",
      () => import("~/features/studio/studio-page"),
    ),
    screen(
      "/live",
      "Live",
      Radio,
      "user",
      () => import("~/features/live/live-page"),
    ),
    screen(
      "/data",
      "Data",
      Table2,
      "user",
      () => import("~/features/data/data-page"),
    ),
    screen(
      "/indexes",
      "Indexes",
      ListOrdered,
      "dba",
      () => import("~/features/indexes/indexes-page"),
    ),
  ],
  Automation: [
    screen(
      "/routines",
      "Routines",
      SquareFunction,
      "dba",
      () => import("~/features/routines/routines-page"),
    ),
    screen(
      "/schedules",
      "Schedules",
      CalendarClock,
      "dba",
      () => import("~/features/connectors/schedules-page"),
    ),
    screen(
      "/topics",
      "Topics",
      Rss,
      "service",
      () => import("~/features/topics/topics-page"),
    ),
    screen(
      "/connectors",
      "Connectors",
      Webhook,
      "dba",
      () => import("~/features/connectors/connectors-page"),
    ),
  ],
  Access: [
    screen(
      "/policies",
      "Policies",
      ShieldCheck,
      "dba",
      () => import("~/features/policies/policies-page"),
    ),
    screen(
      "/users",
      "Users",
      Users,
      "dba",
      () => import("~/features/users/users-page"),
    ),
    screen(
      "/api",
      "API",
      Braces,
      "user",
      () => import("~/features/api/api-page"),
    ),
    screen(
      "/api-keys",
      "API keys",
      KeyRound,
      "dba",
      () => import("~/features/api-keys/api-keys-page"),
    ),
    screen(
      "/exports",
      "Exports",
      FileDown,
      "user",
      () => import("~/features/exports/exports-page"),
    ),
  ],
  Monitoring: [
    screen(
      "/metrics",
      "Metrics",
      ChartLine,
      "dba",
      () => import("~/features/metrics/metrics-page"),
    ),
    screen(
      "/logs",
      "Logs",
      ScrollText,
      "dba",
      () => import("~/features/logs/logs-page"),
    ),
    screen(
      "/sessions",
      "Sessions",
      Cable,
      "user",
      () => import("~/features/sessions/sessions-page"),
    ),
  ],
  Server: [
    screen(
      "/storage",
      "Storage",
      HardDrive,
      "dba",
      () => import("~/features/storage/storage-page"),
    ),
    screen(
      "/backups",
      "Backups",
      DatabaseBackup,
      "dba",
      () => import("~/features/backups/backups-page"),
    ),
    screen(
      "/cluster",
      "Cluster",
      Network,
      "dba",
      () => import("~/features/cluster/cluster-page"),
    ),
    screen(
      "/settings",
      "Settings",
      Settings2,
      "dba",
      () => import("~/features/settings/settings-page"),
    ),
  ],
};

/** Returns the menu's sections, with the screens that the user's role may open. */
export function useSections(): { name: string; screens: Screen[] }[] {
  const { isAtLeast } = useConnection();
  return Object.entries(SECTIONS)
    .map(([name, screens]) => ({
      name,
      screens: screens.filter(({ role }) => isAtLeast(role)),
    }))
    .filter(({ screens }) => screens.length > 0);
}

/** Returns the screens that the user's role may open. */
export function useScreens(): Screen[] {
  return [OVERVIEW, ...useSections().flatMap(({ screens }) => screens)];
}
