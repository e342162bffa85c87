/**
 * Runs the steps of deploy/Dockerfile without Docker, and starts the result. Each stage is an empty
 * directory that stands for `/app`, so the build sees only the files that the Dockerfile copies.
 * Needs the registry or npm's cache.
 */
import assert from 'node:assert/strict'
import { cpSync, globSync, statSync } from 'node:fs'
import { basename, delimiter, dirname, join, relative } from 'node:path'
import { test } from 'node:test'
import { pathOf, redisFlags, ServerProcess } from '../process/server-process.ts'
import { RespClient } from '../support/redis.ts'
import { temporaryDirectory, temporaryPath } from '../support/temporary-directory.ts'
import { TestProcess } from '../support/test-process.ts'
import { dockerfile, instructionsOf, root } from './deploy-files.ts'

/** These steps change the system outside `/app`. deploy.test.ts checks their text. */
const systemStep = /^RUN (install -d|ln -s) /

/** Like `COPY`: copies the files that match, and the content of the directories that match. */
function copy(from: string, pattern: string, to: string): void {
  const paths = globSync(pattern, { cwd: from }).map((path) => join(from, path))
  assert.ok(paths.length > 0, `COPY finds no ${pattern}`)
  for (const path of paths) {
    const target = statSync(path).isDirectory() ? to : join(to, basename(path))
    cpSync(path, target, { recursive: true, verbatimSymlinks: true })
  }
}

async function runIn(stage: string, command: string): Promise<void> {
  const env = { PATH: dirname(process.execPath) + delimiter + process.env['PATH'], npm_config_prefer_offline: 'true' }
  await using step = new TestProcess(['sh', '-c', command], { cwd: stage, env })
  const { code, stdout, stderr } = await step.end(400_000)
  assert.equal(code, 0, `RUN ${command}\n${stdout}${stderr}`)
}

/** Returns the directory of the last stage. */
async function buildImage(): Promise<string> {
  const stages = new Map<string, string>()
  let stage = ''
  for (const step of instructionsOf(dockerfile)) {
    const [instruction, ...words] = step.split(' ')
    if (instruction === 'FROM') {
      stage = temporaryDirectory()
      stages.set(`--from=${words.at(-1)}`, stage)
    } else if (instruction === 'WORKDIR') {
      assert.deepEqual(words, ['/app'])
    } else if (instruction === 'COPY') {
      const target = join(stage, words.pop()!)
      const earlier = stages.get(words[0]!)
      if (earlier === undefined) for (const pattern of words) copy(root, pattern, target)
      else for (const path of words.slice(1)) copy(earlier, relative('/app', path), target)
    } else if (instruction === 'RUN' && !systemStep.test(step)) {
      await runIn(stage, words.join(' '))
    }
  }
  return stage
}

test('Image: the files that the Dockerfile copies build a program that serves requests (slow)', async (t) => {
  const [, entry] = JSON.parse(/^ENTRYPOINT (.+)$/m.exec(dockerfile)![1]!) as string[]
  const program = join(await buildImage(), entry!)
  const options = { program, flags: redisFlags, env: { NODE_ENV: 'production' } }
  await using server = await ServerProcess.start(temporaryPath(), options)
  assert.equal((await server.request('PUT', `${pathOf('greeting')}?timeout=25s`, 'hello')).status, 204)
  assert.equal(String((await server.request('GET', pathOf('greeting'))).body), 'hello')
  // The console and the engine for scripts load only when they are used.
  assert.equal((await server.request('GET', '/console/main.js')).status, 200)
  const redis = await RespClient.connect(server.redisPort)
  t.after(() => redis.close())
  assert.equal(await redis.call('EVAL', 'return 7', '0'), 7)
  assert.equal((await server.stop()).code, 0, server.stderr)
})
