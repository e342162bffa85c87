import { useLayoutEffect, useRef, useState } from 'preact/hooks'
import { Button } from '../components/button.tsx'
import { TextField } from '../components/field.tsx'
import { ErrorNotice, Notice } from '../components/notice.tsx'
import { Segments } from '../components/segments.tsx'
import { submitting, useAction } from '../state/requests.ts'
import { basicAuthorization, logIn } from '../state/session.ts'
import { Brand } from './brand.tsx'

const methods = { password: 'Password', token: 'Token' }

export function Login({ reason }: { reason: string | undefined }) {
  const form = useRef<HTMLFormElement>(null)
  const [method, setMethod] = useState<keyof typeof methods>('password')
  const submit = useAction(() => {
    const {
      name = '',
      password = '',
      token,
    } = Object.fromEntries(new FormData(form.current!)) as Record<string, string>
    return logIn(token === undefined ? basicAuthorization(name.trim(), password) : `Bearer ${encodeURI(token.trim())}`)
  })
  useLayoutEffect(() => {
    document.title = 'Log in · Sunwise'
    form.current?.querySelector('input')?.focus()
  }, [method])
  return (
    <main class="centered">
      <Brand />
      <form ref={form} class="login card stack" onSubmit={submitting(submit.run)}>
        <div>
          <h1>Log in</h1>
          <p class="muted">to the node at {location.host}</p>
        </div>
        {reason && <Notice>{reason}</Notice>}
        <Segments label="Method" options={methods} value={method} onChange={setMethod} />
        {method === 'password' ? (
          <>
            <TextField
              label="User name"
              name="name"
              autocomplete="username"
              autocapitalize="none"
              spellcheck={false}
              required
            />
            <TextField label="Password" name="password" type="password" autocomplete="current-password" required />
          </>
        ) : (
          <TextField label="Token" name="token" type="password" autocomplete="off" placeholder="sunwise_…" required />
        )}
        <ErrorNotice error={submit.error} />
        <Button type="submit" kind="primary" isBusy={submit.isBusy}>
          Log in
        </Button>
      </form>
      <p class="muted">The console has the same users as the API.</p>
    </main>
  )
}
