/** Tells whether two objects are known to reach the same data, without a request. */

export const endpointsOfOpenClients: WeakMap<object, readonly string[]> = new WeakMap()

/** Whether they are one object, or open clients that share an endpoint. */
export function isSameStore(a: object, b: object): boolean {
  const ofB = endpointsOfOpenClients.get(b) ?? []
  return a === b || (endpointsOfOpenClients.get(a) ?? []).some((endpoint) => ofB.includes(endpoint))
}
