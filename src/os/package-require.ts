/**
 * Returns `require` for the dependencies and the files of this package.
 *
 * It is hidden from bundlers, which recognize an imported `createRequire`. They would replace paths
 * with numbers, and copy packages that need their own files, such as native code.
 */
export function packageRequire(): NodeJS.Require {
  return process.getBuiltinModule('node:module').createRequire(import.meta.url)
}
