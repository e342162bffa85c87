/** The entry of the web console. README.md describes its folders. */
import { render } from 'preact'
import { App } from './shell/app.tsx'
import { resumeSession } from './state/session.ts'

resumeSession()
render(<App />, document.getElementById('console')!)
