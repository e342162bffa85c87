/** Renders the chart against a stand-in for the API server, whose objects the templates look up. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { describe, test } from 'node:test'
import { parseAllDocuments } from 'yaml'
import { temporaryDirectory } from '../support/temporary-directory.ts'
import { runProcess } from '../support/test-process.ts'
import { at, textOf } from './deploy-files.ts'
import { chart, helm, needsHelm, Release } from './helm-chart.ts'

type ApiObject = { kind: string; apiVersion: string; metadata: object; [field: string]: unknown }
/** By the plural of their kind and their name, such as `pods/sunwise-0`. */
type Objects = Readonly<Record<string, ApiObject>>

const kindsByVersion: Readonly<Record<string, readonly string[]>> = {
  v1: ['Pod', 'Secret', 'Service'],
  'apps/v1': ['StatefulSet'],
  'batch/v1': ['Job'],
  'policy/v1': ['PodDisruptionBudget'],
  'networking.k8s.io/v1': ['NetworkPolicy'],
  'monitoring.coreos.com/v1': ['ServiceMonitor'],
}

function documentAt(path: string, objects: Objects): object | undefined {
  if (path === '/version') return { major: '1', minor: '34', gitVersion: 'v1.34.0' }
  if (path === '/api') return { kind: 'APIVersions', versions: ['v1'] }
  if (path === '/apis') {
    const groups = Object.keys(kindsByVersion).flatMap((groupVersion) => {
      const [name, version] = groupVersion.split('/')
      return version === undefined ? [] : { name, versions: [{ groupVersion, version }] }
    })
    return { kind: 'APIGroupList', groups }
  }
  const groupVersion = path.replace(/^\/apis?\//, '')
  const resources = kindsByVersion[groupVersion]?.map((kind) => {
    return { kind, name: `${kind.toLowerCase()}s`, namespaced: true, verbs: ['get'] }
  })
  return resources ? { kind: 'APIResourceList', groupVersion, resources } : objects[path.split('/namespaces/shop/')[1]!]
}

const setFlags = (values: readonly string[]): string[] => values.flatMap((value) => ['--set', value])

/** Renders an upgrade to the revision 1. Returns the manifests, or the error. */
async function upgrade(objects: Objects, ...values: string[]): Promise<string> {
  await using server = createServer((request, response) => {
    const document = documentAt(request.url!.split('?')[0]!, objects)
    response.writeHead(document ? 200 : 404, { 'content-type': 'application/json' })
    response.end(JSON.stringify(document ?? { kind: 'Status', apiVersion: 'v1', reason: 'NotFound', code: 404 }))
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const HOME = temporaryDirectory()
  const KUBECONFIG = join(HOME, 'config')
  const clusters = [{ name: 'c', cluster: { server: `http://127.0.0.1:${(server.address() as AddressInfo).port}` } }]
  const contexts = [{ name: 'c', context: { cluster: 'c' } }]
  writeFileSync(KUBECONFIG, JSON.stringify({ 'current-context': 'c', clusters, contexts }), { mode: 0o600 })
  const flags = ['--is-upgrade', '--dry-run=server', '--disable-openapi-validation', ...setFlags(values)]
  const env = { PATH: process.env['PATH']!, HOME, KUBECONFIG }
  const { code, stdout, stderr } = await runProcess(['helm', 'template', 'sunwise', chart, '-n', 'shop', ...flags], {
    env,
  })
  return code === 0 ? stdout : stderr
}

function statefulSetOf(...values: string[]) {
  const documents = parseAllDocuments(helm('template', 'sunwise', chart, '-n', 'shop', ...setFlags(values)))
  return documents.map((document) => document.toJS()).find(({ kind }) => kind === 'StatefulSet')
}

/** Returns an installed release. Each word is the state of a pod: `ready`, `down`, `ending` or `missing`. */
function installed(states: string, ...values: string[]): Objects {
  const words = states.split(' ')
  const set = statefulSetOf(`replicas=${words.length}`, ...values)
  const pods = words.flatMap((state, ordinal) => {
    const name = `sunwise-${ordinal}`
    const metadata = {
      ...set.spec.template.metadata,
      name,
      ...(state === 'ending' && { deletionTimestamp: '2030-01-01T00:00:00Z' }),
    }
    const conditions = [
      { type: 'Initialized', status: 'True' },
      { type: 'Ready', status: state === 'down' ? 'False' : 'True' },
    ]
    return state === 'missing'
      ? []
      : [[`pods/${name}`, { kind: 'Pod', apiVersion: 'v1', metadata, status: { conditions } }]]
  })
  return { 'statefulsets/sunwise': set, ...Object.fromEntries(pods) }
}

const accepted = /^kind: StatefulSet$/m
const newImage = 'image.tag=next'

describe('Helm chart in a cluster (slow)', needsHelm, () => {
  for (const [states, values, expected] of [
    ['down ready ready', newImage, /would stop sunwise-2 while sunwise-0 is not ready.*--set forceRevision=1$/m],
    ['ready missing ready', 'env.SUNWISE_COMPRESSION=zstd', /would stop sunwise-2 while sunwise-1 is not ready/],
    ['ending down ready', 'podAnnotations.a=b', /while sunwise-0 and sunwise-1 are not ready/],
    ['down ready down', 'podLabels.a=b', /would stop sunwise-1 while sunwise-0 is not ready/],
    ['ready ready down ready', 'replicas=3', /would stop sunwise-3 while sunwise-2 is not ready/],
    ['down ready ready', `${newImage},forceRevision=2`, /would stop sunwise-2/],
    ['down ready ready', `${newImage},forceRevision=1`, accepted],
    ['ready ready ready', `${newImage},replicas=5`, accepted],
    ['down ready ready', 'replicas=4,healAfter=1h', accepted],
    // The last pod is replaced first, and the others wait for it.
    ['ready ready down', newImage, accepted],
    // A restore, and the removal of a node that has left.
    ['down down down', newImage, accepted],
    ['ready ready ready down ready', 'replicas=3', accepted],
  ] as const)
    test(`with the pods "${states}", an upgrade to ${values} is ${expected === accepted ? 'accepted' : 'refused'}`, async () => {
      assert.match(await upgrade(installed(states), values), expected)
    })

  test('only the pods that Kubernetes would replace count', async () => {
    const { 'statefulsets/sunwise': set, ...pods } = installed('down ready ready')
    assert.match(await upgrade(pods, 'storage.size=50Gi'), accepted, 'The volumes grow')
    assert.match(await upgrade(pods, newImage), /would stop/)
    const failed = statefulSetOf('shards=9')
    assert.match(await upgrade({ ...pods, 'statefulsets/sunwise': failed }), accepted, 'A change is taken back')
    failed.spec.updateStrategy = { type: 'OnDelete' }
    assert.match(await upgrade({ ...pods, 'statefulsets/sunwise': failed }, newImage), accepted)
    const edited = statefulSetOf()
    edited.spec.template.spec.containers[0].image = 'set-by-hand'
    assert.match(await upgrade({ ...pods, 'statefulsets/sunwise': edited }), /would stop/)
    assert.match(await upgrade({ ...pods, 'statefulsets/sunwise': set! }), accepted)
  })

  test('a secret without an authority serves clients and Prometheus, but not the nodes', async () => {
    const secretWith = (data: object): Objects => ({
      'secrets/sunwise-tls': {
        kind: 'Secret',
        apiVersion: 'v1',
        metadata: { name: 'sunwise-tls' },
        data: { 'tls.crt': 'YQ==', ...data },
      },
    })
    const authorityWith = async (data: object) => {
      const manifests = await upgrade(secretWith(data), 'tls.peerSecretName=peers,serviceMonitor.enabled=true')
      return at(
        new Release(manifests).one('ServiceMonitor'),
        'spec',
        'endpoints',
        0,
        'tlsConfig',
        'ca',
        'secret',
        'key',
      )
    }
    assert.equal(await authorityWith({ 'ca.crt': 'YQ==' }), 'ca.crt')
    assert.equal(await authorityWith({ 'ca.crt': '' }), undefined)
    assert.match(await upgrade(secretWith({})), /sunwise-tls has no ca\.crt.*tls\.peerSecretName/)
  })
})

test('Helm chart: the upload of the page can exceed the 10,000 default parts of 8 MiB', () => {
  const [, bytes] = /command: aws s3 cp - .* --expected-size (\d+)/.exec(textOf('docs/operations/kubernetes.md')) ?? []
  assert.ok(Number(bytes) > 10_000 * 8 * 2 ** 20)
})
