/** Validates the options with which an application makes its store a member of a cluster. */
import { resolve } from 'node:path'
import { SunwiseError } from '../../base/errors.ts'
import type { CertificateFiles } from '../../config.ts'
import { isMemberName, isSiteName, siteNameRule } from '../../model/names.ts'
import { parsePeerAddress } from '../transport/peer-address.ts'
import type { EmbeddedMember } from './embedded-messages.ts'

/**
 * `peer` or `join` makes the store a member of a cluster, together with servers and other
 * applications. Without them it runs alone.
 */
export type MemberOptions = {
  /**
   * Address to listen on for other nodes, `host:port`. Port 0 takes a free one. Default with
   * `join`: as for `--peer`.
   */
  readonly peer?: string
  /**
   * Addresses of the cluster's nodes, the same list for all of them. Without it, the store founds
   * a cluster or stays in its current one. An empty list is refused.
   */
  readonly join?: readonly string[]
  /**
   * Time to wait until a cluster admits the store, in milliseconds. Default 60,000. `open` then
   * rejects with TIMEOUT. With Infinity it waits for ever.
   */
  readonly joinTimeoutMs?: number | undefined
  /** Address where other nodes reach this one, if it differs from the one it listens on. */
  readonly advertise?: string | undefined
  /** Human-readable name, used by `members()` and commands. Must be unique in the cluster. */
  readonly name?: string | undefined
  /** Data centre of the node when it joins. Each site has its own replicas of every key. */
  readonly site?: string
  /** Location of the node. Replicas of a key are in different zones if there are enough zones. */
  readonly zone?: string | undefined
  /** Share of the data relative to other members, 0.01 to 100. Default: 1. */
  readonly weight?: number | undefined
  /** Waits until an operator runs `sunwise cluster add`, instead of taking data at once. */
  readonly manualJoin?: boolean | undefined
  /** Name or id of a member that will not come back. This store takes its place. */
  readonly replaces?: string
  /** PEM files with which nodes authenticate each other. Required with users, and on any address but loopback. */
  readonly peerCertificates?: CertificateFiles
  /** Allows users and addresses other than loopback without certificates, and `http` without users. */
  readonly insecure?: boolean | undefined
}

const weightMin = 0.01
const weightMax = 100

/** @internal Returns undefined if the store runs alone. @throws BAD_CONFIG */
export function memberOf(options: MemberOptions): EmbeddedMember | undefined {
  const { peer, join = [], advertise = '', name, zone = '', weight, peerCertificates, insecure = false } = options
  const { manualJoin: isManualJoin = false, replaces, site } = options
  const fail = (what: string): never => {
    throw new SunwiseError('BAD_CONFIG', `Cannot open the store as a member: ${what}`)
  }
  if (peer === undefined && join.length === 0) {
    const hasPlacement =
      advertise !== '' || zone !== '' || isManualJoin || [site, weight, replaces].some((each) => each !== undefined)
    return hasPlacement || peerCertificates !== undefined ? fail('give `peer` or `join`, too') : undefined
  }
  const listen =
    peer === undefined
      ? undefined
      : (parsePeerAddress(peer, 0) ?? fail(`peer ${JSON.stringify(peer)} is not host:port`))
  for (const address of [...join, ...(advertise === '' ? [] : [advertise])]) {
    if (parsePeerAddress(address) === undefined) fail(`${JSON.stringify(address)} is not host:port`)
  }
  if (name !== undefined && !isMemberName(name))
    fail(`name ${JSON.stringify(name)} is invalid; use letters, digits, dots, dashes or underscores`)
  if (site !== undefined && !isSiteName(site)) fail(`site ${JSON.stringify(site)} is invalid; use ${siteNameRule}`)
  if (weight !== undefined && !(weight >= weightMin && weight <= weightMax)) {
    fail(`weight must be ${weightMin} to ${weightMax}`)
  }
  if (join.length === 0 && (isManualJoin || replaces !== undefined)) fail('`manualJoin` and `replaces` require `join`')
  // The files are read again later. Symbolic links stay, because a renewal re-points them.
  const fileOf = (path: string): string =>
    typeof path === 'string' ? resolve(path) : fail('`peerCertificates` needs the paths certificate, key and authority')
  const certificates = peerCertificates && {
    certificate: fileOf(peerCertificates.certificate),
    key: fileOf(peerCertificates.key),
    authority: fileOf(peerCertificates.authority),
  }
  return {
    peers: { listen, listed: join, advertise, certificates, insecure },
    join,
    name,
    site,
    zone,
    weight,
    isManualJoin,
    replaces,
  }
}
