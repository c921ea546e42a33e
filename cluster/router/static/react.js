// React hooks for the browser client: `import { useStatus } from "moot-client/react"`. react.d.ts documents them.

import { useEffect, useMemo, useReducer, useState, useSyncExternalStore } from "react";

/** Returns a member of a client or a document, and renders the component again when it changes. */
function useMember(source, name) {
  const read = () => source[name];
  return useSyncExternalStore(source.subscribe, read, read);
}

export function useStatus(client) {
  return {
    status: useMember(client, "status"),
    saved: useMember(client, "saved"),
    error: useMember(client, "error"),
    text: useMember(client, "statusText"),
  };
}

export function useDocument(document) {
  return { view: useMember(document, "view"), error: useMember(document, "error") };
}

export function useAttempt(subject) {
  const [, render] = useReducer((renders) => renders + 1, 0);
  // Not React state: the second click of a double click may come before the next render.
  const [calls] = useState({ isPending: false });
  const outcome = useMemo(() => ({ subject, problem: "" }), [subject]);
  async function attempt(call) {
    if (calls.isPending) return false;
    calls.isPending = true;
    outcome.problem = "";
    render();
    try {
      await call();
      return true;
    } catch (error) {
      outcome.problem = error?.message || String(error);
      return false;
    } finally {
      calls.isPending = false;
      render();
    }
  }
  return { attempt, problem: outcome.problem, isPending: calls.isPending };
}

export function useNow(client, intervalMs = 250) {
  const [, render] = useReducer((renders) => renders + 1, 0);
  useEffect(() => {
    const timer = setInterval(render, intervalMs);
    return () => clearInterval(timer);
  }, [intervalMs]);
  return client.now(); // a stored time would be older than a deadline that has just arrived, so 10 s would first show as 11
}
