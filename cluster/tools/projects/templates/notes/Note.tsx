import { useAttempt, useDocument, useDraft, useStatus } from "moot-client/react";
import type { MootProvider } from "moot-client/yjs";
import { lazy, Suspense, useEffect, useState, useSyncExternalStore } from "react";

import { client, newLinks, type NoteDocument, personOf } from "./client";
import { Editor } from "./Editor";
import { copyName } from "./storage";

const Assistant = lazy(() => import("./Assistant")); // the AI SDK is large, and the editor need not wait for it

/** Follows the link in the page's address, and then removes its code, so that only the Share buttons give access. */
async function join(note: NoteDocument) {
  if (!location.hash) return;
  await note.send("join", { code: location.hash.slice(1) });
  history.replaceState(null, "", location.pathname);
}

export function Note({ note, provider }: { note: NoteDocument; provider: MootProvider }) {
  const { view, error } = useDocument(note);
  const { saved } = useStatus(client); // while changes are unsaved, the status line has the provider's error
  const syncError = useSyncExternalStore((listener) => provider.on("error", listener), () => provider.error);
  const { attempt, problem, isPending } = useAttempt();
  useEffect(() => void attempt(() => join(note)), [note]);

  if (error) {
    const isMissing = error.reason === "UNKNOWN_DOCUMENT" || error.reason === "DOCUMENT_DELETED";
    return <p className="notice">{isMissing ? "This note does not exist." : error.message}</p>;
  }
  if (!view) return null;
  const role = view.members?.[client.principal];
  if (!role) return <p className="notice">{problem || (!location.hash && "Ask for a link to this note.")}</p>;

  const editable = role !== "reader";
  const others = Object.entries(view.members ?? {}).filter(([member]) => member !== client.principal);
  const remove = () =>
    confirm(`Delete “${view.title || "Untitled"}” for everyone?`) && attempt(() => note.delete().then(() => location.assign("/")));
  const revoke = (member: string) =>
    confirm(`Remove ${personOf(note, member).name}? The links that you have shared will stop working.`) &&
    attempt(() => note.send("revoke", { member, links: newLinks() }));
  return (
    <>
      <main>
        <header>
          <small>You are {personOf(note, client.principal).name}, {role}</small>
          {view.links && <ShareButtons codes={{ edit: view.links.editor, read: view.links.reader }} />}
          {role === "owner" && <button disabled={isPending} onClick={remove}>Delete note</button>}
        </header>
        <p role="alert">{problem || (saved && syncError?.message)}</p>
        {role === "owner" && others.length > 0 && (
          <details>
            <summary>Shared with {others.length}</summary>
            {others.map(([member, access]) => (
              <p key={member}>
                {personOf(note, member).name}, {access} <button disabled={isPending} onClick={() => revoke(member)}>Remove</button>
              </p>
            ))}
          </details>
        )}
        {view.partly_indexed && <small>This note is so long that search covers only its beginning.</small>}
        <Title note={note} editable={editable} />
        <Editor provider={provider} user={personOf(note, client.principal)} editable={editable} />
      </main>
      <Suspense fallback={<aside />}>
        <Assistant note={note} editable={editable} />
      </Suspense>
    </>
  );
}

function Title({ note, editable }: { note: NoteDocument; editable: boolean }) {
  const title = useDraft(note, { field: "title", channel: "rename", storageKey: copyName(note) });
  return (
    <>
      <textarea
        {...title.input}
        aria-label="Title"
        placeholder="Untitled"
        readOnly={!editable}
        onKeyDown={(event) => event.key === "Enter" && event.preventDefault()}
      />
      {title.differs && (
        <p className="choice">
          The saved title is “{title.stored}”. <button onClick={title.save}>Save mine</button> <button onClick={title.discard}>Discard mine</button>
        </p>
      )}
    </>
  );
}

function ShareButtons({ codes }: { codes: Record<string, string> }) {
  const [copied, setCopied] = useState("");
  return Object.entries(codes).map(([access, code]) => {
    const link = `${location.origin}${location.pathname}#${code}`;
    const copy = () => navigator.clipboard.writeText(link).then(() => setCopied(link), () => prompt("Copy this link", link));
    return <button key={access} onClick={copy} onBlur={() => setCopied("")}>{copied === link ? "Link copied" : `Share to ${access}`}</button>;
  });
}
