/** A URL writes ::ffff:127.0.0.1 as ::ffff:7f00:1. An unspecified address leads to loopback. */
const localHost =
  /^(localhost|0\.0\.0\.0|::1?|(::ffff:)?127(\.(25[0-5]|2[0-4]\d|1?\d?\d)){3}|::ffff:7f[0-9a-f]{2}:[0-9a-f]{1,4})$/i

/** Returns whether a connection to `host` stays on this machine. An IPv6 address may have brackets. */
export function isLocalDestination(host: string): boolean {
  return localHost.test(host.replace(/^\[|\]$/g, ''))
}
