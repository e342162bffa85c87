/** Declares the commands for keys and buckets. */
import { levelNames } from '../../model/names.ts'
import { admin, client, clientSettings, definer } from '../definition.ts'

const levels = `${levelNames.join(', ')} or a number`
const readLevel = { '--r <level>': `replicas that must respond: ${levels}` }
const context = { '--context <context>': 'context of an earlier read. Only its values are replaced or deleted' }
const ifMatch = { '--if-match <etag>': 'change the key only if it has this etag. Needs a strong bucket' }
const idempotencyKey = { '--idempotency-key <text>': 'in a strong bucket, a repeat with the same text counts once' }
const key64 = { '--key64': 'the keys are in base64url, for keys that are not text' }
export const oneSite = {
  '--one-site': 'read a majority in one site only. Recent writes of other sites may be missing, also in strong buckets',
}

const keyed = definer(clientSettings, key64)
const write = definer(clientSettings, {
  ...key64,
  '--w <level>': `replicas that must confirm: ${levels}`,
  '--durability <level>': 'when a replica confirms: sync, interval or os',
})
const ranged = definer(clientSettings, {
  ...key64,
  '--gt <key>': 'only keys after this one. Each bound needs a prefix with a {tag}',
  '--gte <key>': 'only keys from this one on',
  '--lt <key>': 'only keys before this one',
  '--lte <key>': 'only keys up to this one',
})

