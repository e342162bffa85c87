import { NodeRecord } from '../../src/node/data-directory/node-record.ts'
import { MetadataRegistry, type MetadataRegistryOptions } from '../../src/node/metadata-registry.ts'
import { SimCatalog } from '../sim/sim-catalog.ts'
import { testLog } from '../support/event-log.ts'

/** Returns the registry of a single node without threads. */
export function registryWith(options: Partial<MetadataRegistryOptions> = {}): MetadataRegistry {
  const registry: MetadataRegistry = new MetadataRegistry({
    record: new NodeRecord(new SimCatalog()),
    isMember: false,
    showETagBase: () => {},
    valueBytesMax: 2 ** 20,
    decide: (change) => registry.decideAlone(change),
    checkUsersAllowed: async () => {},
    changed: async () => {},
    logger: testLog(),
    ...options,
  })
  return registry
}
