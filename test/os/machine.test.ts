import assert from 'node:assert/strict'
import { test } from 'node:test'
import { machineCores, machineMemoryBytes } from '../../src/os/machine.ts'
import { type FakeMachine, fakeMachine } from '../support/machine.ts'

const GiB = 2 ** 30
const v1Groups = '5:cpuset:/other\n4:memory:/docker/1f\n3:cpuacct,cpu:/docker/1f\n0::/other'

function v1Files(group: string, quotaUs: number, memory: string): Record<string, string> {
  return {
    [`cpu${group}/cpu.cfs_quota_us`]: `${quotaUs}`,
    [`cpu${group}/cpu.cfs_period_us`]: '100000',
    [`memory${group}/memory.limit_in_bytes`]: memory,
  }
}

const v1Unlimited = v1Files('', -1, '9223372036854771712')

/** Each machine has 8 cores and 64 GiB. */
const cases: Record<string, Omit<FakeMachine, 'cores'> & { readonly expected: [cores: number, gib: number] }> = {
  'a system without cgroups': { expected: [8, 64] },
  'cgroup v2 without limits': {
    groups: '0::/',
    files: { 'cpu.max': 'max 100000', 'memory.max': 'max' },
    expected: [8, 64],
  },
  'a v2 container with 2.5 cores': {
    groups: '0::/',
    files: { 'cpu.max': '125000 50000', 'memory.max': `${GiB}` },
    expected: [2, 1],
  },
  'a v2 container with half a core': { groups: '0::/', files: { 'cpu.max': '50000 100000' }, expected: [1, 64] },
  'limits above the size of the machine': {
    groups: '0::/',
    files: { 'cpu.max': '1600000 100000', 'memory.max': `${128 * GiB}` },
    expected: [8, 64],
  },
  'a systemd unit in a slice with lower limits': {
    groups: '0::/db.slice/sunwise.service',
    files: {
      'db.slice/cpu.max': '300000 100000',
      'db.slice/memory.max': `${2 * GiB}`,
      'db.slice/sunwise.service/cpu.max': '400000 100000',
      'db.slice/sunwise.service/memory.max': 'max',
    },
    expected: [3, 2],
  },
  'cgroup v1 without limits': { groups: v1Groups, files: v1Unlimited, expected: [8, 64] },
  'a v1 container, whose group is mounted as the root': {
    groups: v1Groups,
    files: v1Files('', 200_000, `${GiB}`),
    expected: [2, 1],
  },
  'a v1 group on the host': {
    groups: v1Groups,
    files: { ...v1Unlimited, ...v1Files('/docker/1f', 150_000, `${3 * GiB}`) },
    expected: [1, 3],
  },
}

for (const [name, { expected, ...limits }] of Object.entries(cases)) {
  test(`the cores and the memory of ${name}`, (t) => {
    fakeMachine(t, { cores: 8, ...limits })
    assert.deepEqual([machineCores(), machineMemoryBytes() / GiB], expected)
  })
}
