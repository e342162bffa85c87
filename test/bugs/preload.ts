/**
 * Plants the bug that SUNWISE_TEST_PLANT names, as `list:name`. Load it with `--import` in
 * NODE_OPTIONS, which child processes inherit. An empty name only loads the list.
 */
import assert from 'node:assert/strict'
import { switchOnBug } from '../../src/base/planted-bug.ts'
import { preloadInAllThreads } from '../support/all-threads.ts'
import { bugsIn } from './bug.ts'
import { collectSetters } from './inject.ts'

preloadInAllThreads(import.meta.url)
const [list, name] = process.env['SUNWISE_TEST_PLANT']!.split(':')
const hooks = collectSetters()
const bug = (await bugsIn(list!)).find((each) => each.name === name)
hooks.deregister()

assert.ok(bug !== undefined || name === '', `${list} has no bug "${name}"`)
if (bug?.hasSwitch) switchOnBug(bug.name)
bug?.plant?.()
