/** The form of a deliberate bug. ../deliberate-bugs.test.ts explains how to add one. */
import { globSync } from 'node:fs'
import type { Patch } from './patch.ts'

/** A test, by file and name. */
export type Catcher = { readonly file: string; readonly name: string }

export type Bug = {
  /** What the program does wrong. */
  readonly name: string
  /** The test that must fail. */
  readonly test: Catcher
  /** Injects the bug. Runs in every thread and process of the test, before its own code. */
  readonly plant?: () => void
  /** Changes the source of a module, in every thread and process of the test. */
  readonly patch?: Patch
}

/** The files of this folder that export `bugs`. */
export const bugLists = globSync('*-bugs.ts', { cwd: import.meta.dirname }).sort()

export async function bugsIn(list: string): Promise<readonly Bug[]> {
  return (await import(`./${list}`)).bugs
}
