// A stub of the package `react-native`, of which the client imports only `AppState`.

export const listeners = new Set<(state: string) => void>();

export const AppState = {
  addEventListener(_: "change", listener: (state: string) => void) {
    listeners.add(listener);
    return { remove: () => listeners.delete(listener) };
  },
};
