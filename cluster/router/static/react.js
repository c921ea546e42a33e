// React hooks for the browser client: `import { useStatus } from "moot-client/react"`. react.d.ts documents them.

import { useEffect, useMemo, useReducer, useState, useSyncExternalStore } from "react";
import { Draft } from "./draft.js";

/** Returns a member of a client, a document or a query, and renders the component again when it changes. */
function useMember(source, name) {
  const read = () => source[name];
  return useSyncExternalStore(source.subscribe, read, read);
}

/** Returns a function that renders the component again. */
const useRender = () => useReducer((renders) => renders + 1, 0)[1];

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

export function useQuery(query) {
  return {
    rows: useMember(query, "rows"),
    next: useMember(query, "next"),
    complete: useMember(query, "complete"),
    error: useMember(query, "error"),
  };
}

export function useDraft(document, { field, channel, storageKey }) {
  const render = useRender();
  const draft = useMemo(() => new Draft(document, { field, channel, storageKey }, render), [document, field, channel, storageKey, render]);
  useEffect(() => draft.open(), [draft]);
  return {
    input: {
      value: draft.value,
      onChange: ({ target }) => void draft.type(target.value),
      onFocus: () => draft.focus(true),
      onBlur: () => draft.focus(false),
    },
    stored: draft.stored,
    differs: draft.differs,
    save: () => void draft.type(draft.value),
    discard: () => draft.discard(),
  };
}

export function useAttempt(subject) {
  const render = useRender();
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
  const render = useRender();
  useEffect(() => {
    const timer = setInterval(render, intervalMs);
    return () => clearInterval(timer);
  }, [intervalMs, render]);
  return client.now(); // a stored time would be older than a deadline that has just arrived, so 10 s would first show as 11
}
