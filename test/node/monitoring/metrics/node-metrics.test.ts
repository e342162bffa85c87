/** The metrics of real nodes, and the alert rules and the dashboard in `deploy/` that read them. */
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { X509Certificate } from 'node:crypto'
import { once } from 'node:events'
import { readFileSync, writeFileSync } from 'node:fs'
import { get } from 'node:https'
import { join } from 'node:path'
import { text as readText } from 'node:stream/consumers'
import { describe, test } from 'node:test'
import { parse } from 'yaml'
import { readFailures } from '../../../../docs/scripts/failures.ts'
import { connect } from '../../../../src/client/connect.ts'
import type { Outlook } from '../../../../src/cluster/healing/healing-report.ts'
import type { ClusterStatus } from '../../../../src/cluster/status.ts'
import { open } from '../../../../src/index.ts'
import type { ClusterMember } from '../../../../src/member/member.ts'
import { healingFiguresOf } from '../../../../src/node/monitoring/metrics/healing-figures.ts'
import { renderMetrics } from '../../../../src/node/monitoring/metrics/metric.ts'
import { allMetrics, type MetricSources } from '../../../../src/node/monitoring/metrics/metric-table.ts'
import { isProblemKind } from '../../../../src/node/monitoring/status/problems.ts'
import { createCertificate, pemOf } from '../../../support/certificates.ts'
import { programPath } from '../../../support/facilities.ts'
import { partitionsOn } from '../../../support/node-report.ts'
import { temporaryDirectory } from '../../../support/temporary-directory.ts'
import { until } from '../../../support/wait.ts'

const root = temporaryDirectory()
const deploy = join(import.meta.dirname, '..', '..', '..', '..', 'deploy')
const textOf = (path: string): string => readFileSync(join(deploy, path), 'utf8')

type Rule = { alert: string; expr: string; annotations: { description: string } }
const rules: Rule[] = parse(textOf('prometheus/alerts.yaml')).groups[0].rules
const dashboard = JSON.parse(textOf('grafana/sunwise.json')) as {
  panels: { targets?: { expr: string; legendFormat?: string }[] }[]
  templating: { list: { query: string }[] }
}
const targets = dashboard.panels.flatMap((panel) => panel.targets ?? [])
/** Each query, followed by the text that shows its labels. */
const queries = [
  // The metrics of backups come from their job, and not from a node.
  ...rules
    .filter(({ alert }) => !alert.startsWith('SunwiseBackup'))
    .map(({ expr, annotations }) => [expr, annotations.description] as const),
  ...targets.map(({ expr, legendFormat = '' }) => [expr, legendFormat] as const),
  ...dashboard.templating.list.map(({ query }) => [query, ''] as const),
]
const selector = /\b((?:sunwise|process|nodejs)_\w+)(?:\{([^}]*)\})?/g

