// The auction of docs/authoring/wasm.md, in JavaScript.

import { document, step } from "./moot.js";

export const handle = document((call) => {
  const { args, state, who } = call;
  if (call.is("construct")) {
    call.add("/title", args.title);
    call.effect({ do: "after", ms: 60000, call: "close" });
  }
  if (call.is("message", "bid")) {
    if (state.closed) return call.refuse("Closed");
    const bid = { bidder: who, cents: args.cents };
    if (who in state.bids) call.replace("/bids/" + step(who), bid);
    else call.add("/bids/" + step(who), bid);
  }
  if (call.is("alarm", "close")) call.replace("/closed", true);
  if (call.is("view", "highest")) return Math.max(0, ...Object.values(state.bids).map((bid) => bid.cents));
});
