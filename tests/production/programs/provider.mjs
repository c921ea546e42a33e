// An OpenID Connect provider without passwords. It logs in the user that the cookie `user` names, by default Ann, who is in
// 200 groups. Eve has Ann's address, unverified. TOKEN_SECONDS sets the lifetime of tokens.
// Usage: node provider.mjs ISSUER CERTIFICATE KEY PAGE_ORIGIN...
import { generateKeyPairSync, randomUUID } from "node:crypto";
import { readFileSync } from "node:fs";
import { createServer } from "node:https";
import Provider from "oidc-provider";

const [issuer, certificate, key, ...origins] = process.argv.slice(2);
const { hostname, port } = new URL(issuer);
const clientId = "notes";
const email = "ann@example.com";
const accounts = {
  ann: { sub: "ann", email, email_verified: true, groups: ["leads", ...Array.from({ length: 199 }, () => randomUUID())] },
  eve: { sub: "eve", email, email_verified: false, groups: ["leads"] },
};
// Shorter than the test, so that connected clients must renew their tokens.
const lifetime = Number(process.env.TOKEN_SECONDS ?? 60);

const provider = new Provider(issuer, {
  clients: [
    {
      client_id: clientId,
      token_endpoint_auth_method: "none",
      grant_types: ["authorization_code", "refresh_token"],
      redirect_uris: origins.map((origin) => `${origin}/-/login`),
    },
  ],
  claims: { openid: ["sub", "groups"], email: ["email", "email_verified"] },
  conformIdTokenClaims: false,
  findAccount: (_context, accountId) => ({ accountId, claims: () => accounts[accountId] }),
  clientBasedCORS: (_context, origin) => origins.includes(origin),
  issueRefreshToken: () => true,
  // Otherwise a new login in one tab would invalidate the refresh token of the other.
  expiresWithSession: () => false,
  // Pages use the ID token, and must not wait for the `expires_in` of the access token.
  ttl: { IdToken: lifetime, AccessToken: 3 * lifetime },
  jwks: { keys: [generateKeyPairSync("rsa", { modulusLength: 2048 }).privateKey.export({ format: "jwk" })] },
  cookies: { keys: [randomUUID()] },
  features: { devInteractions: { enabled: false } },
  renderError: (context, error) => (context.body = error),
});

async function logIn(request, response) {
  const accountId = request.headers.cookie?.match(/\buser=(\w+)/)?.[1] ?? "ann";
  const grant = new provider.Grant({ accountId, clientId });
  grant.addOIDCScope("openid email");
  await provider.interactionFinished(request, response, { login: { accountId }, consent: { grantId: await grant.save() } });
}

/** Issues Ann's ID token to a program that has no browser. */
async function issueToken(response) {
  const token = new provider.IdToken(accounts.ann, { client: await provider.Client.find(clientId) });
  token.scope = "openid";
  response.end(await token.issue({ use: "idtoken" }));
}

const serveProtocol = provider.callback();
createServer({ cert: readFileSync(certificate), key: readFileSync(key) }, (request, response) => {
  if (request.url.startsWith("/interaction/")) return logIn(request, response);
  if (request.url === "/id-token") return issueToken(response);
  return serveProtocol(request, response);
}).listen(port || 443, hostname === "localhost" ? "127.0.0.1" : undefined, () => console.log("listening"));
