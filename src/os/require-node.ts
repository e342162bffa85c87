/**
 * Throws BAD_CONFIG if this Node is not supported. Entry points of the library import this file
 * first, before any code that needs a newer Node.
 */
import { SunwiseError } from '../base/errors.ts'
import { nodeProblem } from './node-version.ts'

if (nodeProblem !== undefined) throw new SunwiseError('BAD_CONFIG', nodeProblem)
