/** Turns a call with a callback into a promise. */

export function settled<Result = void>(
  start: (done: (error: unknown, result?: Result) => void) => void,
): Promise<Result> {
  return new Promise((resolve, reject) =>
    start((error, result) => (error === undefined ? resolve(result!) : reject(error))),
  )
}
