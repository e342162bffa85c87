/** Two sites with a slow link: what the link costs, and what happens without it. */

import { type Case, type Settings, scaled } from '../harness/case.ts'
import { warmUpLimitsOf } from '../harness/warm-up.ts'
import { inChild } from '../systems/child-process.ts'
import { roundTripMs, type SitesOptions } from '../systems/sunwise-sites.ts'

/** The nodes of both sites share this machine, so the rate is far below its peak. */
const perSecond = 200
/** For each site and each kind of bucket. Every write runs on all six nodes. */
const chartPerSecond = 10

const optionsOf = (settings: Settings): SitesOptions => ({
  directory: settings.directory,
  // Most of a smoke run is the start of the nodes.
  nodesPerSite: settings.isSmoke ? 1 : 3,
  keys: scaled(10_000, settings),
  perSecond,
  phaseMs: 10 * settings.roundMs,
  warmUp: warmUpLimitsOf(settings),
})

const sites = `Two sites of three nodes, ${roundTripMs} ms round trips.`
const load = `${perSecond} requests per second, half gets and half puts, at the default levels.`

const sitesLatency: Case = {
  name: 'sites-latency',
  title: 'Two sites: latency of get or put, whichever grows more than in one site',
  setup:
    `${sites} One site gets ${perSecond} gets per second, and then as many puts. The other runs at the lowest CPU ` +
    'priority with its files in memory, because all nodes share one machine.',
  unit: 'x normal p99',
  estimatedSeconds: 250,
  limit: 1.5,
  sunwise: (settings) => inChild('sunwise-sites', 'latency', optionsOf(settings)),
  baselines: [],
}

const sitesLoss: Case = {
  name: 'sites-loss',
  title: 'Two sites: a network partition, and then the loss of a site',
  setup: `${sites} ${load} After a partition of 15 s, the home site is killed, and the other continues for 15 s.`,
  unit: 'failed requests',
  estimatedSeconds: 160,
  startsEmpty: true,
  runsOnce: true,
  limit: 0,
  sunwise: (settings) => inChild('sunwise-sites', 'partitionAndLoss', optionsOf(settings)),
  baselines: [],
}

const sitesPartition: Case = {
  name: 'sites-partition',
  title: 'Two sites: writes before, during and after a network partition',
  setup:
    `${sites} Each site gets ${chartPerSecond} writes per second over HTTP for each kind of bucket, and none is retried. ` +
    'The partition lasts 20 s, as do the phases before and after it.',
  unit: 'failed requests',
  estimatedSeconds: 180,
  startsEmpty: true,
  runsOnce: true,
  limit: 0,
  sunwise: (settings) =>
    inChild('sunwise-sites', 'writesAroundPartition', {
      ...optionsOf(settings),
      perSecond: chartPerSecond,
      partitionMs: settings.durationMs ?? 40 * settings.roundMs,
    }),
  baselines: [],
}

const sitesLastNode: Case = {
  name: 'sites-last-node',
  title: 'Two sites: the last node of a site',
  setup: `${sites} Two nodes of a site are killed. From 2 s later, the third gets ${load}`,
  unit: 'failed requests',
  estimatedSeconds: 130,
  startsEmpty: true,
  runsOnce: true,
  limit: 0,
  sunwise: (settings) => inChild('sunwise-sites', 'lastNode', optionsOf(settings)),
  baselines: [],
}

const sitesStrong: Case = {
  name: 'sites-strong',
  title: 'Two sites: whole round trips within the p99 of a strong increment at home',
  setup: `${sites} 100 increments per second, half of them of new keys.`,
  unit: 'round trips',
  estimatedSeconds: 100,
  limit: 0,
  metricLimits: { 'round trips from the other site': 1 },
  sunwise: (settings) => inChild('sunwise-sites', 'strongIncrements', { ...optionsOf(settings), perSecond: 100 }),
  baselines: [],
}

export const sitesCases: readonly Case[] = [sitesLatency, sitesLoss, sitesPartition, sitesLastNode, sitesStrong]
