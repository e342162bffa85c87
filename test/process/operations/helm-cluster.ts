/**
 * Plays the part of Kubernetes for the Helm chart, and fails if the cluster misbehaves. It must run
 * under `unshareFlags`, in an empty directory.
 *
 * A container is a process with the rendered command and variables, and a read-only root. Only the
 * paths of its volumes are changed. Each node has a network namespace, and /etc/hosts is the DNS.
 */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { cpSync, existsSync, mkdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { type RequestOptions, request } from 'node:https'
import { dirname, join, resolve } from 'node:path'
import { text } from 'node:stream/consumers'
import { at, list, root, textOf, word, type Yaml } from '../../deploy/deploy-files.ts'
import { chart, environmentOf, expanded, helm, Release, splitPod } from '../../deploy/helm-chart.ts'
import { program, TestProcess } from '../../support/test-process.ts'
import { until } from '../../support/wait.ts'
import { makeNetwork } from '../host-network.ts'

const ordinals = [0, 1, 2]
const addressOf = (ordinal: number): string => `10.78.0.1${ordinal + 1}`
const PATH = `${resolve('bin')}:${dirname(process.execPath)}:${process.env['PATH']}`
const secret = (name: string, key: string): string => readFileSync(join('secrets', name, key), 'utf8')

/** Secrets become directories, and helm renders instead of installing. */
const standIns = `
  helm() { shift; command helm template $(printf '%s\\n' "$@" | grep -vx -e --wait -e --reuse-values) > release.yaml; }
  kubectl() {
    [ "$4 $5" = 'secret generic' ] || return 0
    directory=secrets/$6; mkdir -p $directory; shift 6
    for source; do
      pair=\${source#*=}
      case $source in
        --from-file=*) cp "\${pair#*=}" "$directory/\${pair%%=*}" ;;
        --from-literal=*) printf %s "\${pair#*=}" > "$directory/\${pair%%=*}" ;;
      esac
    done
  }`

/** Runs the block of the page that has this command. */
function runPage(command: string): Release {
  const blocks = textOf('docs/operations/kubernetes.md').matchAll(/^```sh\n([^`]*)^```$/gm)
  const [, block] = [...blocks].find(([all]) => all.includes(command))!
  execFileSync('bash', ['-ec', `${standIns}\n${block}`], { env: { PATH }, stdio: ['ignore', 'ignore', 'inherit'] })
  return new Release(readFileSync('release.yaml', 'utf8'))
}

/** Creates the volumes of a pod. Returns its variables, with the paths of those volumes. */
function preparePod(pod: Yaml, name: string): Record<string, string> {
  const env = environmentOf(pod, name, `zone-${name.at(-1)}`)
  for (const mount of list(pod, 'containers', 0, 'volumeMounts')) {
    const directory = resolve('pods', name, word(mount, 'name'))
    mkdirSync(directory, { recursive: true })
    const volume = list(pod, 'volumes').find((volume) => at(volume, 'name') === at(mount, 'name'))
    if (at(volume, 'secret') !== undefined)
      cpSync(join('secrets', word(volume, 'secret', 'secretName')), directory, { recursive: true })
    for (const source of at(volume, 'projected') === undefined ? [] : list(volume, 'projected', 'sources'))
      for (const item of list(source, 'secret', 'items')) {
        const [from, to] = [
          join('secrets', word(source, 'secret', 'name'), word(item, 'key')),
          join(directory, word(item, 'path')),
        ]
        if (existsSync(from) || at(source, 'secret', 'optional') !== 'true') cpSync(from, to)
      }
    for (const [variable, value] of Object.entries(env))
      env[variable] = value.replace(new RegExp(`^${word(mount, 'mountPath')}(?=/|$)`), directory)
  }
  return env
}

const containers: TestProcess[] = []
/** A file of further authorities that the image trusts. */
let publicAuthorities = ''
const waiting = { explain: () => containers.map(({ stdout, stderr }) => stdout + stderr).join('\n---\n') }

function startContainer(pod: Yaml, name: string, enterNetwork: readonly string[] = [], words = ['start']): TestProcess {
  const variables = { ...preparePod(pod, name), NODE_EXTRA_CA_CERTS: publicAuthorities }
  const command = (at(pod, 'containers', 0, 'command') as string[] | undefined) ?? ['node', program, ...words]
  const confine = 'mount --bind "$0" "$0" && mount -o remount,bind,ro / && exec "$@"'
  const container = new TestProcess([
    ...[...enterNetwork, 'unshare', '-m', 'sh', '-c', confine, resolve('pods', name)],
    ...['env', '-i', `PATH=${PATH}`, ...Object.entries(variables).map((pair) => pair.join('='))],
    ...command.map((argument) => expanded(argument, variables)),
  ])
  containers.push(container)
  return container
}

/** Status 0 means that there was no response. */
function send(ordinal: number, options: RequestOptions, body?: string): Promise<{ status: number; body: string }> {
  return new Promise((resolve) => {
    const fail = (error: Error): void => resolve({ status: 0, body: error.message })
    request({ host: addressOf(ordinal), agent: false, signal: AbortSignal.timeout(30_000), ...options }, (response) => {
      text(response).then((body) => resolve({ status: response.statusCode!, body }), fail)
    })
      .on('error', fail)
      .end(body)
  })
}

makeNetwork('10.78.0')
symlinkSync(join(root, 'deploy'), 'deploy')
mkdirSync('bin')
writeFileSync('bin/sunwise', `#!/bin/sh\nexec node "${program}" "$@"\n`, { mode: 0o755 })
let release = runPage('helm install')
const pod = release.podOf('StatefulSet')
const container = at(pod, 'containers', 0)
const portNamed = (name: string): string =>
  word(
    list(container, 'ports').find((port) => at(port, 'name') === name),
    'containerPort',
  )

// Only a headless service gives pods names, and they need them before they are ready.
const serviceName = word(release.one('StatefulSet'), 'spec', 'serviceName')
const service = release.all('Service').find((service) => at(service, 'metadata', 'name') === serviceName)
assert.deepEqual([at(service, 'spec', 'clusterIP'), at(service, 'spec', 'publishNotReadyAddresses')], ['None', 'true'])
const hostOf = (ordinal: number): string => `sunwise-${ordinal}.${serviceName}.shop.svc`
const hosts = ordinals.map((ordinal) => `${addressOf(ordinal)} ${hostOf(ordinal)}\n`)
writeFileSync('hosts', `${hosts.join('')}${addressOf(1)} sunwise.shop.svc\n`)
execFileSync('mount', ['--bind', 'hosts', '/etc/hosts'])

const startNode = (ordinal: number): TestProcess =>
  startContainer(pod, `sunwise-${ordinal}`, ['ip', 'netns', 'exec', `h${ordinal + 1}`])
const startJob = (): TestProcess => startContainer(release.podOf('Job'), 'setup')
const loseVolume = (ordinal: number): void => rmSync(`pods/sunwise-${ordinal}/data`, { recursive: true })

/** The kubelet uses the address of the pod, and verifies no certificate. */
async function passes(ordinal: number, probe: string): Promise<boolean> {
  const get = at(container, probe, 'httpGet')
  assert.equal(word(get, 'scheme'), 'HTTPS')
  const options = { port: portNamed(word(get, 'port')), path: word(get, 'path'), rejectUnauthorized: false }
  return (await send(ordinal, options)).status === 200
}

const untilReady = (ordinal: number): Promise<void> =>
  until(`pod ${ordinal} is ready`, () => passes(ordinal, 'readinessProbe'), waiting)

const admin = secret('sunwise-admin', 'admin.txt').trim()
const asClient = { port: portNamed('https'), ca: readFileSync('certs/ca.pem'), headers: { host: 'sunwise.shop.svc' } }
const key = '/v1/kv/default/greeting'

type Cluster = {
  clusterId: string
  healAfterMs: number
  members: { nodeId: string; name: string; zone: string; state: string }[]
}
const clusterAt = async (ordinal: number): Promise<Cluster> =>
  JSON.parse((await send(ordinal, { ...asClient, auth: admin, path: '/v1/cluster' })).body)

/** Waits until the job has seen that the first two pods have no cluster, and still waits. */
async function untilOnlyLastIsMissing(job: TestProcess): Promise<void> {
  const waits = (): boolean => job.stdout.includes(`Waiting for ${hostOf(2)}`)
  await until('the job waits for the last pod', () => waits() || job.stdout.includes('Founded'), waiting)
  assert.doesNotMatch(job.stdout, /Founded/)
}

async function outputOf(job: TestProcess): Promise<string> {
  const { code, stdout } = await job.end()
  assert.equal(code, 0, waiting.explain())
  return stdout
}

console.log('The job founds the cluster when all pods run, unless its release joins another site')
const joining = new Release(helm('template', 'sunwise', chart, '-n', 'shop', '--set', 'site=west,join={east:7071}'))
const joiningJob = startContainer(joining.podOf('Job'), 'setup')
const firstJob = startJob()
const nodes = [startNode(0), startNode(1)]
await untilOnlyLastIsMissing(firstJob)
const probes = ['startupProbe', 'livenessProbe', 'readinessProbe']
assert.deepEqual(await Promise.all(probes.map((probe) => passes(0, probe))), [true, true, false])
firstJob.signal('SIGSTOP')
nodes.push(startNode(2))
await until('the last pod waits for a cluster', () => nodes[2]!.stderr.includes('waiting for a cluster'), waiting)
firstJob.signal('SIGCONT')
assert.match(await outputOf(firstJob), /Founded/)
assert.match(await outputOf(joiningJob), /^\S+ Waiting until the pods have joined .*\n\S+ The cluster serves at \S+\n$/)
for (const ordinal of ordinals) await untilReady(ordinal)
const placements = async () => (await clusterAt(0)).members.map(({ name, zone }) => `${name} ${zone}`).sort()
const expected = ordinals.map((ordinal) => `sunwise-${ordinal} zone-${ordinal}`)
await until('all pods have names and zones', async () => `${await placements()}` === `${expected}`, waiting)
const { clusterId, members } = await clusterAt(0)
assert.equal((await send(0, { ...asClient, method: 'PUT', path: key }, 'hello')).status, 401)
const written = await send(0, { ...asClient, auth: admin, method: 'PUT', path: `${key}?w=all` }, 'hello')
assert.ok(written.status >= 200 && written.status < 300, written.body)

console.log('The command of the page works in a pod, without a login')
const [, line] = /^kubectl .* exec sunwise-0 -- sunwise (.*)$/m.exec(textOf('docs/operations/kubernetes.md'))!
const words = line!.replace('/var/lib/sunwise', resolve('pods/sunwise-0/data')).split(' ')
const { stdout, stderr } = await startContainer(pod, 'sunwise-0', [], words).end()
assert.match(stdout, /^sunwise-2 .*zone-2/m, stderr)

console.log('Prometheus logs in as the service monitor says, and can read no keys')
release = runPage('helm upgrade')
assert.doesNotMatch(await outputOf(startJob()), /Founded/)
const endpoint = at(release.one('ServiceMonitor'), 'spec', 'endpoints', 0)
const referenced = (...path: string[]): string =>
  secret(word(endpoint, ...path, 'name'), word(endpoint, ...path, 'key'))
const asPrometheus = {
  protocol: `${word(endpoint, 'scheme')}:`,
  port: portNamed(word(endpoint, 'port')),
  path: word(endpoint, 'path'),
  servername: word(endpoint, 'tlsConfig', 'serverName'),
  ca: referenced('tlsConfig', 'ca', 'secret'),
  auth: `${referenced('basicAuth', 'username')}:${referenced('basicAuth', 'password')}`,
}
for (const ordinal of ordinals) assert.match((await send(ordinal, asPrometheus)).body, /^sunwise_\w+/m)
assert.equal((await send(0, { ...asPrometheus, path: key })).status, 403)

console.log('The job sets heal-after')
const healing = new Release(helm('template', 'sunwise', chart, '-n', 'shop', '--set', 'healAfter=2h'))
assert.match(await outputOf(startContainer(healing.podOf('Job'), 'setup')), /Set heal-after to 2h/)
await until('the first pod has the time', async () => (await clusterAt(0)).healAfterMs === 7_200_000, waiting)

console.log('The backup job pipes a whole backup into the upload, and its pod fails if either container does')
/** Returns the exit codes of the containers `backup` and `upload`. */
async function runBackup(name: string, command: string, endpoint = ''): Promise<(number | null)[]> {
  const backup = { enabled: true, endpoint, upload: { image: 'tools', command } }
  writeFileSync('values.json', JSON.stringify({ backup }))
  const rendered = new Release(helm('template', 'sunwise', chart, '-n', 'shop', '-f', 'values.json'))
  const [init, ...others] = splitPod(rendered.podOf('CronJob'))
  await outputOf(startContainer(init!, name))
  return await Promise.all(others.map(async (pod) => (await startContainer(pod, name).end()).code))
}
const store = 'file="$HOME/$(echo stored)"\ncat > "$file"'
assert.deepEqual(await runBackup('backup-1', store), [0, 0], waiting.explain())
const exported = execFileSync('bin/sunwise', ['backup', 'export', 'pods/backup-1/tmp/stored', 'default'], {
  env: { PATH },
})
assert.match(String(exported), /"key":"greeting","value":"hello"/)
assert.deepEqual(await runBackup('backup-2', store, 'https://sunwise.shop.svc:1'), [5, 0], waiting.explain())
assert.deepEqual(await runBackup('backup-3', 'exit 9'), [6, 9], waiting.explain())

console.log('The jobs work with the secret of an ACME issuer, which has no authority')
const authority = secret('sunwise-tls', 'ca.crt')
rmSync('secrets/sunwise-tls/ca.crt')
assert.match(await outputOf(startContainer(healing.podOf('Job'), 'setup-acme')), /Set heal-after to 2h/)
assert.notEqual((await runBackup('backup-4', store))[0], 0, 'The backup job trusts no unknown authority')
publicAuthorities = resolve('certs/ca.pem')
assert.deepEqual(await runBackup('backup-5', store), [0, 0], waiting.explain())
publicAuthorities = ''
writeFileSync('secrets/sunwise-tls/ca.crt', authority)

console.log('The first pod loses its volume, and replaces the member that it was')
await nodes[0]!.kill()
loseVolume(0)
nodes[0] = startNode(0)
await untilReady(0)
assert.deepEqual(await send(0, { ...asClient, auth: admin, path: key }), { status: 200, body: 'hello' })
const lost = members.find(({ name }) => name === 'sunwise-0')!.nodeId
const replaced = await clusterAt(0)
assert.equal(replaced.clusterId, clusterId)
const staying = replaced.members.filter(({ state }) => state !== 'leaving')
assert.ok(staying.length === 3 && staying.every(({ nodeId }) => nodeId !== lost), JSON.stringify(replaced))

console.log('Two pods lose their volumes while the third is down, and the job founds no second cluster')
for (const node of nodes) await node.kill()
for (const ordinal of [0, 1]) {
  loseVolume(ordinal)
  startNode(ordinal)
}
const lastJob = startJob()
await untilOnlyLastIsMissing(lastJob)
startNode(2)
assert.doesNotMatch(await outputOf(lastJob), /Founded/)
assert.equal((await clusterAt(2)).clusterId, clusterId)

for (const password of [admin, asPrometheus.auth]) assert.ok(!waiting.explain().includes(password.split(':')[1]!))
for (const container of containers) await container.kill()
