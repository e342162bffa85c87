#!/usr/bin/env node
/** The program `sunwise`. Checks Node first: an old one would end with a SyntaxError in the other files. */

import { compileCacheDirectory } from './os/compile-cache.ts'
import { nodeProblem } from './os/node-version.ts'

if (nodeProblem === undefined) {
  process.getBuiltinModule('node:module').enableCompileCache(compileCacheDirectory())
  // Without `await`, which is a syntax error in an old Node.
  void import('./cli/process.ts')
} else {
  process.stderr.write(`${nodeProblem}\n`)
  process.exitCode = 1
}
