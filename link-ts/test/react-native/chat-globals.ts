// The further globals of an Expo app that the AI SDK needs.
import {
  ReadableStream,
  TransformStream,
  WritableStream,
} from "web-streams-polyfill";

Object.assign(globalThis, {
  ReadableStream,
  TransformStream,
  WritableStream,
  // The AI SDK only tests whether values are instances of this class.
  URL: class {},
  structuredClone: (value: unknown) =>
    value && JSON.parse(JSON.stringify(value)),
});
