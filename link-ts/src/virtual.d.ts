/** The core's WebAssembly, deflated and base64-encoded by `build.mjs`. */
declare module "virtual:core" {
  const packed: string;
  export default packed;
}

declare module "*.wasm" {
  const module: WebAssembly.Module;
  export default module;
}
