/**
 * What `sunwise/client` and `sunwise/next` are in the Edge runtime, which has no sockets.
 *
 * Next.js bundles the files of the cache handlers into each middleware and Edge route, so they must
 * load there. These handlers cache nothing. An Edge route gets the handler of the Node server for
 * `fetch` and for revalidations, and a middleware has no cache with the handlers of Next.js either.
 */
import { SunwiseError } from '../../base/errors.ts'

export { SunwiseError }

const nothing = async (): Promise<undefined> => undefined

function refuse(): never {
  const advice = 'use the Node.js runtime, as proxy.js does, or call the HTTP API with fetch'
  throw new SunwiseError('BAD_CONFIG', `The Sunwise client cannot send requests in the Edge runtime; ${advice}`)
}

/** Returns a client that a module can create and pass on, but whose requests throw BAD_CONFIG. */
export function connect(): object {
  const client: object = new Proxy(
    { bucket: () => client, close: nothing },
    // `await` looks for `then`, and loggers look for symbols.
    {
      get: (known, name) =>
        Reflect.get(known, name) ?? (name === 'then' || typeof name === 'symbol' ? undefined : refuse),
    },
  )
  return client
}

export function componentCacheHandler(): object {
  return {
    get: nothing,
    // Next.js reports a failed render itself.
    set: (_key: string, pending: Promise<unknown>) => pending.then(nothing, nothing),
    updateTags: nothing,
    refreshTags: nothing,
    getExpiration: async () => 0,
  }
}

export function incrementalCacheHandler(): new () => object {
  return class {
    readonly get = async (): Promise<null> => null
    readonly set = nothing
    readonly revalidateTag = nothing
    resetRequestCache(): void {}
  }
}
