/**
 * Deliberate bugs, each with the test that must catch it. A test that catches none proves nothing.
 * A guarantee whose bug no test catches is only a hope. Patches match exact source text. If you
 * change a line that a patch names, adapt the patch.
 *
 * Two kinds of bugs are tested elsewhere:
 * - broken readers in test/storage/memory/resident-reader-threads.test.ts
 * - broken merges in test/versions/causal-histories.test.ts
 */

export type Patch = {
  /**
   * The top-level class, function or const that contains the text. It finds the file, so patches
   * survive when code moves to another file. Only one file may declare the name.
   */
  readonly of: string
  readonly from: string
  readonly to: string
}

export type DeliberateBug = {
  /** What the program does wrong. */
  readonly what: string
  readonly patches: readonly Patch[]
  /** The test that must fail: file and name. */
  readonly test: { readonly file: string; readonly name: string }
  /** A seed of the random sweep that also finds the bug. */
  readonly foundBySeed?: number
}

export const deliberateBugs: readonly DeliberateBug[] = []
