import type { MootProvider } from "moot-client/yjs";
import { lazy, Suspense, useEffect, useState, useSyncExternalStore } from "react";

import { client, newLinks, type NoteDocument, personOf, useAttempt } from "./client";
import { Editor } from "./Editor";

const Assistant = lazy(() => import("./Assistant")); // the AI SDK is large, and the editor need not wait for it

/** Follows the link in the page's address, and then removes its code, so that only the Share buttons give access. */
async function join(note: NoteDocument) {
  if (!location.hash) return;
  await note.send("join", { code: location.hash.slice(1) });
  history.replaceState(null, "", location.pathname);
}

export function Note({ note, provider }: { note: NoteDocument; provider: MootProvider }) {
  const view = useSyncExternalStore(note.subscribe, () => note.view);
  const error = useSyncExternalStore(note.subscribe, () => note.error);
  const { attempt, problem } = useAttempt();
  useEffect(() => void attempt(join(note)), [note]);

  if (error) {
    const isMissing = error.reason === "UNKNOWN_DOCUMENT" || error.reason === "DOCUMENT_DELETED";
    return <p className="notice">{isMissing ? "This note does not exist." : error.message}</p>;
  }
  if (!view) return null;
  const role = view.members?.[client.principal];
  if (!role) return <p className="notice">{problem || (!location.hash && "Ask for a link to this note.")}</p>;

  const editable = role !== "reader";
  const remove = () => confirm("Delete this note for everyone?") && attempt(note.delete().then(() => location.assign("/")));
  const others = Object.entries(view.members ?? {}).filter(([member]) => member !== client.principal);
  const revoke = (member: string) =>
    confirm(`Remove ${personOf(member).name}? The links that you have shared will stop working.`) &&
    attempt(note.send("revoke", { member, links: newLinks() }));
  return (
    <>
      <main>
        <header>
          <SaveStatus provider={provider} />
          {view.links && <ShareButton label="Share to edit" code={view.links.editor} />}
          {view.links && <ShareButton label="Share to read" code={view.links.reader} />}
          {role === "owner" && <button onClick={remove}>Delete</button>}
        </header>
        {role === "owner" && others.length > 0 && (
          <details>
            <summary>Shared with {others.length}</summary>
            {others.map(([member, role]) => (
              <p key={member}>{personOf(member).name}, {role} <button onClick={() => revoke(member)}>Remove</button></p>
            ))}
          </details>
        )}
        <p role="alert">{problem}</p>
        {view.partly_indexed && <small>This note is so long that search covers only its beginning.</small>}
        <input
          key={view.title}
          aria-label="Title"
          placeholder="Untitled"
          defaultValue={view.title}
          maxLength={100}
          readOnly={!editable}
          onKeyDown={({ key, currentTarget }) => key === "Enter" && currentTarget.blur()}
          onBlur={({ target }) => target.value !== view.title && attempt(note.send("rename", { title: target.value }))}
        />
        <Editor provider={provider} editable={editable} />
      </main>
      <Suspense fallback={<aside />}>
        <Assistant note={note} editable={editable} />
      </Suspense>
    </>
  );
}

function SaveStatus({ provider }: { provider: MootProvider }) {
  const isOffline = useSyncExternalStore(client.subscribe, () => client.status === "offline");
  const text = useSyncExternalStore(
    (listener) => provider.on("change", listener),
    () => provider.error?.message ?? (provider.readOnly ? "Read only" : provider.saved ? "Saved" : "Saving…"),
  );
  return <span role="status">{isOffline ? "Offline" : text}</span>;
}

function ShareButton({ label, code }: { label: string; code: string }) {
  const [isCopied, setCopied] = useState(false);
  const copy = () => navigator.clipboard.writeText(`${location.origin}${location.pathname}#${code}`).then(() => setCopied(true));
  return <button onClick={copy} onBlur={() => setCopied(false)}>{isCopied ? "Link copied" : label}</button>;
}
