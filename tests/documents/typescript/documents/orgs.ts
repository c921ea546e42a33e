// An organization that shares its policies with tickets.ts.

import { anyone, document, list, principal } from "moot-client/document";

export const org = document({ gate: anyone, state: { agents: list(principal), members: list(principal) } });
export const is_agent = org.policy((doc, who) => doc.agents.includes(who), { sharedWith: "tickets" });
export const is_member = org.policy((doc, who) => doc.members.includes(who), { sharedWith: ["tickets"] });

export const employ = org.message({
  args: { agents: list(principal), members: list(principal) },
  run(doc, ctx, { agents, members }) {
    doc.agents = agents;
    doc.members = members;
  },
});
