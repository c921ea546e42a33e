import { StrictMode } from "react";
import { createRoot } from "react-dom/client";

import { Home } from "./Home";
import { Room, Status } from "./Room";

// Every route is served this page: / is the home page, and /CODE is a room.
const code = location.pathname.split("/")[1].toUpperCase();

createRoot(document.querySelector("main")!).render(
  <StrictMode>
    <h1><a href="/">Snack Grab</a></h1>
    {code ? <Room code={code} /> : <Home />}
    <Status />
  </StrictMode>,
);
