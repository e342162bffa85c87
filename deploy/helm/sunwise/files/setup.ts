/**
 * The setup job of the chart. It founds the cluster, sets `heal-after`, and adds the user of
 * Prometheus.
 *
 * It may run at any time, and any number of times. It founds a cluster only while EVERY pod says
 * that it has none. A majority would not do: two pods may have lost their volumes while the third,
 * which has the data, is down. A release that joins another site never founds one.
 */
import { existsSync, readFileSync } from 'node:fs'
import { request } from 'node:https'
import { text } from 'node:stream/consumers'
import { setTimeout as sleep } from 'node:timers/promises'

const { PODS = '', JOIN = '', HEAL_AFTER = '', SERVER_NAME = '', SECRETS = '' } = process.env
const pods = PODS.split(',')
const secret = (name: string): string =>
  readFileSync(`${SECRETS}/${name}`, 'utf8')
    .trimStart()
    .replace(/[\r\n]+$/, '')

/**
 * Returns the certificates to trust. The secret of an ACME issuer has no authority, so the job then
 * trusts the chain of the nodes' own certificate. Until the secret is issued, it has neither.
 */
function trusted(): { readonly ca: string; readonly allowPartialTrustChain: true } {
  const texts = ['ca.crt', 'tls.crt'].map((name) => (existsSync(`${SECRETS}/${name}`) ? secret(name) : ''))
  return { ca: texts.find((text) => text !== '') ?? '', allowPartialTrustChain: true }
}

/** Status 0 means that there was no response. */
type Response = { readonly pod: string; readonly status: number; readonly body: string }

/** `auth` is USER:PASSWORD. */
function send(pod: string, method: string, path: string, auth?: string, json?: object): Promise<Response> {
  const headers = { host: SERVER_NAME, ...(json && { 'content-type': 'application/json' }) }
  const options = { method, auth, headers, ...trusted(), agent: false, signal: AbortSignal.timeout(10_000) }
  return new Promise((resolve) => {
    const fail = (error: Error): void => resolve({ pod, status: 0, body: error.message })
    request(`https://${pod}${path}`, options, (response) => {
      text(response).then((body) => resolve({ pod, status: response.statusCode!, body }), fail)
    })
      .on('error', fail)
      .end(json && JSON.stringify(json))
  })
}

let lastLine = ''

function log(line: string): void {
  if (line !== lastLine) console.log(`${new Date().toISOString()} ${line}`)
  lastLine = line
}

/** Fails the job if another attempt cannot help. */
function logFailure(what: string, { pod, status, body }: Response): void {
  log(`Cannot ${what} at ${pod}: ${body}`)
  if (![400, 401, 403, 422].includes(status)) return
  log('Correct the secrets or the values. Then delete this job, and run "helm upgrade"')
  process.exit(1)
}

/** Returns the pod that is ready first. */
async function ensureCluster(): Promise<string> {
  for (; ; await sleep(1000)) {
    const responses = await Promise.all(pods.map((pod) => send(pod, 'GET', '/readyz')))
    const ready = responses.find(({ status }) => status === 200)
    if (ready !== undefined) return ready.pod
    if (JOIN !== '') {
      log(`Waiting until the pods have joined the cluster of ${JOIN}. See "sunwise cluster members" there`)
      continue
    }
    const unsure = responses.filter(({ body }) => !body.includes('waiting for a cluster'))
    if (unsure.length > 0) {
      log(`Waiting for ${unsure.map(({ pod, body }) => `${pod} (${body})`).join(', ')}`)
      continue
    }
    const response = await send(pods[0]!, 'POST', '/v1/cluster/init', secret('admin.txt'))
    if (response.status === 200) log('Founded the cluster')
    else logFailure('found the cluster', response)
  }
}

const unitMs: Readonly<Record<string, number>> = { s: 1000, m: 60_000, h: 3_600_000, d: 86_400_000 }

/** The schema of the values has checked the duration. */
async function setHealAfter(): Promise<void> {
  const healAfterMs = HEAL_AFTER === 'off' ? 0 : Number.parseInt(HEAL_AFTER, 10) * unitMs[HEAL_AFTER.at(-1)!]!
  for (; ; await sleep(1000)) {
    const response = await send(await ensureCluster(), 'POST', '/v1/cluster/heal-after', secret('admin.txt'), {
      healAfterMs,
    })
    if (response.status === 200) return log(`Set heal-after to ${HEAL_AFTER}`)
    logFailure('set heal-after', response)
  }
}

/** Needs the admin only if the user cannot log in yet, so the admin's password may change later. */
async function ensureMonitor(): Promise<void> {
  const [user, password] = [secret('monitor-user'), secret('monitor-password')]
  for (; ; await sleep(1000)) {
    const pod = await ensureCluster()
    const login = await send(pod, 'GET', '/version', `${user}:${password}`)
    if (login.status === 200) return log(`The user ${user} can log in`)
    const path = `/v1/users/${encodeURIComponent(user)}`
    const response =
      login.status === 401 ? await send(pod, 'PUT', path, secret('admin.txt'), { role: 'monitor', password }) : login
    if (response.status === 200 || response.status === 201) return log(`Added the user ${user}`)
    logFailure(`add the user ${user}`, response)
  }
}

// The first process of a container ignores signals that it does not handle.
process.on('SIGTERM', () => process.exit(1))

log(`The cluster serves at ${await ensureCluster()}`)
if (HEAL_AFTER !== '') await setHealAfter()
if (existsSync(`${SECRETS}/monitor-user`)) await ensureMonitor()
