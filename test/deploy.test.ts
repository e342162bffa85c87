/**
 * Checks the files of deploy/ against the code: every variable, flag, port, route, path and
 * version. Also checks that sizes and times are consistent. Does not run Docker or Kubernetes.
 */
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { X509Certificate } from 'node:crypto'
import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { createServer, type RequestListener } from 'node:http'
import { createServer as createSecureServer } from 'node:https'
import { join } from 'node:path'
import { test } from 'node:test'
import { parseAllDocuments } from 'yaml'
import { parseDurationMs } from '../src/base/duration.ts'
import { ErrorTable } from '../src/base/errors.ts'
import { parseBytes } from '../src/cli/quantity.ts'
import { CONFIG_VARIABLE, resolveSettings, type SettingName, SettingTable } from '../src/cli/settings.ts'
import { isLoopback } from '../src/server/address.ts'
import { routes } from '../src/server/http/routes.ts'
import { createCertificate, pemOf } from './support/certificates.ts'
import { listen } from './support/listen.ts'
import { temporaryDirectory } from './support/temporary-directory.ts'
import { runProcess, program as sunwise } from './support/test-process.ts'

type Yaml = undefined | string | readonly Yaml[] | YamlMapping
type YamlMapping = { readonly [key: string]: Yaml }

const isMapping = (value: Yaml): value is YamlMapping => typeof value === 'object' && !Array.isArray(value)

/** Parses YAML. All scalars stay strings, like the variables and flags that they are compared with. */
function documentsOf(text: string): Yaml[] {
  return parseAllDocuments(text, { schema: 'failsafe', merge: true }).map((document) => {
    assert.deepEqual([...document.errors, ...document.warnings], [])
    return document.toJS()
  })
}

const root = join(import.meta.dirname, '..')
const textOf = (...path: string[]): string => readFileSync(join(root, ...path), 'utf8')
const manifest = JSON.parse(textOf('package.json')) as {
  readonly version: string
  readonly bin: { readonly sunwise: string }
  readonly devDependencies: Readonly<Record<string, string>>
}
const dockerfile = textOf('deploy', 'Dockerfile')
const unit = textOf('deploy', 'systemd', 'sunwise.service')
const [composition] = documentsOf(textOf('deploy', 'compose.yaml'))
const objects = documentsOf(textOf('deploy', 'kubernetes', 'sunwise.yaml'))

const httpPort = SettingTable.http.fallback!.split(':')[1]!
/** The default port of `--peer`. */
const peerPort = String(SettingTable.peer.parse('0.0.0.0')!.port)
const image = `sunwise:${manifest.version}`
const routePaths: readonly string[] = routes.map(({ path }) => path)

/** Returns the value at a path of keys and indices, or undefined. */
function at(value: Yaml, ...path: (string | number)[]): Yaml {
  let found = value
  for (const step of path) {
    if (typeof step === 'number') found = Array.isArray(found) ? found[step] : undefined
    else found = isMapping(found) ? found[step] : undefined
  }
  return found
}

function word(value: Yaml, ...path: (string | number)[]): string {
  const found = at(value, ...path)
  assert.ok(typeof found === 'string', `${path.join('.')} is a scalar`)
  return found
}

function list(value: Yaml, ...path: (string | number)[]): readonly Yaml[] {
  const found = at(value, ...path)
  assert.ok(Array.isArray(found), `${path.join('.')} is a list`)
  return found
}

function mapping(value: Yaml, ...path: (string | number)[]): YamlMapping {
  const found = at(value, ...path)
  assert.ok(isMapping(found), `${path.join('.')} is a mapping`)
  return found
}

/** Variables that the image sets for every container. */
const imageEnvironment = Object.fromEntries(
  [...dockerfile.match(/^ENV (.+)$/m)![1]!.matchAll(/(SUNWISE_[A-Z_]+)=(\S+)/g)].map(([, name, value]) => [
    name!,
    value!,
  ]),
)

/** Resolves variables and flags as the program does. Ignores variables of other programs. */
function settingsOf(environment: Readonly<Record<string, string>>, flags: Readonly<Record<string, string>> = {}) {
  return resolveSettings({ flags, environment }).values
}

