import { useMootChat } from "moot-client/ai/react";

import { type NoteDocument, personOf } from "./client";

/** The note's conversation. All members see the same reply as it streams. */
export default function Assistant({ note, editable }: { note: NoteDocument; editable: boolean }) {
  const { messages, sendMessage, status, stop, error } = useMootChat(note); // the AI SDK's useChat, backed by the document
  const isReplying = status === "submitted" || status === "streaming";
  return (
    <aside>
      <h2>Assistant</h2>
      <div role="log" aria-busy={isReplying}>
        <ol>
          {messages.map(({ id, role, parts, metadata }) => (
            <li key={id} className={role}>
              {role === "user" && metadata && <small>{personOf(note, metadata.author).name}</small>}
              {parts.map((part) => part.type === "text" && part.text)}
            </li>
          ))}
        </ol>
      </div>
      <p role="alert">{error?.message}</p>
      {editable && (
        <form action={(form) => void sendMessage({ text: String(form.get("text")) })}>
          <input name="text" aria-label="Message" placeholder="Ask about this note" autoComplete="off" required />
          {isReplying && <button type="button" onClick={stop}>Stop</button>}
          <button className="primary" disabled={isReplying}>Ask</button>
        </form>
      )}
    </aside>
  );
}
