import { connect, type Live } from "moot-client";
import { useState, useSyncExternalStore } from "react";

import type * as module from "../template"; // only types: the document's code stays on the server

export const client = connect({ guest: true });

export const roomOf = (code: string): Live<typeof module> => client.document(`template/${code}`);

/** Watches a room. `view` is undefined until it arrives, and `error` is set if the room cannot be watched. */
export function useRoom(code: string) {
  const room = roomOf(code);
  const view = useSyncExternalStore(room.subscribe, () => room.view);
  const error = useSyncExternalStore(room.subscribe, () => room.error);
  return { room, view, error };
}

/** `attempt` awaits a call, and `problem` is the reason why the last one failed, such as the text of a refusal. */
export function useAttempt() {
  const [problem, setProblem] = useState("");
  const attempt = (call: Promise<unknown>) => call.then(() => setProblem(""), (error: Error) => setProblem(error.message));
  return { attempt, problem };
}
