/** The theme follows the system until the user chooses the other one. */
import { Shared } from './shared.ts'

const storageKey = 'sunwise.theme'
const system = matchMedia('(prefers-color-scheme: dark)')
const systemTheme = (): string => (system.matches ? 'dark' : 'light')

export const theme = new Shared('light')

function applyTheme(): void {
  theme.set(localStorage.getItem(storageKey) ?? systemTheme())
  document.documentElement.style.colorScheme = theme.value
}

export function toggleTheme(): void {
  const next = theme.value === 'dark' ? 'light' : 'dark'
  if (next === systemTheme()) localStorage.removeItem(storageKey)
  else localStorage.setItem(storageKey, next)
  applyTheme()
}

system.addEventListener('change', applyTheme)
applyTheme()
