// An OpenID Connect provider with one user, Ann, who is in 200 groups and needs no password.
// Usage: node provider.mjs ISSUER CERTIFICATE KEY PAGE_ORIGIN...
import { generateKeyPairSync, randomUUID } from "node:crypto";
import { readFileSync } from "node:fs";
import { createServer } from "node:https";
import Provider from "oidc-provider";

const [issuer, certificate, key, ...origins] = process.argv.slice(2);
const [accountId, clientId] = ["ann", "notes"];
const claims = { sub: accountId, groups: Array.from({ length: 200 }, () => randomUUID()) };

const provider = new Provider(issuer, {
  clients: [
    {
      client_id: clientId,
      token_endpoint_auth_method: "none",
      grant_types: ["authorization_code", "refresh_token"],
      redirect_uris: origins.map((origin) => `${origin}/-/login`),
    },
  ],
  claims: { openid: Object.keys(claims) },
  findAccount: () => ({ accountId, claims: () => claims }),
  clientBasedCORS: (_context, origin) => origins.includes(origin),
  issueRefreshToken: () => true,
  // Otherwise a new login in one tab would invalidate the refresh token of the other.
  expiresWithSession: () => false,
  // Shorter than the test, so that connected clients must renew their tokens.
  ttl: { IdToken: 60, AccessToken: 60 },
  jwks: { keys: [generateKeyPairSync("rsa", { modulusLength: 2048 }).privateKey.export({ format: "jwk" })] },
  cookies: { keys: [randomUUID()] },
  features: { devInteractions: { enabled: false } },
  renderError: (context, error) => (context.body = error),
});

async function logIn(request, response) {
  const grant = new provider.Grant({ accountId, clientId });
  grant.addOIDCScope("openid");
  await provider.interactionFinished(request, response, { login: { accountId }, consent: { grantId: await grant.save() } });
}

/** Issues Ann's ID token to a program that has no browser. */
async function issueToken(response) {
  const token = new provider.IdToken(claims, { client: await provider.Client.find(clientId) });
  token.scope = "openid";
  response.end(await token.issue({ use: "idtoken" }));
}

const serveProtocol = provider.callback();
createServer({ cert: readFileSync(certificate), key: readFileSync(key) }, (request, response) => {
  if (request.url.startsWith("/interaction/")) return logIn(request, response);
  if (request.url === "/id-token") return issueToken(response);
  return serveProtocol(request, response);
}).listen(443, () => console.log("listening"));
