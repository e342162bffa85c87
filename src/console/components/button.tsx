import type { ComponentChildren } from 'preact'
import { Icon, type IconName } from './icon.tsx'

type Props = {
  kind?: 'normal' | 'primary' | 'danger' | 'quiet'
  icon?: IconName
  /** The name of a button that shows only an icon. */
  label?: string
  type?: 'button' | 'submit'
  /** Tells a form which of its buttons was used. */
  value?: string
  isSmall?: boolean
  isBusy?: boolean
  disabled?: boolean
  onClick?: () => void
  children?: ComponentChildren
}

export function Button({ kind = 'normal', type = 'button', icon, label, isSmall, isBusy, children, ...rest }: Props) {
  const classes = `button ${kind}${isSmall ? ' small' : ''}${children === undefined ? ' square' : ''}`
  return (
    <button type={type} class={classes} aria-label={label} title={label} aria-busy={isBusy} {...rest}>
      {isBusy ? <span class="spinner" /> : icon && <Icon name={icon} />}
      {children}
    </button>
  )
}