test('Metrics: the alerts and the dashboard use only metrics and labels of the table', () => {
  assert.equal(new Set(allMetrics.map(({ name }) => name)).size, allMetrics.length, 'Each name has one row')
  assert.ok(queries.length > 40)
  for (const [query, text] of queries) {
    const labels = ['job', 'instance']
    for (const [, name] of `${query} ${text}`.matchAll(selector)) {
      const metric = allMetrics.find((each) => `${each.name}${each.type === 'histogram' ? '_bucket' : ''}` === name)
      assert.ok(metric !== undefined, `There is no metric ${name}`)
      labels.push(...metric.labelNames, ...(metric.type === 'histogram' ? ['le'] : []))
    }
    const inQuery = query.matchAll(/(\w+)(?:=~?|!=)"|\b(?:by|without|on) \(([^)]*)\)/g)
    for (const [, one, several] of [...inQuery, ...text.matchAll(/\{\{(?: \$labels\.)?(\w+) ?\}\}/g)])
      for (const label of (one ?? several!).split(', ')) assert.ok(labels.includes(label), `No ${label} in ${query}`)
  }
})

test('Metrics: every node counts the partitions that lack a copy, and the one that decides shows its outlooks', () => {
  const rows = allMetrics.filter(({ name }) => /evict|lacking/.test(name))
  const topology = {
    members: ['a', 'b', 'c'].map((nodeId) => ({ nodeId, name: `db-${nodeId}`, state: 'normal' })),
    unreplaced: [],
    partitions: partitionsOn(['a'], ['a', 'b'], ['b', 'c']),
  }
  const nonZeroWith = (outlooks: readonly Outlook[] | undefined): [string, number][] => {
    const peers = { events: { outages: [] } }
    const member = { topology, peers, healer: { outlooks }, isAlive: (nodeId: string) => nodeId === 'a' }
    const healing = healingFiguresOf(member as unknown as ClusterMember)
    return [...seriesOf(renderMetrics(rows, { healing } as MetricSources))].filter(([, value]) => value > 0)
  }
  assert.deepEqual(nonZeroWith(undefined), [['sunwise_partitions_lacking_copy', 2]])
  const outlooks: Outlook[] = [
    { nodeId: 'b', dueInMs: 1500, wait: undefined },
    { nodeId: 'c', dueInMs: 900, wait: { reason: 'diskSpace', why: '', advice: '' } },
  ]
  assert.deepEqual(nonZeroWith(outlooks).slice(1), [
    ['sunwise_eviction_due_seconds{member="db-b"}', 1.5],
    ['sunwise_evictions_waiting{reason="diskSpace"}', 1],
  ])
})

test('Metrics: every alert has a tested line in the table of failures', () => {
  const tested = readFailures(join(deploy, '..'))
  assert.deepEqual(new Set(tested.map(({ alert }) => alert)), new Set(rules.map(({ alert }) => alert)))
})

test('Metrics: the alerts name only problems that exist, and the metric that the page on backups writes', () => {
  const text = rules.map(({ expr }) => expr).join('\n')
  const kinds = [...text.matchAll(/\bkind[=!]~?"([^"]*)"/g)].flatMap(([, names]) => names!.split('|'))
  assert.ok(kinds.length > 0)
  for (const kind of kinds) assert.ok(isProblemKind(kind), kind)
  assert.ok(textOf('../docs/operations/backup.md').includes(`echo "${/sunwise_backup_\w+/.exec(text)} `))
})

/** Returns the value of each series. */
function seriesOf(text: string): Map<string, number> {
  const lines = text.split('\n').filter((line) => /^\w/.test(line))
  return new Map(lines.map((line) => [line.split(' ')[0]!, Number(line.split(' ')[1])]))
}

test('Metrics: a node counts the requests of its application and its clients, and its keys (nightly)', async () => {
  await using store = await open({ dir: `${root}/alone`, shards: 2, http: '127.0.0.1:0' })
  await using client = connect({ endpoints: [store.url!] })
  for (const each of [store, client]) {
    const prefix = each === store ? 'embedded' : 'http'
    for (const key of ['a', 'b', 'c']) await each.put(`${prefix}-${key}`, 'value')
    await assert.rejects(each.put(`${prefix}-a`, 'again', { ifNoneMatch: '*' }))
    await each.delete(`${prefix}-c`)
    await each.get(`${prefix}-a`)
    await each.batch([
      { op: 'put', key: `${prefix}-d`, value: 'value' },
      { op: 'get', key: `${prefix}-a` },
      { op: 'get', key: `${prefix}-b` },
    ])
    await Array.fromAsync(each.list())
  }
  store.getSync('embedded-a')
  store.getInto('embedded-a', new Uint8Array(16))

  const scrape = async () => seriesOf(await (await fetch(`${store.url}/metrics`)).text())
  const sumOf = (series: Map<string, number>, name: string): number =>
    series.get(`${name}{shard="0"}`)! + series.get(`${name}{shard="1"}`)!
  await until('the shards publish six keys', async () => sumOf(await scrape(), 'sunwise_shard_keys') === 6)
  const [series, concurrent] = await Promise.all([scrape(), scrape()])
  assert.equal(concurrent.size, series.size)
  for (const protocol of ['embedded', 'http']) {
    const countOf = (name: string, operation: string, result = 'ok'): number | undefined =>
      series.get(`sunwise_${name}_total{protocol="${protocol}",operation="${operation}",result="${result}"}`)
    const counts = ['get', 'put', 'delete', 'list', 'batch'].map((operation) => countOf('requests', operation))
    assert.deepEqual(counts, [protocol === 'embedded' ? 3 : 1, 3, 1, 1, 1], protocol)
    assert.equal(countOf('requests', 'put', 'client_error'), 1)
    assert.deepEqual([countOf('batch_operations', 'get'), countOf('batch_operations', 'put')], [2, 1])
    assert.equal(series.get(`sunwise_request_errors_total{protocol="${protocol}",code="NEEDS_STRONG_BUCKET"}`), 1)
  }
  assert.equal(sumOf(series, 'sunwise_shard_up'), 2)
  assert.ok(sumOf(series, 'sunwise_shard_disk_bytes') > 0)
  assert.ok(![...series.keys()].some((name) => /cluster|peer|certificate/.test(name)))

  await until('a sample shows the writes of the application, and no poll as a read', async () => {
    await store.put('embedded-a', 'value')
    const { nodes } = (await (await fetch(`${store.url}/v1/status?since=0`)).json()) as ClusterStatus
    const sample = nodes[0]!.samples!.at(-1)
    return sample?.readsPerSecond === 0 && sample.writesPerSecond > 0 && sample.p99Ms > 0 && sample.diskBytes > 0
  })
})

const promtool = programPath('promtool')

function check(words: readonly string[], input = ''): void {
  const { status, stdout, stderr } = spawnSync(promtool!, words, { input, timeout: 50_000 })
  assert.equal(status, 0, `${stdout}${stderr}`)
}

describe('Metrics and promtool (slow)', { skip: promtool === undefined && 'promtool is not installed' }, () => {
  test('The alert rules pass their tests', () => {
    check(['check', 'rules', join(deploy, 'prometheus', 'alerts.yaml')])
    for (const file of ['alerts.test.yaml', 'failures.test.yaml'])
      check(['test', 'rules', join(deploy, 'prometheus', file)])
  })

  test('The queries of the dashboard are valid', () => {
    const recorded = targets.map(({ expr }, index) => ({
      record: `panel${index}`,
      expr: expr.replaceAll('$__rate_interval', '1m'),
    }))
    const path = join(root, 'panels.json')
    writeFileSync(path, JSON.stringify({ groups: [{ name: 'panels', rules: recorded }] }))
    check(['check', 'rules', path])
  })

  test('A member with certificates has every metric and every series that a query selects, without a fault', async () => {
    const tls = await createCertificate(`${root}/authority`, 'clients', '--days', '30')
    const peerCertificates = await createCertificate(`${root}/authority`, 'peers', '--days', '60')
    const addresses = { http: '127.0.0.1:0', peer: '127.0.0.1:0' }
    await using store = await open({ dir: `${root}/member`, shards: 1, ...addresses, tls, peerCertificates })
    // A bucket has series only after its first request.
    await store.put('key', 'value')
    const [response] = await once(get(`${store.url}/metrics`, { ca: pemOf(tls).ca, agent: false }), 'response')
    const text = await readText(response)
    check(['check', 'metrics'], text)
    // These need other members or a fault. process/cluster/healing.test.ts checks them.
    const absent = ['sunwise_eviction_due_seconds', 'sunwise_cluster_member_outages_total', 'sunwise_problems']
    const families = [...text.matchAll(/^# TYPE (\w+)/gm)].map(([, name]) => name)
    assert.deepEqual(
      families,
      allMetrics.map(({ name }) => name).filter((name) => !absent.includes(name)),
    )

    const series = seriesOf(text)
    for (const [name, value] of series) assert.ok(Number.isFinite(value), name)
    for (const [, name, matchers = ''] of queries.join(' ').matchAll(selector)) {
      if (absent.includes(name!)) continue
      for (const [, label, values] of matchers.matchAll(/\b(?!job|instance)(\w+)(?:=~?|!=)"([^"]*)"/g))
        for (const value of values!.split('|'))
          assert.match(text, new RegExp(`^${name}\\{.*\\b${label}="${value}"`, 'm'))
    }
    for (const [use, files] of Object.entries({ clients: tls, peers: peerCertificates })) {
      const expiryMs = new X509Certificate(pemOf(files).cert).validToDate.getTime()
      assert.equal(series.get(`sunwise_certificate_expiry_timestamp_seconds{use="${use}"}`), expiryMs / 1000)
    }
  })
})
