/** Checks real responses against /openapi.json. smoke.test.ts does that for a cluster with a node that is down. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ClusterJson, CompactionJson, PlanJson } from '../../src/cluster/documents.ts'
import type { ClusterLoad } from '../../src/cluster/load.ts'
import type { ClusterStatus } from '../../src/cluster/status.ts'
import { DocumentedApi } from '../support/documented-api.ts'
import { temporaryPath } from '../support/temporary-directory.ts'
import { program, TestProcess } from '../support/test-process.ts'
import { until } from '../support/wait.ts'
import { ServerProcess } from './server-process.ts'

const small = ['--shards', '1', '--memory', '96mb']

test('A single node sends only the fields that its OpenAPI document declares', async () => {
  const directory = temporaryPath()
  await using server = await ServerProcess.start(directory, { flags: small })
  await server.untilServing()
  const api = await DocumentedApi.of(server)

  await api.call('PUT', '/v1/buckets/carts', { consistency: 'strong', ttl: '1h' }, 201)
  const operations = [
    { op: 'put', key: '{a}1', value: 'pear' },
    { op: 'get', key: '{a}1' },
    { op: 'delete', key: '{a}2' },
  ]
  for (const route of ['batch/default', 'transaction/carts']) await api.call('POST', `/v1/${route}`, operations)
  const read = ['status?since=0', 'load', 'limits', 'me', 'buckets', 'buckets/carts', 'backup/buckets', 'count/carts']
  for (const route of [...read, 'kv/carts', 'kv/carts?values=1']) await api.call('GET', `/v1/${route}`)
  for (const path of ['/healthz', '/readyz', '/version']) await api.call('GET', path)
  await api.call('DELETE', '/v1/kv/carts?prefix=%7Ba')
  await api.call('POST', '/v1/cluster/upgrade')
  await api.call('GET', '/v1/cluster', undefined, 409)
  const { id } = await api.call<CompactionJson>('POST', '/v1/compactions', { bucket: 'carts' })
  for (const method of ['GET', 'DELETE']) await api.call(method, `/v1/compactions/${id}`)
  await api.call('POST', '/v1/compactions', { bucket: 'missing' }, 404)

  const password = 'a long password'
  const add = [process.execPath, program, 'user', 'add', 'ada', '--role', 'admin', '--data-dir', directory]
  await using adding = new TestProcess(add, { stdio: 'pipe' })
  adding.child.stdin!.end(password)
  assert.equal((await adding.end()).code, 0)
  api.headers['Authorization'] = `Basic ${btoa(`ada:${password}`)}`
  await api.call('PUT', '/v1/users/bob', { role: 'read', buckets: ['carts'], password }, 201)
  for (const route of ['sessions', 'tokens']) await api.call('POST', `/v1/${route}`, undefined, 201)
  for (const route of ['me', 'users', 'tokens', 'backup/users']) await api.call('GET', `/v1/${route}`)
})

test('Samples, loads, plans and moves have only the fields that the OpenAPI document declares (slow)', async () => {
  const flags = [...small, '--peer', '127.0.0.1:0']
  await using server = await ServerProcess.start(temporaryPath(), { flags })
  await server.untilServing()
  const api = await DocumentedApi.of(server)
  await using _joiner = new ServerProcess(temporaryPath(), {
    flags: [...flags, '--join', server.ready.peer!, '--manual-join'],
  })
  const read = () => api.call<ClusterJson>('GET', '/v1/cluster')
  await until('a node waits, and the member has a sample and a load', async () => {
    await server.request('PUT', '/v1/kv/default/%7Ba%7D1', 'pear')
    const { nodes } = await api.call<ClusterStatus>('GET', '/v1/status?since=0')
    const { keys } = await api.call<ClusterLoad>('GET', '/v1/load')
    return keys.length > 0 && nodes.some(({ samples }) => samples?.length) && (await read()).waiting.length > 0
  })
  const { nodeId, waiting } = await read()
  const by = waiting[0]!.nodeId
  for (const [name, fields, isPossible] of [
    ['join', { nodeIds: [by] }, true],
    ['replace', { nodeId, by }, false],
    ['adjust', { nodeId, weight: 2, zone: 'a' }, true],
    ['remove', { nodeIds: [by] }, true],
    ['leave', { nodeIds: [nodeId] }, false],
    ['stay', { nodeId }, false],
  ] as const) {
    const plan = await api.call<PlanJson>('POST', `/v1/cluster/${name}`, { ...fields, mode: 'preview' })
    assert.equal(plan.isPossible, isPossible, name)
  }
  await api.call('POST', '/v1/repair')
  await api.call('POST', '/v1/cluster/join', { nodeIds: [by] })
  for (const route of ['cluster', 'ring', 'status']) await api.call('GET', `/v1/${route}`)
})
