/**
 * Plants the bug that SUNWISE_TEST_PLANT names, as `list:name`. Load it with `--import` in
 * NODE_OPTIONS, which child processes inherit. An empty name only loads the list.
 *
 * The bug's patch comes as JSON in SUNWISE_TEST_PATCH. Reading it from the list would be too late,
 * because the list imports the modules to patch.
 */
import assert from 'node:assert/strict'
import { preloadInAllThreads } from '../support/all-threads.ts'
import { bugsIn } from './bug.ts'
import { collectSetters } from './inject.ts'
import { patchOnLoad } from './patch.ts'

preloadInAllThreads(import.meta.url)
const [list, name] = process.env['SUNWISE_TEST_PLANT']!.split(':')
const patch = process.env['SUNWISE_TEST_PATCH']
if (patch !== undefined) patchOnLoad(JSON.parse(patch))
const hooks = collectSetters()
const bug = (await bugsIn(list!)).find((each) => each.name === name)
hooks.deregister()

assert.ok(bug !== undefined || name === '', `${list} has no bug "${name}"`)
bug?.plant?.()
