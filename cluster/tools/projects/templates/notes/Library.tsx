import type { IndexRow } from "moot-client";
import { useAttempt, useQuery } from "moot-client/react";
import { useState } from "react";

import { client, newLinks, noteOf, SPACE } from "./client";

type Row = IndexRow<{ title: string; changed: string }>;

async function createNote() {
  const key = crypto.randomUUID();
  await noteOf(key).create({ links: newLinks() });
  location.assign(`/${key}`);
}

/** The user's notes, most recently changed first. A search lists the best matches first. */
export function Library({ current }: { current: string }) {
  const [text, setText] = useState("");
  const { attempt, problem, isPending } = useAttempt();
  return (
    <nav className={current && "sidebar"}>
      {/* `detail` counts the clicks. The second of a double click may come after the note is created. */}
      <button className="primary" disabled={isPending} onClick={({ detail }) => detail < 2 && attempt(createNote)}>New note</button>
      <p role="alert">{problem}</p>
      <input type="search" aria-label="Search" placeholder="Search" value={text} onChange={({ target }) => setText(target.value)} />
      <Page key={text} text={text} current={current} />
    </nav>
  );
}

/** One page of the notes that have all the words of `text`, and the following pages on request. */
function Page({ text, current, after }: { text: string; current: string; after?: string }) {
  const where = { words: `${text}*` }; // the asterisk makes the last word a prefix
  const { rows, next, complete, error } = useQuery(client.query<Row[]>(SPACE, "Library/mine", { where, reverse: true, after }));
  const [isContinued, setContinued] = useState(false);
  if (error) return <p role="alert">{error.message}</p>;
  return (
    <>
      {complete === false && !after && <small>Some notes may be missing for a moment.</small>}
      {text && rows?.length === 0 && !after && !next && <small>No notes found</small>}
      {rows?.map(({ document: key, value }) => (
        <a key={key} href={`/${key}`} aria-current={key === current && "page"}>
          {value.title.trim() || "Untitled"}
          <small>{new Date(value.changed).toLocaleString([], { dateStyle: "medium", timeStyle: "short" })}</small>
        </a>
      ))}
      {next && !isContinued && <button onClick={() => setContinued(true)}>More notes</button>}
      {next && isContinued && <Page text={text} current={current} after={next} />}
    </>
  );
}
