/** Counts the allocations of all threads of Node processes, and profiles them, without their help. */
import { once } from 'node:events'
import { type AddressInfo, createServer, type Socket } from 'node:net'
import { createInterface } from 'node:readline'
import type { Allocated, Commands } from './thread-probe.ts'

export class Probes {
  /** The connection of each thread, with its responses. */
  readonly #threads = new Map<Socket, AsyncIterator<string>>()
  readonly #server = createServer((socket) => {
    this.#threads.set(socket, createInterface(socket)[Symbol.asyncIterator]())
    socket.on('close', () => this.#threads.delete(socket))
  }).unref()

  static async listen(): Promise<Probes> {
    const probes = new Probes()
    await once(probes.#server.listen(0, '127.0.0.1'), 'listening')
    return probes
  }

  /** The threads of a process with these variables connect to this object. */
  get environment(): NodeJS.ProcessEnv {
    const { port } = this.#server.address() as AddressInfo
    return { NODE_OPTIONS: `--import=${import.meta.resolve('./thread-probe.ts')}?port=${port}` }
  }

  /** Returns the result of each thread. A thread that has ended has none. */
  async call<Name extends keyof Commands>(command: Name): Promise<ReturnType<Commands[Name]>[]> {
    if (this.#threads.size === 0) throw new Error('No thread of the servers has loaded the probe')
    for (const socket of this.#threads.keys()) socket.write(`${command}\n`)
    const responses = await Promise.all([...this.#threads.values()].map((lines) => lines.next()))
    return responses.flatMap(({ done, value }) => (done ? [] : [JSON.parse(value).result]))
  }

  /** Returns what all threads have allocated since the previous call. */
  async allocated(): Promise<Allocated> {
    const threads = await this.call('allocated')
    const sum = (kind: keyof Allocated): number => threads.reduce((bytes, thread) => bytes + thread[kind], 0)
    return { heap: sum('heap'), buffers: sum('buffers') }
  }

  close(): void {
    this.#server.close()
    for (const socket of this.#threads.keys()) socket.destroy()
  }
}
