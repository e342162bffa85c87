/**
 * Follows docs/operations/kubernetes.md on the cluster that KUBECONFIG names, in a new namespace that
 * it deletes afterwards. It runs only with SUNWISE_TEST_KUBERNETES=1. The cluster needs the image of
 * these sources, and thirteen volumes. SUNWISE_TEST_HELM_VALUES has further values, as `helm --set` takes
 * them, such as `image.repository=registry.example.org/sunwise,antiAffinity=preferred`.
 */
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { readFileSync, symlinkSync, writeFileSync } from 'node:fs'
import { delimiter, dirname, join } from 'node:path'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { builtProgram } from '../support/built-program.ts'
import { temporaryDirectory } from '../support/temporary-directory.ts'
import { type ProcessExit, TestProcess } from '../support/test-process.ts'
import { until } from '../support/wait.ts'
import { root, textOf } from './deploy-files.ts'

const { SUNWISE_TEST_KUBERNETES, KUBECONFIG } = process.env
const waitMinutes = 15
const buckets = ['default', 'accounts']

/** Adds the further values to each installation. Upgrades reuse them. */
const patientHelm = `helm() {
  if [ "$1" = install ]; then set -- "$@" --set "$SUNWISE_TEST_HELM_VALUES"; fi
  command helm "$@" --timeout ${waitMinutes}m
}`

type Member = { nodeId: string; name: string }
type Pod = {
  metadata: { uid: string; deletionTimestamp?: string }
  status: { containerStatuses?: { started: boolean }[] }
}
type JobResult = { outcome: string; log: string }

/** Asks once a second, because each question starts processes. */
const eventually = (what: string, holds: () => Promise<boolean>): Promise<void> =>
  until(what, async () => (await holds()) || (await sleep(1000, false)), { limitMs: waitMinutes * 60_000 })

/** A shell on the operator's workstation, with the commands of the page. */
class Workstation {
  readonly namespace = `sunwise-test-${randomBytes(4).toString('hex')}`
  readonly directory = temporaryDirectory()
  /** The keys and values that each bucket must have. */
  readonly #expected = new Map<string, string>()
  #round = 0

  constructor() {
    symlinkSync(join(root, 'deploy'), join(this.directory, 'deploy'))
    writeFileSync(join(this.directory, 'sunwise'), `#!/bin/sh\nexec node "${builtProgram()}" "$@"\n`, { mode: 0o755 })
  }

