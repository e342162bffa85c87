/** Renders the Helm chart, and fills in what Kubernetes would. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { join } from 'node:path'
import { lacksProgram } from '../support/facilities.ts'
import { at, documentsOf, imageEnvironment, list, mapping, root, word, type Yaml } from './deploy-files.ts'

export const chart = join(root, 'deploy', 'helm', 'sunwise')

export const needsHelm = { skip: lacksProgram('helm') }

/** Returns the output of helm. Throws an error with its message if it fails. */
export const helm = (...words: string[]): string => execFileSync('helm', words, { encoding: 'utf8', stdio: 'pipe' })

/** The objects of one release. */
export class Release {
  readonly objects: readonly Yaml[]

  constructor(manifests: string) {
    this.objects = documentsOf(manifests)
  }

  all(kind: string): Yaml[] {
    return this.objects.filter((object) => at(object, 'kind') === kind)
  }

  one(kind: string): Yaml {
    assert.equal(this.all(kind).length, 1, `There is one ${kind}`)
    return this.all(kind)[0]
  }

  templateOf(kind: 'StatefulSet' | 'Job' | 'CronJob'): Yaml {
    return at(this.one(kind), 'spec', ...(kind === 'CronJob' ? ['jobTemplate', 'spec'] : []), 'template')
  }

  podOf(kind: 'StatefulSet' | 'Job' | 'CronJob'): Yaml {
    return at(this.templateOf(kind), 'spec')
  }
}

/** Returns a copy of the pod for each of its containers, with only that one. Init containers come first. */
export function splitPod(pod: Yaml): Yaml[] {
  const containers = [...((at(pod, 'initContainers') as Yaml[] | undefined) ?? []), ...list(pod, 'containers')]
  return containers.map((container) => ({ ...mapping(pod), containers: [container] }))
}

/** Returns the variables of the container in one pod. */
export function environmentOf(pod: Yaml, name: string, zone = ''): Record<string, string> {
  const known: Record<string, string> = {}
  const fields: Record<string, string> = {
    'metadata.name': name,
    "metadata.labels['topology.kubernetes.io/zone']": zone,
  }
  for (const variable of list(pod, 'containers', 0, 'env')) {
    const field = at(variable, 'valueFrom', 'fieldRef', 'fieldPath')
    const value = typeof field === 'string' ? fields[field] : expanded(word(variable, 'value'), known)
    assert.ok(value !== undefined, `${field} is a field of the downward API`)
    known[word(variable, 'name')] = value
  }
  return { ...imageEnvironment, ...known }
}

/** Kubernetes replaces `$(NAME)` and `$$` in commands and variables. It ignores the image's variables. */
export function expanded(text: string, variables: Readonly<Record<string, string>>): string {
  return text.replaceAll(/\$\$|\$\((\w+)\)/g, (match, name?: string) =>
    name === undefined ? '$' : (variables[name] ?? match),
  )
}
