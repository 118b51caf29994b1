/** The core's WebAssembly, deflated and base64-encoded by `build.mjs`. */
declare module "virtual:core" {
  const packed: string;
  export default packed;
}

/** The core, converted to JavaScript by `build/convert-core.mjs`. */
declare module "virtual:converted-core" {
  export const createExports: unknown;
}

/** Downloads the converted core from the directory of the bundle. */
declare module "virtual:import-converted-core" {
  export default function importConvertedCore(): Promise<
    typeof import("virtual:converted-core")
  >;
}

/** The part of React Native that the client uses. */
declare module "react-native" {
  export const AppState: {
    addEventListener(
      type: "change",
      listener: (state: string) => void,
    ): { remove(): void };
  };
}

declare module "*.wasm" {
  const module: WebAssembly.Module;
  export default module;
}
