/**
 * Checked by `npm run check`. A copy of options is checked where it is made, by `WithAll`. These
 * places make no copy: they send or use only certain options, and would ignore a new one. If a line
 * fails, handle the option in the code that its comment names, and then add it to the line.
 */
import type { WatchSelection } from '../../src/cluster/watch/watchers.ts'
import type { CallName, CallOption, OptionNameIn, RouteOption } from '../../src/model/request-options.ts'

/** Compiles only if each of `Names` is one of `Handled`. */
type AllHandled<Names extends Handled, Handled> = Names

type OutsideQuery<Call> = Call extends unknown ? Exclude<CallOption<Call>, OptionNameIn<'routes', Call>> : never

/** The client sends an option in the query if its row has the route. Otherwise see `headersOf` in http-transport.ts. */
export type SentByClient = AllHandled<
  OutsideQuery<Exclude<CallName, 'update' | 'resolve' | 'watch'>>,
  'signal' | 'context' | 'ifMatch' | 'ifNoneMatch' | 'idempotencyKey' | 'contentType'
>

/** A watch has only a query. Its time limit applies in client/api/watch-retries.ts. */
export type SentByWatch = AllHandled<OutsideQuery<'watch'>, 'signal' | 'timeoutMs'>

/** watch-route.ts and local-transport.ts pass a whole request as the selection, and use `values` themselves. */
export type UsedByWatchers = AllHandled<Exclude<RouteOption<'watch'>, 'timeoutMs'>, keyof WatchSelection | 'values'>

/** `transaction` in http-transport.ts sends a single read as a get, unless it has an idempotency key. */
export type SentWithSingleRead = AllHandled<CallOption<'transaction'>, CallOption<'get'> | 'idempotencyKey'>

/** `operationOf`, in client/api/operations.ts and in batch-operation.ts, gives a get no options. */
export type UsedByGetInBatch = AllHandled<OptionNameIn<'operations', 'get'>, never>
