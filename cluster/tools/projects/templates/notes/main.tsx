import { useStatus } from "moot-client/react";
import { MootProvider } from "moot-client/yjs";
import { StrictMode } from "react";
import { createRoot } from "react-dom/client";
import { Doc } from "yjs";

import { client, noteOf } from "./client";
import { Library } from "./Library";
import { Note } from "./Note";
import { deleteCopiesOfOthers, keepCopy } from "./storage";

// Every route is served this page: / is the home page, /KEY is a note, and /KEY#CODE is a link to join it.
const key = location.pathname.split("/")[1];
const note = key ? noteOf(key) : undefined;
const provider = note && new MootProvider(note, new Doc());
if (provider) keepCopy(note, provider.doc);
deleteCopiesOfOthers();
addEventListener("hashchange", () => location.reload());

const Status = () => <span role="status">{useStatus(client).text}</span>;

createRoot(document.querySelector("#app")!).render(
  <StrictMode>
    <header>
      <h1><a href="/">{key ? "‹ All notes" : "Notes"}</a></h1>
      <Status />
    </header>
    <Library current={key} />
    {provider ? <Note note={note} provider={provider} /> : <p className="notice">Create a note, and share its link to write together.</p>}
  </StrictMode>,
);
