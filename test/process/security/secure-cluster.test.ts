/**
 * Runs the commands of docs/operations/secure-a-cluster.md unchanged, and then those of
 * the example in backup.md, which continues it. The three hosts are network namespaces with the
 * addresses of the pages, and each has its own directory.
 */
import assert from 'node:assert/strict'
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { test } from 'node:test'
import { lacksProgram } from '../../support/facilities.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { program, TestProcess } from '../../support/test-process.ts'
import { networkProblem, unshareFlags } from '../host-network.ts'

const pageOf = (name: string): string =>
  readFileSync(join(import.meta.dirname, '../../../docs/operations', name), 'utf8')
const page = pageOf('secure-a-cluster.md')
const [setUp, check] = page.split('\n## Check it\n') as [string, string]
const backupSection = (heading: string): string => pageOf('backup.md').split(`# ${heading}\n`)[1]!.split('\n## ')[0]!
const [beforeLoss, recovery] = [backupSection('Back up by hand'), backupSection('An example with TLS and users')]

const blocksOf = (text: string, language: string): string =>
  [...text.matchAll(new RegExp(`^\`\`\`${language}\\n([^]*?)\\n\`\`\`$`, 'gm'))].map(([, block]) => block).join('\n')
const commandsOf = (text: string): string[] => blocksOf(text, 'sh').replaceAll('\\\n', '').split('\n')
const isOnHosts = (command: string): boolean => command.startsWith('sunwise start')

/** Stand-ins for what a real host has, and a wait that ends with the test. */
const programs = {
  sunwise: `exec node "${program}" "$@"`,
  hostname: 'basename "$PWD"',
  scp: 'for last; do :; done; for file; do if [ -f "$file" ]; then cp -p "$file" "../$(echo $last | tr -d :)"; fi; done',
  await: 'for _ in $(seq 400); do if eval "$1"; then exit; fi; sleep 0.3; done; echo "never: $1" >&2; exit 1',
}

const startOnHosts = (command: string, hosts: string): string => `
  for n in ${hosts}; do
    (cd ../10.0.0.1$n; env -i PATH="$PATH" SUNWISE_SHARDS=$n SUNWISE_MEMORY=192mb ip netns exec h$n bash -c '${command}' 2>&1 | tee log >&2) &
  done
  for n in ${hosts}; do await "grep -qs 'If there is none yet' ../10.0.0.1$n/log"; done`

/** Returns the commands of a text, with its start command on the hosts of these numbers. */
const scriptOf = (text: string, hosts: string): string[] =>
  commandsOf(text).map((command) => (isOnHosts(command) ? startOnHosts(command, hosts) : command))

/** Returns each command of the terminals in a text, followed by the lines that it prints. */
const stepsOf = (text: string): string[][] =>
  blocksOf(text, 'console')
    .split(/^\$ /m)
    .slice(1)
    .map((step) => step.split('\n'))

const loseAllHosts = `
  for n in 1 2 3; do kill -KILL $(ip netns pids h$n); done
  for n in 1 2 3; do await "! ip netns pids h$n | grep -q ."; rm -r ../10.0.0.1$n/*; done`

test('Secure a cluster: the page needs at most ten commands, and none has --insecure', () => {
  const commands = commandsOf(setUp)
  assert.equal(commands.filter(isOnHosts).length, 1)
  assert.ok(commands.reduce((count, command) => count + (isOnHosts(command) ? 3 : 1), 0) <= 10)
  assert.doesNotMatch(page, /insecure/i)
})

test('Secure a cluster: the commands of the page give three nodes with TLS and users, which recover from the loss of all hosts (nightly)', async (t) => {
  const problem = lacksProgram('bash', 'curl', 'openssl') || networkProblem()
  if (problem !== undefined) return t.skip(problem)
  const root = temporaryDirectory(t)
  for (const name of ['bin', 'workstation', '10.0.0.11', '10.0.0.12', '10.0.0.13']) mkdirSync(join(root, name))
  for (const [name, text] of Object.entries(programs))
    writeFileSync(join(root, 'bin', name), `#!/usr/bin/env bash\n${text}\n`, { mode: 0o755 })
  const [steps, recovered] = [stepsOf(check), stepsOf(recovery)]
  const script = [
    `node "${join(import.meta.dirname, '../host-network.ts')}" 10.0.0`,
    ...scriptOf(setUp, '1 2 3'),
    `await '${commandsOf(check)[0]} > status && grep -q "all 3 nodes are up" status'`,
    ...steps.map(([command], index) => `${command} > step${index}`),
    `! sunwise bucket create other --token-file shop.token 2> refused`,
    'echo "$SUNWISE_PASSWORD" > password',
    'echo "All hosts are lost soon" >&2',
    ...commandsOf(beforeLoss),
    loseAllHosts,
    ...scriptOf(recovery, '2 3'),
    ...recovered.map(([command], index) => `${command} > step${steps.length + index}`),
  ]
  const cwd = join(root, 'workstation')
  const env = {
    PATH: [join(root, 'bin'), dirname(process.execPath), process.env['PATH']].join(':'),
    no_proxy: '*',
    SUNWISE_TIMEOUT: '60s',
  }
  await using shell = new TestProcess(['unshare', ...unshareFlags, 'bash', '-ec', script.join('\n')], { cwd, env })
  const { code, stdout, stderr } = await shell.end(300_000)
  assert.equal(code, 0, stdout + stderr)
  const read = (name: string): string => readFileSync(join(cwd, name), 'utf8').trim()
  assert.ok(steps.length > 2 && recovered.length > 0)
  for (const [index, [command, ...output]] of [...steps, ...recovered].entries())
    assert.equal(read(`step${index}`), output.join('\n').trim(), command!)
  assert.match(read('refused'), /FORBIDDEN/)
  assert.equal(stderr.split('All hosts are lost soon')[0]!.match(/ ready http=https:\/\/0\.0\.0\.0:7070 /g)?.length, 3)
  assert.match(stderr, /sunwise cluster init --data-dir \//)
  for (const secret of [read('password'), read('shop.token')]) assert.ok(!(stdout + stderr).includes(secret))
})
