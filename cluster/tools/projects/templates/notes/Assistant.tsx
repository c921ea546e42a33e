import type { MootMessage } from "moot-client/ai";
import { useMootChat } from "moot-client/ai/react";
import { useStatus } from "moot-client/react";
import { type KeyboardEvent, type MouseEvent, type SyntheticEvent, useEffect, useState } from "react";

import { client, type NoteDocument, personOf } from "./client";

const textOf = ({ parts }: MootMessage) => parts.map((part) => (part.type === "text" ? part.text : "")).join("");

/** Says what is missing from a reply that has ended, if anything. */
function markOf(message: MootMessage | undefined) {
  const { status, error } = message?.metadata ?? {};
  if (message?.role !== "assistant" || status === "streaming") return "";
  if (status === "stopped") return "Stopped.";
  return error || (textOf(message).trim() ? "" : "The reply is empty.");
}

/** Stop and Retry replace each other, so the second click of a double click would undo the first. */
const onFirstClick = (act: () => unknown) => (event: MouseEvent) => event.detail < 2 && act();

function submitOnEnter(event: KeyboardEvent<HTMLTextAreaElement>) {
  if (event.key !== "Enter" || event.shiftKey || event.nativeEvent.isComposing) return;
  event.preventDefault();
  event.currentTarget.form?.requestSubmit();
}

/** The note's conversation. All members see the same reply as it streams. */
export default function Assistant({ note, editable }: { note: NoteDocument; editable: boolean }) {
  const { messages, status, ask, retry, stop, problem, isPending } = useMootChat(note); // the AI SDK's useChat, backed by the document
  const isOffline = useStatus(client).status === "offline";
  const isReplying = status === "submitted" || status === "streaming";
  const [draft, setDraft] = useState("");
  useEffect(() => {
    const source = {};
    client.markUnsaved(source, draft !== "");
    return () => client.markUnsaved(source, false);
  }, [draft]);

  async function send(event: SyntheticEvent) {
    event.preventDefault();
    const isStored = await ask(draft);
    if (isStored) setDraft((now) => (now.startsWith(draft) ? now.slice(draft.length) : now)); // the user may have typed on
  }

  return (
    <aside>
      <h2>Assistant</h2>
      <div role="log" aria-busy={isReplying} tabIndex={0}>
        <ol>
          {messages.map((message) => (
            <li key={message.id} className={message.role}>
              {message.role === "user" && message.metadata && <small>{personOf(note, message.metadata.author).name}</small>}
              {textOf(message)}
              {markOf(message) && <em>{markOf(message)}</em>}
            </li>
          ))}
        </ol>
      </div>
      {editable && isReplying && <button onClick={onFirstClick(stop)}>Stop</button>}
      {editable && markOf(messages.at(-1)) && <button onClick={onFirstClick(retry)} disabled={isPending || isOffline}>Retry</button>}
      <p role="alert">{problem}</p>
      {editable && (
        <form onSubmit={send}>
          <textarea
            aria-label="Message"
            placeholder="Ask about this note"
            required
            value={draft}
            onChange={({ target }) => setDraft(target.value)}
            onKeyDown={submitOnEnter}
          />
          <button className="primary" disabled={isReplying || isPending}>{isPending ? "Sending…" : "Ask"}</button>
        </form>
      )}
    </aside>
  );
}