export const dataCommands = {
  get: keyed('get <key>', 'print a value', {
    '--all': 'print all values of the key, as JSON. A key with siblings needs this',
    ...readLevel,
  }),
  put: write('put|set <key> [value]', 'write a value. Use - to read it from standard input', {
    '-f, --file <file>': 'read the value from a file',
    '--ttl <duration>': 'time until the value expires, such as 30s or 7d, or none',
    '--expires-at <time>': 'when the value expires, such as 2030-01-31T12:00:00Z',
    '--content-type <type>': 'content type of the value. Default: text for an argument, else bytes',
    ...context,
    ...ifMatch,
    '--if-none-match': 'write only if the key has no value. Needs a strong bucket',
    ...idempotencyKey,
  }),
  delete: write('delete|del <key>', 'delete a key', {
    '--prefix': 'delete all keys that begin with this key, and print their number',
    '--all': 'with --prefix, allow the empty prefix',
    ...context,
    ...ifMatch,
    ...idempotencyKey,
  }),
  touch: write('touch <key>', 'give a key of a strong or merging bucket a new time to live', {
    '--ttl <duration>': { help: 'time until the value expires, such as 30s or 7d, or none', isRequired: true },
    ...ifMatch,
    ...idempotencyKey,
  }),
  incr: write(
    'incr|increment <key> [by]',
    'add to an integer in a strong or merging bucket, and print the total. Default: 1',
    {
      '--min <integer>': 'fail instead of lowering the total below this. Needs a strong bucket',
      '--max <integer>': 'fail instead of raising the total above this. Needs a strong bucket',
      '--ttl <duration>': 'time until the key expires, if this command creates it',
      ...ifMatch,
      ...idempotencyKey,
    },
  ),
  edit: write('edit <key>', 'change a set or a map in a merging bucket, and print the new totals', {
    '--add <member>': { help: 'add a member to a set', repeats: true },
    '--set <field=value>': { help: 'set a field of a map', repeats: true },
    '--increment <field[=by]>': { help: 'add an integer to a field of a map. Default: 1', repeats: true },
    '--remove <name>': { help: 'remove a member or a field', repeats: true },
    '--ttl <duration>': 'time until the whole key expires, such as 30s or 7d, or none',
  }),
  transaction: client(
    'transaction|txn [file]',
    'apply a JSON array of operations to a strong bucket, all or none. Default: standard input',
    { '--idempotency-key <text>': 'a repeat with the same text counts once' },
  ),
  list: ranged('list|ls|keys [prefix]', 'list keys', {
    '--limit <count>': 'maximum number of keys',
    '--values': 'also print the values',
    ...readLevel,
    '--reverse': 'list the greatest key first. It needs a prefix with a {tag} too',
  }),
  count: ranged('count [prefix]', 'count keys', readLevel),
  watch: ranged('watch [prefix]', 'print the keys with a prefix, and then each change', {
    '--key': 'watch only the key that is exactly the argument',
    '--values': 'also print the values',
  }),
  import: client(
    'import <source>',
    'write records from a file, from standard input (-), or from redis://host:port/db. A file has CSV, TSV, JSON, or an export of DynamoDB, Consul or etcd, also in gzip',
    {
      '--key <template>':
        "how to build each key, such as 'user:<id>' or '{<user>}:<atMs:iso>'. The whole record is the value",
      '--key-field <names>':
        'field that contains the key, such as id or user.id, or two with a comma, instead of --key',
      '--numbers <columns>': 'columns of a CSV file that are numbers, comma-separated. Other cells stay text',
      '--decimal <mark>': 'decimal mark of those numbers: "," or ".". The other one may group the digits',
      '--trim': 'remove the white space around each cell of a CSV file',
      '--encoding <label>': 'encoding of a file without a byte order mark, such as windows-1252 (default: UTF-8)',
      '--ttl <duration>': 'time to live of the records that have no expiry of their own, or none',
      '--ttl-field <name>': 'field with the expiry of each record, in seconds since 1970',
      '--dry-run': 'check the whole input and show its first records, but write nothing',
      '--overwrite': 'import into a bucket that has keys, and replace those that are in the input',
      '--allow-loss': 'exit with 0 although data was skipped, lost its expiry or flags, or had a repeated key',
      '--skip <count>': 'records to skip at the beginning, to resume an import',
      '--cluster-hosts <hosts>': 'other hosts of a Redis Cluster that may be read, comma-separated',
      '--concurrency <count>': 'batches in progress at a time (default: 8)',
    },
  ),
  export: client('export <file>', 'write all records of a bucket to a file, as NDJSON. Use - for standard output', {
    '--prefix <prefix>': 'only keys with this prefix',
    '--inventory <file>': 'also write an inventory of the keys, for a later --since',
    '--since <file>': 'only keys that have changed or were deleted since this inventory was written',
    '--allow-empty': 'replace a file that has values although the bucket has no keys',
    '--allow-other-store': 'accept an inventory of another store, as after a restore into a new cluster',
    ...oneSite,
  }),
  bucketList: admin('list', 'list the buckets with their properties and estimated sizes'),
  bucketCreate: admin('create|put <name>', 'create a bucket, or change its properties', {
    '--consistency <kind>':
      'available (default), or strong for locks, counters and transactions. It cannot be changed later',
    '--r <level>': `replicas that must respond to a read: ${levels}`,
    '--w <level>': 'replicas that must confirm a write',
    '--conflict <kind>':
      'siblings (default) keeps concurrent writes, lww only the last one, and merge adds up counters, sets and maps. It cannot be changed later',
    '--durability <level>': 'when a write is acknowledged: sync, interval or os',
    '--server-durability': 'use the durability of the server again (default)',
    '--ttl <duration>': 'default time to live of values, or none',
    '--value-max <size>': 'maximum size of a value',
    '--non-atomic-multi': 'allow a Redis MULTI, MSET or RENAME that cannot be atomic, as across slots',
    '--no-non-atomic-multi': 'refuse such a command (default)',
    '--non-exclusive-nx':
      'allow SET NX in a merging bucket. It is not a lock: two clients can both win. Keep locks in a strong bucket',
    '--no-non-exclusive-nx': 'a merging bucket refuses SET NX (default)',
  }),
  bucketDelete: admin('delete|remove <name>', 'delete a bucket with all its keys', {
    '--yes': 'do not ask for confirmation',
  }),
}

export const editExamples = `
Repeat --add, --set, --increment and --remove for several changes. They apply together or not at all.

Examples:
  sunwise bucket create shop --conflict merge
  sunwise edit tags:7 --add red --add green --remove blue --bucket shop
  sunwise edit cart:ada --set note=gift --increment pear=2 --ttl 7d --bucket shop`
