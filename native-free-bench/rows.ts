/** All rows in the order in which they are measured and reported. */
import type { Row, Size } from './case.ts'
import { row as e1a } from './rows/e1a.ts'
import { row as e1b } from './rows/e1b.ts'
import { row as e2 } from './rows/e2.ts'
import { row as e3 } from './rows/e3.ts'
import { row as e4 } from './rows/e4.ts'
import { row as e5 } from './rows/e5.ts'
import { row as e6 } from './rows/e6.ts'
import { row as e7 } from './rows/e7.ts'
import { row as e8 } from './rows/e8.ts'
import { row as e9 } from './rows/e9.ts'
import { row as h1 } from './rows/h1.ts'
import { row as h2 } from './rows/h2.ts'
import { row as h3 } from './rows/h3.ts'
import { row as l1 } from './rows/l1.ts'
import { row as l2 } from './rows/l2.ts'
import { row as m1 } from './rows/m1.ts'
import { row as q1 } from './rows/q1.ts'
import { row as q2 } from './rows/q2.ts'
import { row as q3 } from './rows/q3.ts'
import { row as q4 } from './rows/q4.ts'
import { row as q5 } from './rows/q5.ts'
import { row as q6 } from './rows/q6.ts'
import { row as r1 } from './rows/r1.ts'
import { row as t1 } from './rows/t1.ts'
import { row as t2 } from './rows/t2.ts'

export const rows: readonly Row[] = [
  e1a,
  e1b,
  e2,
  e3,
  e4,
  e5,
  e6,
  e7,
  e8,
  e9,
  t1,
  t2,
  h1,
  h2,
  h3,
  r1,
  q1,
  q2,
  q3,
  q4,
  q5,
  q6,
  l1,
  l2,
  m1,
]

export const sizes: Record<Size['mode'], Omit<Size, 'scratch' | 'mode'>> = {
  smoke: {
    roundMs: 20,
    keySets: [500],
    writtenKeys: 500,
    tableKeys: [50_000],
    servedKeys: 500,
    connections: 4,
    threads: [1, 2],
  },
  default: {
    roundMs: 500,
    keySets: [10_000, 1_000_000],
    writtenKeys: 200_000,
    tableKeys: [2_000_000],
    servedKeys: 10_000,
    connections: 64,
    threads: [1, 2],
  },
  full: {
    roundMs: 1000,
    keySets: [10_000, 1_000_000, 10_000_000],
    writtenKeys: 1_000_000,
    tableKeys: [5_000_000, 20_000_000],
    servedKeys: 10_000,
    connections: 64,
    threads: [1, 2],
  },
}

/** Returns the rows whose names begin with one of `names`, or all rows. */
export function chosenRows(names: readonly string[]): readonly Row[] {
  for (const name of names) {
    if (!rows.some((row) => matches(row, name))) throw new Error(`There is no row ${name}`)
  }
  return names.length === 0 ? rows : rows.filter((row) => names.some((name) => matches(row, name)))
}

const matches = (row: Row, name: string): boolean => row.name.toLowerCase().startsWith(name.toLowerCase())
