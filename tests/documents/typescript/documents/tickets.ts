// A ticket that uses the policies of its organization, like the one in tests/node/core/roles/help_desk.py.

import { anyone, bool, document, policyOf, principal, refusal, space, str, type Principal } from "moot-client/document";
import * as orgs from "./orgs";

export const NotAllowed = refusal("Only members may open tickets.");
export const isAgent = policyOf(orgs.is_agent, { key: "org" });
export const isMember = policyOf(space("orgs").policy("is_member"), { key: "org" });

export const ticket = document({
  gate: (doc, who) => who === doc.customer || isAgent(doc, who),
  state: { org: str, customer: principal, said: str.default(""), notes: str.default("") },
  visible: { org: anyone, customer: anyone, said: anyone, notes: isAgent },
});

export const open = ticket.construct({
  args: { org: str, text: str },
  run(doc, ctx, { org, text }) {
    doc.org = org;
    doc.customer = ctx.sender;
    if (!isMember(doc, ctx.sender)) throw new NotAllowed();
    doc.said = text;
  },
});

export const say = ticket.message({ args: { text: str }, run(doc, ctx, { text }) { doc.said += text; } });
export const note = ticket.message({ args: { text: str }, allow: isAgent, run(doc, ctx, { text }) { doc.notes += text; } });

function isOutsider(doc: { org: string }, who: Principal) {
  try {
    return !isAgent(doc, who);
  } catch {
    return true;
  }
}
export const check = ticket.message({ args: { who: principal }, returns: bool, run: (doc, ctx, { who }) => isOutsider(doc, who) });

/** The build cannot tell that the returned function reads a role. */
const asking = (role: typeof isAgent) => (doc: { org: string }, ctx: { sender: Principal }) => role(doc, ctx.sender);
export const amMember = ticket.message({ returns: bool, run: asking(isMember) });
