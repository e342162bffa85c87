/** The classes for UTF-8, for code that the client loads. Jest with jsdom hides the global ones. */
export const { TextEncoder, TextDecoder } =
  'TextEncoder' in globalThis && 'TextDecoder' in globalThis
    ? globalThis
    : (process.getBuiltinModule('node:util') as unknown as typeof globalThis)
