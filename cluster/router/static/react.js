// React hooks for the browser client: `import { useNow } from "moot-client/react"`.

import { useEffect, useReducer } from "react";

/** Returns `client.now()`, and renders the component again at each interval. */
export function useNow(client, intervalMs = 250) {
  const [, render] = useReducer((renders) => renders + 1, 0);
  useEffect(() => {
    const timer = setInterval(render, intervalMs);
    return () => clearInterval(timer);
  }, [intervalMs]);
  return client.now(); // a stored time would be older than a deadline that has just arrived, so 10 s would first show as 11
}