type Settings = ReturnType<typeof settingsOf>

const secretFilesOf = ({ tlsCert, tlsKey, peerCert, peerKey, peerCa, adminFile }: Settings): string[] => [
  tlsCert,
  tlsKey,
  peerCert,
  peerKey,
  peerCa,
  adminFile,
]

/** Checks that clients and nodes use TLS, and that there is a first admin. */
function assertSecure(settings: Settings): void {
  assert.deepEqual([settings.insecure, settings.behindTlsProxy], [false, false])
  for (const path of secretFilesOf(settings)) assert.match(path, /^\/etc\/sunwise\//)
}

/** Minimum memory limit of a container or service with this memory budget. */
const residentBytesOf = (memoryBytes: number): number => 1.1 * memoryBytes + 220e6

/** Checks that a memory limit is sufficient, and at most 50% larger than necessary. */
function assertFits(limit: string, memoryBytes: number): void {
  const bytes = parseBytes(limit.replace(/i$/, ''))
  assert.ok(bytes !== undefined, `${limit} is a size`)
  const least = residentBytesOf(memoryBytes)
  assert.ok(bytes >= least && bytes <= 1.5 * least, `${limit} for a budget of ${memoryBytes} bytes`)
}

/** Maximum time to close after a drain. */
const closeMs = 15_000

function assertStops(grace: string, drainMs: number, pauseMs = 0): void {
  const graceMs = parseDurationMs(/^\d+$/.test(grace) ? `${grace}s` : grace)!
  assert.ok(graceMs >= pauseMs + drainMs + closeMs, `${grace} to stop, of which ${drainMs} ms drain`)
}

/** Returns the lines without comments, with continuation lines joined. */
function instructionsOf(text: string): string[] {
  const lines = text.split('\n').filter((line) => !line.startsWith('#'))
  return lines
    .join('\n')
    .replaceAll(/\\\n\s*/g, '')
    .split('\n')
    .filter((line) => line !== '')
}

/** Returns the value of a directive, which must occur once in the unit. */
function directive(name: string): string {
  const values = instructionsOf(unit).filter((line) => line.startsWith(`${name}=`))
  assert.equal(values.length, 1, `${name}= appears once in the unit`)
  return values[0]!.slice(name.length + 1)
}

function variablesOfFile(text: string): Record<string, string> {
  return Object.fromEntries(
    instructionsOf(text).map((line) => {
      const match = /^([A-Z_]+)=(\S*)$/.exec(line)
      assert.ok(match !== null, `${line} is a variable`)
      return [match[1]!, match[2]!]
    }),
  )
}

test('Deploy: every Sunwise variable and flag in the files exists', () => {
  const variables: string[] = [CONFIG_VARIABLE, ...Object.values(SettingTable).map(({ env }) => env)]
  const flags: string[] = Object.values(SettingTable).map(({ flag }) => flag)
  const files = readdirSync(join(root, 'deploy'), { recursive: true, withFileTypes: true }).filter((file) =>
    file.isFile(),
  )
  assert.ok(files.length >= 7)
  let named = 0
  for (const file of files) {
    const text = readFileSync(join(file.parentPath, file.name), 'utf8')
    for (const [variable] of text.matchAll(/SUNWISE_[A-Z_]*/g)) {
      named++
      assert.ok(variables.includes(variable), `${file.name}: ${variable}`)
    }
    for (const [, called] of text.matchAll(/^ExecStart=sunwise start(.*)/gm))
      for (const [flag] of called!.matchAll(/(?<![\w-])--[a-z-]+/g))
        assert.ok(flags.includes(flag), `${file.name}: ${flag}`)
  }
  assert.ok(named > 30)
})

test('Deploy: the Dockerfile copies existing files, uses the tested Node, and runs as non-root', () => {
  const steps = instructionsOf(dockerfile)
  assert.ok(steps.includes(`ARG NODE_VERSION=${manifest.devDependencies['node']}`))
  const bases = steps.filter((step) => step.startsWith('FROM '))
  assert.equal(bases.length, 2)
  for (const base of bases) assert.match(base, /^FROM node:\$\{NODE_VERSION\}-slim( AS build)?$/)
  const admitted = textOf('deploy', 'Dockerfile.dockerignore')
    .split('\n')
    .filter((line) => line.startsWith('!'))
    .map((line) => line.slice(1))
  const copied = new Set<string>()
  for (const step of steps.filter((line) => /^COPY (?!--from)/.test(line))) {
    for (const path of step.split(' ').slice(1, -1)) copied.add(path.replace(/\/$/, ''))
  }
  for (const path of copied) assert.ok(existsSync(join(root, path)), `There is no ${path}`)
  assert.deepEqual([...copied].sort(), admitted.sort(), 'The Dockerfile copies exactly what .dockerignore admits')
  for (const [, script] of dockerfile.matchAll(/^RUN node (\S+)$/gm))
    assert.ok(copied.has(script!), `${script} is copied`)
  assert.ok(steps.includes('RUN npm ci --omit=dev --ignore-scripts --legacy-peer-deps'))

  const last = steps.slice(steps.lastIndexOf(bases[1]!))
  const user = /^USER (\d+):(\d+)$/.exec(last.find((step) => step.startsWith('USER '))!)!
  assert.ok(Number(user[1]) > 0 && Number(user[2]) > 0)
  const [volume] = last.flatMap((step) => /^VOLUME (\S+)$/.exec(step)?.[1] ?? [])
  assert.ok(last.includes(`RUN install -d -o ${user[1]} -g ${user[2]} -m 0700 ${volume} /etc/sunwise`))
  assert.ok(last.join('\n').includes(`SUNWISE_DATA_DIR=${volume}/`))
  assert.ok(last.includes(`ENTRYPOINT ["node", "${manifest.bin.sunwise}"]`))
  assert.ok(last.includes(`RUN ln -s /app/${manifest.bin.sunwise} /usr/local/bin/sunwise`))
  const { http, insecure } = settingsOf(imageEnvironment)
  assert.deepEqual(
    [http, insecure],
    [{ host: '0.0.0.0', port: Number(httpPort) }, false],
    'The server listens on all interfaces of the container, and so needs TLS and users',
  )
  assert.ok(last.includes(`EXPOSE ${httpPort} ${peerPort}`))
  const probe = last.find((step) => step.startsWith('HEALTHCHECK '))!
  const requested = /port: (\d+), path: '(\/\w+)'/.exec(probe)!
  assert.deepEqual([requested[1], requested[2]], [httpPort, '/readyz'])
  assert.ok(routePaths.includes(requested[2]!))
})

test('Deploy: the health check of the image exits with 0 only if the node is ready', async (context) => {
  const command = JSON.parse(
    /^HEALTHCHECK .*CMD (\[.*\])$/m.exec(instructionsOf(dockerfile).join('\n'))![1]!,
  ) as string[]
  assert.deepEqual(command.slice(0, 2), ['node', '-e'])
  const files = await createCertificate(temporaryDirectory(context), 'db1')
  const check = async (isTls: boolean): Promise<void> => {
    let status = 200
    const respond: RequestListener = (_, response) => response.writeHead(status).end()
    const server = isTls ? createSecureServer(pemOf(files), respond) : createServer(respond)
    const script = command[2]!.replace(httpPort, String(await listen(server)))
    context.after(() => server.close())
    const env = { SUNWISE_TLS_CERT: isTls ? files.certificate : '' }
    const ended = async () => (await runProcess([process.execPath, '-e', script], { env })).code
    assert.equal(await ended(), 0)
    status = 503
    assert.equal(await ended(), 1)
    await new Promise((resolve) => server.close(resolve))
    assert.equal(await ended(), 1)
  }
  await Promise.all([check(false), check(true)])
})

test('Deploy: compose.yaml configures a three-node cluster with sufficient memory limits', () => {
  const services = Object.entries(mapping(composition, 'services')).filter(([name]) => name !== 'setup')
  assert.equal(services.length, 3)
  const addresses = services.map(([name]) => `${name}:${peerPort}`)
  const published = new Set<string>()
  const volumes = new Set<string>()
  for (const [name, service] of services) {
    const settings = settingsOf({ ...imageEnvironment, ...(mapping(service, 'environment') as Record<string, string>) })
    assert.deepEqual(settings.join, addresses)
    assert.deepEqual([settings.peer, settings.advertise, settings.name], [undefined, '', name])
    assertSecure(settings)
    assert.equal(word(service, 'depends_on', 'setup', 'condition'), 'service_completed_successfully')
    assert.equal(word(service, 'volumes', 1), `${word(composition, 'services', 'setup', 'volumes', 0)}:ro`)
    assert.equal(word(service, 'image'), image)
    assert.equal(word(service, 'pull_policy'), 'never', 'No image is published')
    assertFits(word(service, 'mem_limit'), settings.memory)
    assertStops(word(service, 'stop_grace_period'), settings.drainTimeout)
    const [port] = list(service, 'ports')
    const [, host, outside, inside] = /^(.+):(\d+):(\d+)$/.exec(port as string)!
    assert.ok(isLoopback(host!) && inside === httpPort)
    published.add(outside!)
    const [volume, mount] = word(service, 'volumes', 0).split(':')
    assert.ok(dockerfile.includes(`\nVOLUME ${mount}\n`))
    assert.ok(volume! in mapping(composition, 'volumes'))
    volumes.add(volume!)
  }
  assert.deepEqual([published.size, volumes.size], [3, 3])
})

test('Deploy: the setup of compose.yaml creates the files that the nodes use, and only once (slow)', async (t) => {
  const directory = temporaryDirectory(t)
  const setup = at(composition, 'services', 'setup')
  const mount = word(setup, 'working_dir')
  assert.equal(word(setup, 'volumes', 0), `secrets:${mount}`)
  const script = `node() { "${process.execPath}" "$@"; }; sunwise() { node "${sunwise}" "$@"; }\n${word(setup, 'command', 0)}`
  const settings = settingsOf(mapping(composition, 'x-environment') as Record<string, string>)
  const contentOf = (path: string): string => readFileSync(path.replace(mount, directory), 'utf8')
  const runSetup = async (): Promise<string[]> => {
    const { code, stderr } = await runProcess([...(list(setup, 'entrypoint') as string[]), script], { cwd: directory })
    assert.equal(code, 0, stderr)
    return secretFilesOf(settings).map(contentOf)
  }
  assert.deepEqual(await runSetup(), await runSetup())
  assert.match(contentOf(settings.adminFile), /^admin:[0-9a-f]{32}\n$/)
  const certificate = new X509Certificate(contentOf(settings.tlsCert))
  for (const address of [...settings.join, 'localhost'])
    assert.ok(certificate.checkHost(address.split(':')[0]!), address)
  assert.ok(!existsSync(join(directory, 'ca-key.pem')))
})

test('Deploy: systemd-analyze reports no problem in the unit', (t) => {
  const { error, stderr } = spawnSync(
    'systemd-analyze',
    ['verify', join(root, 'deploy', 'systemd', 'sunwise.service')],
    {
      encoding: 'utf8',
    },
  )
  if ((error as NodeJS.ErrnoException | undefined)?.code === 'ENOENT') return t.skip('systemd-analyze is not here')
  assert.equal(error, undefined)
  // The program may be installed elsewhere on this machine.
  const findings = stderr
    .split('\n')
    .filter((line) => line.includes('sunwise.service') && !line.includes('is not executable'))
  assert.deepEqual(findings, [])
})

test('Deploy: the systemd unit has valid settings, time to drain, and enough memory', () => {
  const [program, command, ...rest] = directive('ExecStart').split(' ')
  assert.ok(program! in manifest.bin && command === 'start')
  const flags: Record<string, string> = {}
  for (let index = 0; index < rest.length; index += 2) {
    const found = (Object.keys(SettingTable) as SettingName[]).find((name) => SettingTable[name].flag === rest[index])
    assert.ok(found !== undefined, `There is no flag ${rest[index]}`)
    flags[found] = rest[index + 1]!
  }
  const settings = settingsOf(variablesOfFile(textOf('deploy', 'systemd', 'sunwise.env')), flags)
  assert.ok(settings.dataDir?.startsWith(`/var/lib/${directive('StateDirectory')}/`))
  assertStops(directive('TimeoutStopSec'), settings.drainTimeout)
  assertFits(directive('MemoryMax'), settings.memory)
  assert.deepEqual([settings.http.port, settings.peer], [Number(httpPort), undefined])
  assertSecure(settings)
  assert.ok(settings.join.length === 3 && settings.join.every((address) => address.endsWith(`:${peerPort}`)))
  assert.equal(directive('Restart'), 'on-failure')
  assert.equal(directive('RestartPreventExitStatus'), String(ErrorTable.BAD_CONFIG.exit))
  assert.ok(Number(directive('LimitNOFILE')) >= 65_536)
  const families = directive('RestrictAddressFamilies').split(' ')
  for (const family of ['AF_INET', 'AF_INET6', 'AF_UNIX', 'AF_NETLINK']) assert.ok(families.includes(family), family)
  assert.doesNotMatch(instructionsOf(unit).join('\n'), /MemoryDenyWriteExecute/)
  for (const name of ['NoNewPrivileges', 'PrivateTmp', 'ProtectHome', 'RestrictNamespaces', 'DynamicUser'])
    assert.equal(directive(name), 'yes')
})

/** Returns the only object with this kind and name. */
function objectOf(kind: string, name: string): Yaml {
  const found = objects.filter((object) => at(object, 'kind') === kind && at(object, 'metadata', 'name') === name)
  assert.equal(found.length, 1, `There is one ${kind} ${name}`)
  return found[0]
}

/** Returns the variables of a container in one pod, with the fields that Kubernetes fills in. */
function podEnvironment(container: Yaml, pod: string): Record<string, string> {
  const known: Record<string, string> = { ...imageEnvironment }
  const fields: Record<string, string> = {
    'metadata.name': pod,
    'metadata.namespace': 'shop',
    "metadata.labels['topology.kubernetes.io/zone']": 'europe-1a',
  }
  for (const variable of list(container, 'env')) {
    const name = word(variable, 'name')
    assert.ok(!(name in known), `${name} is set once, here or in the image`)
    const field = at(variable, 'valueFrom', 'fieldRef', 'fieldPath')
    if (typeof field === 'string') {
      assert.ok(field in fields, `${field} is a field of the downward API`)
      known[name] = fields[field]!
    } else {
      known[name] = word(variable, 'value').replaceAll(/\$\(([A-Z_]+)\)/g, (_, earlier: string) => {
        assert.ok(earlier in known, `${earlier} is defined before ${name}`)
        return known[earlier]!
      })
    }
  }
  return known
}

const statefulSet = objectOf('StatefulSet', 'sunwise')
const podSpec = mapping(statefulSet, 'spec', 'template', 'spec')
const container = at(podSpec, 'containers', 0)
const replicas = Number(word(statefulSet, 'spec', 'replicas'))
const pods = Array.from({ length: replicas }, (_, ordinal) => `sunwise-${ordinal}`)
const sunwiseOnly = (environment: Record<string, string>): Record<string, string> =>
  Object.fromEntries(Object.entries(environment).filter(([name]) => name.startsWith('SUNWISE_')))

test('Deploy: the Kubernetes pods have valid settings and find each other by service names', () => {
  const service = word(statefulSet, 'spec', 'serviceName')
  const headless = objectOf('Service', service)
  assert.equal(word(headless, 'spec', 'clusterIP'), 'None')
  assert.equal(word(headless, 'spec', 'publishNotReadyAddresses'), 'true')
  const addresses = pods.map((pod) => `${pod}.${service}:${peerPort}`)
  for (const [ordinal, pod] of pods.entries()) {
    const settings = settingsOf(sunwiseOnly(podEnvironment(container, pod)))
    assert.deepEqual([settings.name, settings.advertise], [pod, addresses[ordinal]])
    assert.deepEqual(settings.join, addresses)
    assert.equal(settings.zone, 'europe-1a')
    assert.ok(settings.insecure, 'The pods have no certificates, and would refuse to start')
    assert.ok(settings.allowedHosts.includes('sunwise.shop.svc.cluster.local'))
    assert.deepEqual([settings.http.port, settings.peer?.port], [Number(httpPort), Number(peerPort)])
    const [mount] = list(container, 'volumeMounts')
    assert.equal(at(mount, 'name'), at(statefulSet, 'spec', 'volumeClaimTemplates', 0, 'metadata', 'name'))
    assert.ok(settings.dataDir?.startsWith(`${word(mount, 'mountPath')}/`))
    const { limits, requests } = mapping(container, 'resources')
    assertFits(word(limits, 'memory'), settings.memory)
    assert.equal(at(requests, 'memory'), at(limits, 'memory'))
    const [program, seconds] = list(container, 'lifecycle', 'preStop', 'exec', 'command')
    assert.equal(program, 'sleep')
    assertStops(word(podSpec, 'terminationGracePeriodSeconds'), settings.drainTimeout, Number(seconds) * 1000)
  }
  assert.equal(word(container, 'image'), image)
})

test('Deploy: ports, probes, selectors and users in Kubernetes agree', () => {
  const ports = list(container, 'ports').map((port) =>
    ['name', 'containerPort', 'protocol'].map((key) => word(port, key)),
  )
  assert.deepEqual(ports, [
    ['http', httpPort, 'TCP'],
    ['peer', peerPort, 'TCP'],
  ])
  const probes = { startupProbe: '/healthz', livenessProbe: '/healthz', readinessProbe: '/readyz' }
  for (const [probe, path] of Object.entries(probes)) {
    assert.equal(word(container, probe, 'httpGet', 'path'), path)
    assert.ok(routePaths.includes(path))
    assert.equal(word(container, probe, 'httpGet', 'port'), 'http')
  }
  const labels = mapping(statefulSet, 'spec', 'template', 'metadata', 'labels')
  const affinity = at(podSpec, 'affinity', 'podAntiAffinity', 'requiredDuringSchedulingIgnoredDuringExecution', 0)
  for (const selector of [
    at(statefulSet, 'spec', 'selector', 'matchLabels'),
    at(objectOf('Service', 'sunwise'), 'spec', 'selector'),
    at(objectOf('Service', 'sunwise-peers'), 'spec', 'selector'),
    at(objectOf('PodDisruptionBudget', 'sunwise'), 'spec', 'selector', 'matchLabels'),
    at(objectOf('NetworkPolicy', 'sunwise'), 'spec', 'podSelector', 'matchLabels'),
    at(objectOf('NetworkPolicy', 'sunwise'), 'spec', 'ingress', 0, 'from', 0, 'podSelector', 'matchLabels'),
    at(affinity, 'labelSelector', 'matchLabels'),
    at(podSpec, 'topologySpreadConstraints', 0, 'labelSelector', 'matchLabels'),
  ])
    assert.deepEqual(selector, labels)
  assert.equal(word(affinity, 'topologyKey'), 'kubernetes.io/hostname')
  assert.equal(word(objectOf('PodDisruptionBudget', 'sunwise'), 'spec', 'maxUnavailable'), '1')
  const annotations = mapping(statefulSet, 'spec', 'template', 'metadata', 'annotations')
  assert.equal(annotations['prometheus.io/port'], httpPort)
  const [peers, clients] = list(objectOf('NetworkPolicy', 'sunwise'), 'spec', 'ingress')
  assert.deepEqual(
    [peers, clients].map((rule) => list(rule, 'ports').map((port) => word(port, 'port'))),
    [[peerPort], [httpPort]],
  )
  assert.equal(word(podSpec, 'securityContext', 'runAsNonRoot'), 'true')
  assert.ok(dockerfile.includes(`\nUSER ${word(podSpec, 'securityContext', 'runAsUser')}:`))
})