  /** Starts a script, in which the page's namespace `shop` stands for that of the test. */
  #start(script: string, env: Record<string, string> = {}): TestProcess {
    const PATH = [this.directory, dirname(process.execPath), process.env['PATH']].join(delimiter)
    const text = `${patientHelm}\n${script.replaceAll(/\bshop\b/g, this.namespace)}`
    return new TestProcess(['bash', '-eo', 'pipefail', '-c', text], { cwd: this.directory, env: { PATH, ...env } })
  }

  async attempt(script: string, env?: Record<string, string>): Promise<ProcessExit> {
    await using shell = this.#start(script, env)
    return await shell.end((waitMinutes + 1) * 60_000)
  }

  /** Returns the output of a script that must succeed. */
  async run(script: string, env?: Record<string, string>): Promise<string> {
    const { code, stdout, stderr } = await this.attempt(script, env)
    assert.equal(code, 0, `${script}\n${stdout}${stderr}`)
    return stdout
  }

  /** Runs a script as the admin. Each gets its own forwarded port, because that ends with its pod. */
  async runAsAdmin(script: string): Promise<string> {
    await using forward = this.#start('exec kubectl -n shop port-forward service/sunwise :7070')
    const [, port] = /:(\d+) ->/.exec((await forward.nextLine()) ?? '') ?? assert.fail(forward.stderr)
    const [user, password] = readFileSync(join(this.directory, 'admin.txt'), 'utf8').trim().split(':')
    return await this.run(script, {
      SUNWISE_ENDPOINT: `https://localhost:${port}`,
      SUNWISE_CA: 'certs/ca.pem',
      SUNWISE_USER: user!,
      SUNWISE_PASSWORD: password!,
      SUNWISE_TIMEOUT: '60s',
    })
  }

  async pods(): Promise<Pod[]> {
    return JSON.parse(await this.run('kubectl -n shop get pods -l app.kubernetes.io/component=node -o json')).items
  }

  async cluster(): Promise<{ clusterId: string; members: Member[] }> {
    return JSON.parse(await this.runAsAdmin('sunwise cluster members -o json'))
  }

  /** Waits until each of `count` pods is a member, and no data moves. Returns their ids, by ordinal. */
  async settle(count: number): Promise<string[]> {
    await this.run(`kubectl -n shop rollout status statefulset/sunwise --timeout ${waitMinutes}m`)
    let members: Member[] = []
    const names = Array.from({ length: count }, (_, ordinal) => `sunwise-${ordinal}`)
    await eventually(`the members are ${names}`, async () => {
      await this.runAsAdmin(`sunwise status --wait ${waitMinutes}m`)
      members = (await this.cluster()).members.toSorted((a, b) => a.name.localeCompare(b.name))
      return `${members.map(({ name }) => name)}` === `${names}`
    })
    return members.map(({ nodeId }) => nodeId)
  }

  /** Adds keys to each bucket, and replaces one and deletes one of the round before. */
  async write(): Promise<void> {
    const round = ++this.#round
    const keys = Array.from({ length: 20 }, (_, index) => `key-${round}-${index}`)
    const records: { key: string; value?: string; deleted?: true }[] = keys.map((key) => ({ key, value: `of ${key}` }))
    if (round > 1)
      records.push({ key: `key-${round - 1}-0`, value: 'replaced' }, { key: `key-${round - 1}-1`, deleted: true })
    writeFileSync(join(this.directory, 'records'), records.map((record) => `${JSON.stringify(record)}\n`).join(''))
    await this.runAsAdmin(buckets.map((bucket) => `sunwise import records --bucket ${bucket}`).join('\n'))
    for (const { key, value } of records) {
      if (value === undefined) this.#expected.delete(key)
      else this.#expected.set(key, value)
    }
  }

  async assertData(): Promise<void> {
    for (const bucket of buckets) {
      const lines = (await this.runAsAdmin(`sunwise export - --bucket ${bucket}`)).split('\n').filter(Boolean)
      const found = lines.map((line) => JSON.parse(line)).map(({ key, value, siblings }) => [key, siblings ?? value])
      assert.deepEqual(found.sort(), [...this.#expected].sort(), `The bucket ${bucket} has exactly what was written`)
    }
  }

  /** Waits until a new node has its share of the first keys. The other replicas would hide it from a read. */
  async untilCopiedTo(node: string): Promise<void> {
    await eventually(`${node} has its replicas`, async () => {
      const replicas = await this.runAsAdmin('for key in key-1-{2..19}; do sunwise cluster explain $key; done')
      const counts = [...replicas.matchAll(new RegExp(`^${node} +(\\S+)`, 'gm'))].map(([, count]) => count)
      return counts.length > 0 && counts.every((count) => count === '1')
    })
  }

  /** Turns on the backup job, with a new claim. The upload prints the backup, so it needs no storage. */
  async enableBackups(claimName: string): Promise<void> {
    const spec = { accessModes: ['ReadWriteOnce'], resources: { requests: { storage: '1Gi' } } }
    const claim = { apiVersion: 'v1', kind: 'PersistentVolumeClaim', metadata: { name: claimName }, spec }
    const image = await this.run('kubectl -n shop get pod sunwise-0 -o jsonpath={.spec.containers[0].image}')
    const upload = { image, command: 'echo "stored $BACKUP_NAME $(base64 -w 0)"' }
    // On a leap day only, so that no scheduled job runs between those of the test.
    const backup = { enabled: true, schedule: '0 12 29 2 *', incremental: { claimName }, upload }
    writeFileSync(join(this.directory, 'backup.json'), JSON.stringify({ backup }))
    await this.run(`echo '${JSON.stringify(claim)}' | kubectl -n shop apply -f -
      helm upgrade sunwise deploy/helm/sunwise -n shop --reuse-values -f backup.json`)
  }

  async runBackupJob(job: string): Promise<JobResult> {
    await this.run(`kubectl -n shop create job ${job} --from=cronjob/sunwise-backup`)
    let outcome = ''
    await eventually(`the job ${job} ends`, async () => {
      const conditions = await this.run(`kubectl -n shop get job ${job} -o jsonpath='{.status.conditions[*].type}'`)
      outcome = /\b(Complete|Failed)\b/.exec(conditions)?.[0] ?? ''
      return outcome !== ''
    })
    // The last attempt decides, and one that failed before it may have stored a part of a backup.
    const pods = `kubectl -n shop get pods -l job-name=${job} -o name --sort-by .metadata.creationTimestamp`
    return { outcome, log: await this.run(`kubectl -n shop logs --all-containers $(${pods} | tail -n 1)`) }
  }

  /** Runs a backup job that must succeed. Saves its backup as the file `job`, and returns its name. */
  async backUp(job: string): Promise<string> {
    const { outcome, log } = await this.runBackupJob(job)
    assert.equal(outcome, 'Complete', log)
    const [, name, bytes] = /^stored (\S+) (\S+)$/m.exec(log) ?? assert.fail(log)
    writeFileSync(join(this.directory, job), Buffer.from(bytes!, 'base64'))
    return name!
  }
}

/** Returns the block of the page that has this command, for the chart's default image. */
function blockOf(command: string): string {
  const blocks = textOf('docs/operations/kubernetes.md').matchAll(/^```sh\n([^`]*)^```$/gm)
  const [, block] = [...blocks].find(([all]) => all.includes(command)) ?? assert.fail(`The page has no ${command}`)
  return block!.replace('registry.example.org/', '')
}

async function followPage(shell: Workstation): Promise<void> {
  console.log('Install, and write')
  const installation = blockOf('helm install')
  await shell.run(installation)
  const founders = await shell.settle(3)
  const { clusterId } = await shell.cluster()
  assert.match(await shell.run(`${blockOf('exec sunwise-0').trim()} --wait 10m --timeout 60s`), /^sunwise-2 +up /m)
  await shell.runAsAdmin('sunwise bucket create accounts --consistency strong')
  await shell.write()
  await shell.assertData()

  console.log('Restart all pods in turn')
  const oldPods = new Set((await shell.pods()).map(({ metadata }) => metadata.uid))
  await shell.run('helm upgrade sunwise deploy/helm/sunwise -n shop --reuse-values --set podAnnotations.restart=first')
  await eventually('all pods are new', async () => {
    const running = (await shell.pods()).filter(
      ({ metadata, status }) => metadata.deletionTimestamp === undefined && status.containerStatuses?.[0]?.started,
    )
    assert.ok(running.length >= 2, 'Only one pod restarts at a time')
    return running.filter(({ metadata }) => !oldPods.has(metadata.uid)).length === 3
  })
  assert.deepEqual(await shell.settle(3), founders)
  await shell.assertData()
  await shell.write()

  console.log('Add a node')
  const firstPods = (await shell.pods()).map(({ metadata }) => metadata.uid)
  await shell.run('helm upgrade sunwise deploy/helm/sunwise -n shop --reuse-values --set replicas=4')
  const members = await shell.settle(4)
  assert.deepEqual(members.slice(0, 3), founders)
  assert.deepEqual((await shell.pods()).map(({ metadata }) => metadata.uid).slice(0, 3), firstPods, 'No pod restarts')
  await shell.untilCopiedTo('sunwise-3')
  await shell.assertData()
  await shell.write()

  console.log('Lose a volume')
  await shell.run('kubectl -n shop delete pvc/data-sunwise-1 pod/sunwise-1')
  await shell.run(`kubectl -n shop wait pod/sunwise-1 --for create --timeout ${waitMinutes}m
    kubectl -n shop wait pod/sunwise-1 --for condition=Ready --timeout ${waitMinutes}m`)
  const isSame = (await shell.settle(4)).map((nodeId, ordinal) => nodeId === members[ordinal])
  assert.deepEqual(isSame, [true, false, true, true], 'A new node has replaced that of the lost volume')
  await shell.untilCopiedTo('sunwise-1')
  await shell.assertData()

  console.log('Make a full backup and an increment')
  await shell.enableBackups('inventories')
  const full = await shell.backUp('full')
  assert.match(full, /^\w+\.full$/)
  await shell.write()
  assert.match(await shell.backUp('increment'), new RegExp(`^${full.split('.')[0]}\\.\\w+\\.increment$`))
  await shell.run('cat full | sunwise backup verify - --increment increment')
  await shell.assertData()

  console.log('Install again without the volumes')
  await shell.run(`helm uninstall sunwise -n shop --wait
    kubectl -n shop delete pvc data-sunwise-{0,1,2,3}
    ${installation.slice(installation.indexOf('helm install'))}`)
  await shell.settle(3)
  assert.notEqual((await shell.cluster()).clusterId, clusterId)
  assert.equal((await shell.runAsAdmin('sunwise export - --bucket default')).trim(), '')

  console.log('The backup job refuses the other store')
  await shell.enableBackups('inventories')
  const { outcome, log } = await shell.runBackupJob('refused')
  assert.equal(outcome, 'Failed', log)
  assert.match(log, /belongs to another store/)
  assert.doesNotMatch(log, /^stored /m)

  console.log('Restore, and back up with an empty claim')
  await shell.runAsAdmin('cat full | sunwise backup restore - --increment increment')
  await shell.assertData()
  await shell.enableBackups('new-inventories')
  assert.match(await shell.backUp('restored'), /^\w+\.full$/)
  await shell.write()
  await shell.assertData()
}

async function upgradeWhilePodIsDown(shell: Workstation): Promise<void> {
  const upgrade = 'helm upgrade sunwise deploy/helm/sunwise -n shop --reuse-values'
  const uids = async (): Promise<string[]> => (await shell.pods()).map(({ metadata }) => metadata.uid)
  const untilFirstIs = (isReady: boolean): Promise<string> =>
    shell.run(`kubectl -n shop wait pod/sunwise-0 --for condition=Ready=${isReady} --timeout ${waitMinutes}m`)
  /** A change of the image is the one change that a running pod allows, and it lasts until the pod is replaced. */
  const breakFirst = async (): Promise<void> => {
    await shell.run('kubectl -n shop set image pod/sunwise-0 sunwise=localhost/missing:0')
    await untilFirstIs(false)
  }
  /** Returns the flag that the refusal names. */
  const refused = async (flags: string): Promise<string> => {
    const before = await uids()
    const { code, stderr } = await shell.attempt(`${upgrade} ${flags}`)
    console.log(stderr)
    assert.notEqual(code, 0)
    assert.match(stderr, /would stop sunwise-2 while sunwise-0 is not ready/)
    assert.deepEqual(await uids(), before)
    return /--set forceRevision=\d+/.exec(stderr)![0]
  }

  console.log('Install, and write')
  await shell.run(blockOf('helm install'))
  const members = await shell.settle(3)
  await shell.runAsAdmin('sunwise bucket create accounts --consistency strong')
  await shell.write()

  console.log('While the first pod is down, only an upgrade that restarts no pod is accepted')
  await breakFirst()
  const first = await uids()
  await refused('--set podAnnotations.restart=first')
  await shell.run(`${upgrade} --set service.annotations.owner=test`)
  assert.deepEqual(await uids(), first)

  console.log('The commands of the page replace the first pod before the others')
  const [repair, resume] = blockOf('OnDelete').split('&&')
  await shell.run(repair!)
  assert.deepEqual((await uids()).slice(1), first.slice(1))
  await shell.run(resume!)
  await eventually('all pods are new', async () => (await uids()).filter((uid) => !first.includes(uid)).length === 3)
  assert.deepEqual(await shell.settle(3), members)

  console.log('The override holds for one upgrade')
  await breakFirst()
  const second = await uids()
  await shell.run(
    `${upgrade} --set podAnnotations.restart=second ${await refused('--set podAnnotations.restart=second')}`,
  )
  // Some versions of Kubernetes wait for the first pod by themselves.
  await shell.run('kubectl -n shop delete pod sunwise-0')
  await eventually('all pods are new', async () => (await uids()).filter((uid) => !second.includes(uid)).length === 3)
  await shell.settle(3)
  await breakFirst()
  await refused('--set podAnnotations.restart=third')
  await shell.run('kubectl -n shop delete pod sunwise-0')
  await shell.run(`kubectl -n shop wait pod/sunwise-0 --for create --timeout ${waitMinutes}m`)
  await untilFirstIs(true)
  assert.deepEqual(await shell.settle(3), members)
  await shell.assertData()
}

const skip = SUNWISE_TEST_KUBERNETES !== '1' && 'SUNWISE_TEST_KUBERNETES=1 does not ask for a real Kubernetes'

/** Runs the steps in a new namespace. If one fails, prints the objects and their logs. */
async function inNamespace(steps: (shell: Workstation) => Promise<void>): Promise<void> {
  assert.ok(KUBECONFIG, 'Set KUBECONFIG. The test does not use your default cluster, which may be in production')
  const shell = new Workstation()
  try {
    await steps(shell)
  } catch (error) {
    const { stdout, stderr } = await shell.attempt(`kubectl -n shop get pods,pvc,jobs,events
      kubectl -n shop logs -l app.kubernetes.io/name=sunwise --all-containers --prefix --tail 50 --ignore-errors`)
    console.error(stdout + stderr)
    throw error
  } finally {
    await shell.run('kubectl delete namespace shop --ignore-not-found')
  }
}

const options = { skip, timeout: 3_600_000 }

test('Kubernetes: the data is right after each step of the page (nightly)', options, () => inNamespace(followPage))

test('Kubernetes: an upgrade stops no ready pod while another is down (nightly)', options, () =>
  inNamespace(upgradeWhilePodIsDown),
)
