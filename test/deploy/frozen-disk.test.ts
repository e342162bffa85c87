/** A single server may not respond while its file system is frozen. Nothing in deploy/ may end it for that. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { parseDurationMs } from '../../src/base/duration.ts'
import { at, dockerfile, documentsOf, mapping, textOf } from './deploy-files.ts'

const freezeMs = 60_000

/** In the worst case the first check begins with the freeze, and the last one just before the thaw. */
function assertOutlasts(what: string, failures: number, intervalMs: number): void {
  assert.ok((failures - 1) * intervalMs > freezeMs, `${what}: ${failures} failures, ${intervalMs} ms apart`)
}

test('Deploy: no probe or watchdog ends a server that is frozen for a minute', () => {
  const [, probe] = /livenessProbe:\n((?: {12}.*\n)+)/.exec(textOf('deploy/helm/sunwise/templates/statefulset.yaml'))!
  const { failureThreshold, periodSeconds } = mapping(documentsOf(probe!)[0])
  assertOutlasts('the chart', Number(failureThreshold), 1000 * Number(periodSeconds))

  const flag = (name: string): string => new RegExp(`^HEALTHCHECK .*--${name}=(\\S+)`, 'm').exec(dockerfile)![1]!
  assertOutlasts('the image', Number(flag('retries')), parseDurationMs(flag('interval'))!)

  for (const [name, service] of Object.entries(mapping(documentsOf(textOf('deploy/compose.yaml'))[0], 'services')))
    assert.equal(at(service, 'healthcheck'), undefined, `${name} has the check of the image`)
  assert.doesNotMatch(textOf('deploy/systemd/sunwise.service'), /^WatchdogSec=/m)
})
