// Type declarations for react.js.

/**
 * Returns the cluster's time in Unix milliseconds, for countdowns.
 * @param intervalMs How often the component renders again. Default: 250.
 */
export function useNow(client: { now(): number }, intervalMs?: number): number;
