/** Builds a network of three hosts from Linux namespaces. Each host has a cable to one switch. */
import { execFileSync, spawnSync } from 'node:child_process'

/** Flags of `unshare` for a program with its own network. All its processes end with it. */
export const unshareFlags = ['-rnmpf', '--kill-child', '--mount-proc']

/** Returns why this system cannot build the network, or undefined if it can. */
export function networkProblem(): string | undefined {
  const probe = 'mount -t tmpfs none /run && mkdir /run/netns && ip netns add a && ip link add switch type bridge'
  const { status } = spawnSync('unshare', [...unshareFlags, 'sh', '-c', probe])
  return status === 0 ? undefined : 'needs unshare and ip, and to be allowed namespaces'
}

export const ip = (...words: readonly string[]): void =>
  void execFileSync('ip', words, { stdio: ['ignore', 'ignore', 'inherit'] })

/**
 * Creates the namespaces h1 to h3, with the addresses SUBNET.11 to SUBNET.13. The caller gets
 * SUBNET.1. It must run under `unshareFlags`.
 */
export function makeNetwork(subnet: string): void {
  execFileSync('sh', ['-c', 'mount -t tmpfs none /run && mkdir /run/netns'])
  ip('link', 'set', 'lo', 'up')
  ip('link', 'add', 'switch', 'type', 'bridge')
  ip('addr', 'add', `${subnet}.1/24`, 'dev', 'switch')
  ip('link', 'set', 'switch', 'up')
  for (const host of [1, 2, 3]) {
    ip('netns', 'add', `h${host}`)
    ip('link', 'add', `cable${host}`, 'type', 'veth', 'peer', 'name', 'eth0', 'netns', `h${host}`)
    ip('link', 'set', `cable${host}`, 'master', 'switch', 'up')
    ip('-n', `h${host}`, 'addr', 'add', `${subnet}.1${host}/24`, 'dev', 'eth0')
    ip('-n', `h${host}`, 'link', 'set', 'eth0', 'up')
    ip('-n', `h${host}`, 'link', 'set', 'lo', 'up')
  }
}

if (import.meta.main) makeNetwork(process.argv[2]!)
