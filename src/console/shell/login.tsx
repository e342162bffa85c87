import { useLayoutEffect, useRef, useState } from 'preact/hooks'
import { TextField } from '../components/field.tsx'
import { Form, SubmitButton } from '../components/form.tsx'
import { Notice } from '../components/notice.tsx'
import { Segments } from '../components/segments.tsx'
import { basicAuthorization, logIn } from '../state/session.ts'
import { Brand } from './brand.tsx'

const methods = { password: 'Password', token: 'Token' }

export function Login({ reason }: { reason: string | undefined }) {
  const main = useRef<HTMLElement>(null)
  const [method, setMethod] = useState<keyof typeof methods>('password')
  const submit = (): Promise<void> => {
    const {
      name = '',
      password = '',
      token,
    } = Object.fromEntries(new FormData(main.current!.querySelector('form')!)) as Record<string, string>
    return logIn(token === undefined ? basicAuthorization(name.trim(), password) : `Bearer ${encodeURI(token.trim())}`)
  }
  useLayoutEffect(() => {
    document.title = 'Log in · Sunwise'
    main.current?.querySelector('input')?.focus()
  }, [method])
  return (
    <main ref={main} class="centered">
      <Brand />
      <Form isDisposable class="login card stack" onSubmit={submit} buttons={<SubmitButton>Log in</SubmitButton>}>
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
      </Form>
      <p class="muted">The console has the same users as the API.</p>
    </main>
  )
}
