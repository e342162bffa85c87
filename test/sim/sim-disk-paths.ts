/** Finds the files and directories of a simulated disk by their paths. */
import assert from 'node:assert/strict'
import { ioError } from './sim-disk-calls.ts'
import type { DirectoryNode, FileNode, Node } from './sim-disk-nodes.ts'

export function nodeAt(root: DirectoryNode, action: string, path: string): Node | undefined {
  let node: Node | undefined = root
  for (const name of namesOf(path)) {
    if (node?.kind === 'file') throw ioError(action, path, 'ENOTDIR')
    node = node?.live.get(name)
  }
  return node
}

export function fileAt(root: DirectoryNode, action: string, path: string): FileNode {
  const node = nodeAt(root, action, path)
  if (node === undefined) throw ioError(action, path, 'ENOENT')
  if (node.kind === 'directory') throw ioError(action, path, 'EISDIR')
  return node
}

export function directoryAt(root: DirectoryNode, action: string, path: string): DirectoryNode {
  const node = nodeAt(root, action, path)
  if (node === undefined) throw ioError(action, path, 'ENOENT')
  if (node.kind === 'file') throw ioError(action, path, 'ENOTDIR')
  return node
}

export function parentAt(root: DirectoryNode, action: string, path: string): { directory: DirectoryNode; name: string }
export function parentAt(
  root: DirectoryNode,
  action: string,
  path: string,
  mayMiss: true,
): { directory: DirectoryNode | undefined; name: string }
export function parentAt(
  root: DirectoryNode,
  action: string,
  path: string,
  mayMiss = false,
): { directory: DirectoryNode | undefined; name: string } {
  const names = namesOf(path)
  const name = names.pop()
  assert.ok(name !== undefined, 'The root has no directory entry')
  const directory = nodeAt(root, action, names.join('/'))
  if (directory === undefined && mayMiss) return { directory, name }
  if (directory?.kind !== 'directory') throw ioError(action, path, directory === undefined ? 'ENOENT' : 'ENOTDIR')
  return { directory, name }
}

export function namesOf(path: string): string[] {
  if (path === '') return []
  const names = path.split('/')
  for (const name of names)
    assert.ok(name !== '' && name !== '.' && name !== '..', `"${path}" is not a path below the root`)
  return names
}
