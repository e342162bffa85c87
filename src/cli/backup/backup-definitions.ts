/** Declares the commands of `backup`. */
import { oneSite } from '../data/data-definitions.ts'
import { admin, local } from '../definition.ts'

const choice = (otherwise: string) => ({
  '--number <number>': `number of the backup in "backup list" (default: ${otherwise})`,
  '--increment <file>': 'an increment of the full backup that the path names',
})
const paths = 'The path is a directory of backups, a file, or "-" for standard input'

export const backupCommands = {
  backupCreate: admin(
    'create <directory>',
    'add a backup of all buckets and users to a directory. With "-", write it to standard output',
    {
      '--keep <count>':
        'keep this many backups, and remove older ones once the new one is read back (default: keep all)',
      '--incremental': 'save only what has changed since the last full backup in the directory, if that pays',
      '--full': 'make a full backup that later increments build on, even with --incremental',
      '--inventory <file>': 'with "-": also write an inventory of the keys, for a later --since',
      '--since <file>': 'with "-": save only what has changed since the full backup that wrote this inventory',
      ...oneSite,
    },
  ),
  checkInventory: admin(
    'check-inventory <file>',
    'check that the inventory of a backup to "-" is intact, and of this store',
  ),
  backupList: local('list <directory>', 'list the backups in a directory'),
  backupVerify: local('verify <path>', `check backups for damage. ${paths}`, choice('all')),
  backupRestore: admin('restore <path>', `restore a backup into a running cluster or server. ${paths}`, {
    ...choice('the latest'),
    '--overwrite':
      'restore although the store has keys: replace those of the backup, and delete those that its increment deletes',
    '--users': 'restore users and tokens even if this store may have removed them since the backup',
    '--no-users': 'leave out users and tokens',
    '--salvage': 'restore the intact parts of a damaged backup, name what is lost, and then exit with 1',
  }),
  backupExport: local(
    'export <path> <bucket>',
    `print one bucket of a backup in the format of "export". ${paths}`,
    choice('the latest'),
  ),
}
