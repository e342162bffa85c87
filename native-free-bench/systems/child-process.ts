/**
 * Runs a system in a process of its own, so that it shares no heap and no compiled code with the
 * others. This file is both sides: the parent forks it, and it then serves the parent's requests.
 */
import { fork } from 'node:child_process'
import { once } from 'node:events'
import type { Measurement, System, WarmUp } from '../harness/case.ts'
import { profilerFlags } from './processes.ts'

/** The files of systems/ whose exported functions start a system. */
type Modules = {
  disk: typeof import('./disk.ts')
  'every-call': typeof import('./every-call.ts')
  lmdb: typeof import('./lmdb.ts')
  micro: typeof import('./micro.ts')
  'mix-generator': typeof import('./mix-generator.ts')
  redis: typeof import('./redis.ts')
  'slow-node': typeof import('./slow-node.ts')
  'sunwise-client': typeof import('./sunwise-client.ts')
  'sunwise-library': typeof import('./sunwise-library.ts')
  'sunwise-overload': typeof import('./sunwise-overload.ts')
  'sunwise-sites': typeof import('./sunwise-sites.ts')
}

type OptionsOf<Start> = Start extends (options: infer Options) => unknown ? Options : never

type Request =
  | { readonly type: 'start'; readonly url: string; readonly name: string; readonly options: unknown }
  | { readonly type: 'work'; readonly durationMs: number }
  | { readonly type: 'warmUp' | 'run' | 'close' }

type Response = {
  readonly warmUp?: WarmUp | undefined
  readonly measurement?: Measurement
  readonly operations?: number
  readonly error?: string
}

export type ChildSystem = Required<System> & { readonly pid: number }

const exitTimeoutMs = 20_000

/** Calls the function `name` of a module of this folder in a new process. `options` is plain data. */
export function inChild<Module extends keyof Modules, Name extends keyof Modules[Module] & string>(
  module: Module,
  name: Name,
  options: OptionsOf<Modules[Module][Name]>,
): Promise<ChildSystem> {
  return forkSystem(import.meta.resolve(`./${module}.ts`), name, options)
}

/** Calls the function `name` of the module at `url` in a new process, with further variables. */
export async function forkSystem(
  url: string,
  name: string,
  options: unknown,
  variables: NodeJS.ProcessEnv = {},
): Promise<ChildSystem> {
  const env = { ...process.env, ...variables }
  const child = fork(import.meta.filename, { serialization: 'advanced', execArgv: profilerFlags, env })
  const exited = once(child, 'exit')
  const call = async (request: Request): Promise<Response> => {
    // A failed send means that the process has ended, which `exited` reports.
    child.send(request, () => {})
    const [response] = (await Promise.race([once(child, 'message'), exited.then(() => [])])) as [Response?]
    if (response === undefined) throw new Error(`The process of ${url} ended unexpectedly`)
    if (response.error !== undefined) throw new Error(response.error)
    return response
  }
  const stop = async (): Promise<void> => {
    if (child.connected) child.disconnect()
    // `process.exit` deadlocks if one of V8's compiler threads waits for a garbage collection.
    const timer = setTimeout(() => child.kill('SIGKILL'), exitTimeoutMs)
    await exited
    clearTimeout(timer)
  }
  try {
    await call({ type: 'start', url, name, options })
  } catch (error) {
    await stop()
    throw error
  }
  return {
    pid: child.pid!,
    warmUp: async () => (await call({ type: 'warmUp' })).warmUp,
    run: async () => (await call({ type: 'run' })).measurement!,
    work: async (durationMs) => (await call({ type: 'work', durationMs })).operations!,
    close: async () => void (await call({ type: 'close' }).finally(stop)),
  }
}

function serve(): void {
  let system: System
  const handle = async (request: Request): Promise<Response> => {
    if (request.type === 'warmUp') return { warmUp: await system.warmUp?.() }
    if (request.type === 'run') return { measurement: await system.run() }
    if (request.type === 'work') {
      if (system.work === undefined) throw new Error('The system has no steady load. Give it the method `work`')
      return { operations: await system.work(request.durationMs) }
    }
    if (request.type !== 'start') await system.close()
    else system = await (await import(request.url))[request.name](request.options)
    return {}
  }
  process.on('message', async (request: Request) => {
    process.send!(await handle(request).catch((error: Error) => ({ error: error.stack ?? String(error) })))
  })
  process.on('disconnect', () => process.exit())
}

if (import.meta.main) serve()
