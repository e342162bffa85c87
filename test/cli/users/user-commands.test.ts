import assert from 'node:assert/strict'
import { test } from 'node:test'
import { FakeServer } from '../../client/fake-server.ts'
import { ServerProcess } from '../../process/server-process.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { succeed, sunwise } from '../run-command.ts'

test('user add replaces a user only with a flag, and a user that is added again has no old logins (slow)', async (t) => {
  const directory = temporaryDirectory(t)
  await using server = await ServerProcess.start(directory, { flags: ['--shards', '1'] })
  const local = `--data-dir ${directory} --timeout 30s`
  await succeed(`user add root --role admin ${local}`, 'open sesame')
  await succeed(`user add ops --role monitor ${local}`, 'first sesame')
  const { id, token } = JSON.parse((await succeed(`token create ops -o json ${local}`)).output)
  const send = async (method: string, path: string, authorization: string) =>
    JSON.parse(`${(await server.request(method, path, undefined, { authorization })).body}`)
  const { session } = await send('POST', '/v1/sessions', `Basic ${btoa('ops:first sesame')}`)
  const roles = (): Promise<unknown[]> =>
    Promise.all([token, session].map(async (secret) => (await send('GET', '/v1/me', `Bearer ${secret}`)).role))

  const refused = await sunwise(`user add ops --role admin ${local}`, 'second sesame')
  assert.match(refused.errors, /it exists already.*--replace.*CONFLICT/s)
  assert.deepEqual(await roles(), ['monitor', 'monitor'])

  const replace = `user add ops --role admin --replace ${local}`
  assert.match((await succeed(replace, 'second sesame')).errors, new RegExp(`tokens have the new rights too: ${id}`))
  assert.deepEqual(await roles(), ['admin', undefined])
  assert.equal((await succeed(replace, 'second sesame')).errors, 'user ops changed\n')

  await succeed(`user remove ops ${local}`)
  await succeed(`user add ops --role admin ${local}`, 'first sesame')
  assert.deepEqual(await roles(), [undefined, undefined])
})

test('user add notices a name that is taken meanwhile', async () => {
  await using server = await FakeServer.start()
  server.intercept = ({ method, headers }, response) => {
    if (method === 'GET') response.end('{"users":[]}')
    else if (headers['if-none-match'] === '*') FakeServer.problem(response, 'PRECONDITION_FAILED')
    else response.end('{"unconfirmed":[]}')
    return true
  }
  const { errors } = await sunwise('user add ops --role admin', 'open sesame', { SUNWISE_ENDPOINT: server.origin })
  assert.match(errors, /it exists already.*--replace/)
})
