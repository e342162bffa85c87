/** A counter that any thread may increase. It stays shared when it is sent to another thread. */
export type SharedCounter = BigInt64Array<SharedArrayBuffer>

export const newCounter = (): SharedCounter => new BigInt64Array(new SharedArrayBuffer(8))

export function addTo(counter: SharedCounter | undefined, amount: number): void {
  if (counter !== undefined && amount !== 0) Atomics.add(counter, 0, BigInt(amount))
}

export const countOf = (counter: SharedCounter): number => Number(Atomics.load(counter, 0))
