/** The least that Node needs to copy a file to another machine: read, checksum, send, write and sync. */
import { once } from 'node:events'
import { closeSync, fdatasyncSync, openSync, readSync, rmSync, writeSync } from 'node:fs'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import { join } from 'node:path'
import { crc32 } from 'node:zlib'
import { SeededRandom } from '../../src/base/seeded-random.ts'

const portionBytes = 2 ** 20
const syncBytes = 16 * 2 ** 20

/** Sends a file, and returns its checksum. */
async function send(path: string, socket: Socket): Promise<number> {
  const file = openSync(path, 'r')
  const portion = Buffer.alloc(portionBytes)
  let checksum = 0
  for (let read = readSync(file, portion); read > 0; read = readSync(file, portion)) {
    checksum = crc32(portion.subarray(0, read), checksum)
    await new Promise((resolve) => socket.write(portion.subarray(0, read), resolve))
  }
  socket.end()
  closeSync(file)
  return checksum
}

/** Writes all that arrives at a port to a file, and returns its checksum. */
async function receive(port: number, path: string): Promise<number> {
  const file = openSync(path, 'w')
  const buffer = Buffer.alloc(portionBytes)
  let checksum = 0
  let unsyncedBytes = 0
  const callback = (bytes: number): boolean => {
    checksum = crc32(buffer.subarray(0, bytes), checksum)
    unsyncedBytes += writeSync(file, buffer, 0, bytes)
    if (unsyncedBytes < syncBytes) return true
    unsyncedBytes = 0
    fdatasyncSync(file)
    return true
  }
  await once(connect({ host: '127.0.0.1', port, onread: { buffer, callback } }), 'close')
  fdatasyncSync(file)
  closeSync(file)
  return checksum
}

/** Copies a cached file of about `bytes` over loopback. Returns the CPU seconds per GB of both ends. */
export async function plainCopySecondsPerGb(directory: string, bytes: number): Promise<number> {
  const [source, target] = [join(directory, 'plain-source'), join(directory, 'plain-target')]
  const portion = Buffer.alloc(portionBytes)
  new SeededRandom('copy').fill(portion)
  const file = openSync(source, 'w')
  let written = 0
  while (written < bytes) written += writeSync(file, portion)
  fdatasyncSync(file)
  closeSync(file)

  const server = createServer().listen(0, '127.0.0.1')
  await once(server, 'listening')
  const before = process.cpuUsage()
  const [sent, received] = await Promise.all([
    once(server, 'connection').then(([socket]) => send(source, socket)),
    receive((server.address() as AddressInfo).port, target),
  ])
  const { user, system } = process.cpuUsage(before)
  server.close()
  for (const path of [source, target]) rmSync(path)
  if (sent !== received) throw new Error('The plain copy differs from its source')
  return (1000 * (user + system)) / written
}
