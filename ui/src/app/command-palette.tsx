import { Command as Menu } from "cmdk";
import { type ReactNode, useState } from "react";
import { flushSync } from "react-dom";
import { useLocation } from "wouter";
import { Dialog } from "~/components/dialog";
import { tablePath, useCatalog } from "~/lib/catalog";
import { type Command, currentCommands, shortcutText } from "~/lib/commands";
import { matches } from "~/lib/format";
import { useScreens } from "./screens";

const SHOWN_MAX = 50;

export function Palette({ onClose }: { onClose: () => void }): ReactNode {
  const [, navigate] = useLocation();
  const [search, setSearch] = useState("");
  const groups: Record<string, Command[]> = {
    Screens: useScreens().map(({ name, path }) => ({
      name: `Go to ${name}`,
      run: () => navigate(path),
    })),
    Commands: currentCommands().filter(({ isUnlisted }) => !isUnlisted),
    Tables: (useCatalog().data ?? [])
      .flatMap(({ tables }) => tables)
      .map((table) => ({
        name: `${table.namespace}.${table.name}`,
        run: () => navigate(tablePath(table)),
      })),
  };
  return (
    <Dialog title="Command palette" look="palette" onClose={onClose}>
      <Menu label="Search" shouldFilter={false} loop>
        <Menu.Input
          placeholder="Search screens, commands and tables"
          value={search}
          onValueChange={setSearch}
        />
        <Menu.Empty className="none">
          No matches. Try a shorter search.
        </Menu.Empty>
        <Menu.List>
          {Object.entries(groups).map(([heading, commands]) => {
            const found = commands
              .filter(({ name }) =>
                search.split(" ").every((word) => matches(word, name)),
              )
              .slice(0, SHOWN_MAX);
            return (
              found.length > 0 && (
                <Menu.Group key={heading} heading={heading}>
                  {found.map(({ name, keys, run }) => (
                    <Menu.Item
                      key={name}
                      className="item"
                      value={name}
                      onSelect={() => {
                        // Close the dialog first. Closing restores the focus, which the command may then move.
                        flushSync(onClose);
                        run();
                      }}
                    >
                      {name}
                      {keys && <kbd>{shortcutText(keys)}</kbd>}
                    </Menu.Item>
                  ))}
                </Menu.Group>
              )
            );
          })}
        </Menu.List>
      </Menu>
    </Dialog>
  );
}
