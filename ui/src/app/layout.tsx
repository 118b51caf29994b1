import {
  ChevronRight,
  Compass,
  LogOut,
  Menu,
  Search,
  SunMoon,
  X,
} from "lucide-react";
import { lazy, type ReactNode, useEffect, useState } from "react";
import { Link, Redirect, useLocation } from "wouter";
import { Button } from "~/components/button";
import logo from "~/components/logo.svg";
import { Empty, Loading } from "~/components/placeholders";
import { shortcutText, useCommands } from "~/lib/commands";
import { useStore } from "~/lib/observable-store";
import { session, useConnection } from "~/lib/session-context";
import { toggleTheme } from "~/lib/theme";
import { notice, notify } from "~/lib/toasts";
import { ErrorBoundary } from "./error-boundary";
import { OVERVIEW, type Screen, useScreens, useSections } from "./screens";

const Palette = lazy(async () => ({
  default: (await import("./command-palette")).Palette,
}));

export function Layout({ isOffline }: { isOffline: boolean }): ReactNode {
  const [path] = useLocation();
  const screen = useScreens().find((screen) =>
    `${path}/`.startsWith(`${screen.path}/`),
  );
  const [hasPalette, setPalette] = useState(false);
  useEffect(() => {
    document.title = screen ? `${screen.name} · KalamDB` : "KalamDB";
  }, [screen]);
  if (path === "/") return <Redirect to={OVERVIEW.path} replace />;
  return (
    <div className="app">
      <a className="button skip" href="#content">
        Skip to content
      </a>
      <Sidebar current={screen} onPalette={() => setPalette(true)} />
      <main id="content" tabIndex={-1}>
        {isOffline && (
          <output className="banner">
            Connection to the server lost. Reconnecting… Your input is saved.
          </output>
        )}
        <ErrorBoundary key={screen?.path} fallback={<Loading />}>
          {screen ? (
            <screen.Page />
          ) : (
            <Empty
              icon={Compass}
              title="Screen not found or not available to your role"
            >
              Choose a screen from the menu, or sign in as a dba.
            </Empty>
          )}
        </ErrorBoundary>
        {hasPalette && (
          <ErrorBoundary>
            <Palette onClose={() => setPalette(false)} />
          </ErrorBoundary>
        )}
        <Notice />
      </main>
    </div>
  );
}

function Sidebar({
  current,
  onPalette,
}: {
  current?: Screen;
  onPalette: () => void;
}): ReactNode {
  const { user, role, isAtLeast } = useConnection();
  const sections = useSections();
  const [isOpen, setOpen] = useState(false);
  const signOut = () => session.signOut().catch(notify);
  useCommands([
    { name: "Command palette", keys: "K", isUnlisted: true, run: onPalette },
    { name: "Toggle dark mode", run: toggleTheme },
    { name: "Sign out", run: signOut },
  ]);
  const link = (screen: Screen) => (
    <Link
      key={screen.path}
      className="item"
      href={screen.path}
      aria-current={screen === current ? "page" : undefined}
      onClick={() => setOpen(false)}
    >
      <screen.icon aria-hidden />
      {screen.name}
    </Link>
  );
  return (
    <header className="sidebar" data-open={isOpen}>
      <div className="brand">
        <img src={logo} alt="" />
        KalamDB
        <Button
          look="quiet"
          icon={Menu}
          label="Menu"
          aria-expanded={isOpen}
          onClick={() => setOpen(!isOpen)}
        />
      </div>
      <Button icon={Search} onClick={onPalette}>
        Search<kbd>{shortcutText("K")}</kbd>
      </Button>
      <nav aria-label="Screens">
        {link(OVERVIEW)}
        {sections.map(({ name, screens }, index) => (
          <details
            key={name}
            // Only an administrator has more screens than fit on a laptop's display.
            open={
              index === 0 ||
              !isAtLeast("dba") ||
              screens.some((screen) => screen === current)
            }
          >
            <summary className="item">
              {name}
              <ChevronRight aria-hidden />
            </summary>
            {screens.map(link)}
          </details>
        ))}
      </nav>
      <div className="account">
        <p>
          <strong className="cut">{user}</strong>
          <small>{role}</small>
        </p>
        <Button
          look="quiet"
          icon={SunMoon}
          label="Toggle dark mode"
          onClick={toggleTheme}
        />
        <Button look="quiet" icon={LogOut} label="Sign out" onClick={signOut} />
      </div>
    </header>
  );
}

function Notice(): ReactNode {
  const shown = useStore(notice);
  return (
    <div aria-live="polite">
      {shown && (
        <div className="notice" data-error={shown.isError}>
          {shown.text}
          {shown.isError && (
            <Button
              look="quiet"
              icon={X}
              label="Dismiss"
              onClick={() => notice.set(undefined)}
            />
          )}
        </div>
      )}
    </div>
  );
}
