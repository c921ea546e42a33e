import { useStatus } from "moot-client/react";
import { StrictMode } from "react";
import { createRoot } from "react-dom/client";

import { client, codeOf } from "./client";
import { Home } from "./Home";
import { Room } from "./Room";

// Every route is served this page: / is the home page, and /CODE is a room.
const code = codeOf(location.pathname.split("/")[1]);

// The second click of a double click would press whichever button has replaced the first.
addEventListener("click", (event) => event.detail > 1 && (event.preventDefault(), event.stopPropagation()), { capture: true });

function Status() {
  const { status, saved, text } = useStatus(client);
  return <p role="status" className={status}>{status === "connected" && saved ? "Connected" : text}</p>;
}

createRoot(document.querySelector("main")!).render(
  <StrictMode>
    <h1><a href="/">Snack Grab</a></h1>
    <Status />
    {code ? <Room code={code} /> : <Home />}
  </StrictMode>,
);
