/** The entry of the web console. README.md describes its folders. */
import { render } from 'preact'
import { App } from './shell/app.tsx'
import { dropRepeatedGestures } from './state/gestures.ts'
import { resumeSession } from './state/session.ts'

dropRepeatedGestures()
resumeSession()
render(<App />, document.getElementById('console')!)
