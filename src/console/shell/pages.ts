import type { FunctionComponent } from 'preact'
import type { IconName } from '../components/icon.tsx'
import { OverviewPage } from '../pages/overview/overview-page.tsx'
import { RingPage } from '../pages/ring/ring-page.tsx'

export type PageEntry = {
  /** The first part of the address. */
  readonly name: string
  readonly title: string
  readonly icon: IconName
  readonly component: FunctionComponent
  /** Whether the user can use the page. Default: every user can. */
  isOffered?(): boolean
}

/** The pages, in the order of the navigation. */
export const pages: readonly PageEntry[] = [
  { name: 'overview', title: 'Overview', icon: 'overview', component: OverviewPage },
  { name: 'ring', title: 'Ring', icon: 'ring', component: RingPage },
]
