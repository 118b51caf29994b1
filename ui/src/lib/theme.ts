import { Store } from "./observable-store";

const KEY = "kalam-theme";
const system = matchMedia("(prefers-color-scheme: dark)");

/** The current theme, `dark` or `light`. It follows the system setting until the user chooses one. */
export const theme = new Store("light");

function apply(): void {
  const chosen =
    localStorage.getItem(KEY) ?? (system.matches ? "dark" : "light");
  document.documentElement.style.colorScheme = chosen;
  theme.set(chosen);
}

export function toggleTheme(): void {
  localStorage.setItem(KEY, theme.get() === "dark" ? "light" : "dark");
  apply();
}

system.addEventListener("change", apply);
apply();
