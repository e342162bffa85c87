/** A preload that makes every thread refuse SO_REUSEPORT, as Node does on macOS. */
import { type ListenOptions, Server } from 'node:net'
import { preloadInAllThreads } from '../../support/all-threads.ts'

preloadInAllThreads(import.meta.url)

Server.prototype.listen = new Proxy(Server.prototype.listen, {
  apply(listen, server: Server, args: [ListenOptions?]) {
    if (args[0]?.reusePort !== true) return Reflect.apply(listen, server, args)
    process.nextTick(() => server.emit('error', Object.assign(new Error('listen ENOTSUP'), { code: 'ENOTSUP' })))
    return server
  },
})
