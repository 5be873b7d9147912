// An OpenID provider (oidc-provider) that accepts every name and password.
// All but "nobody" are approvers, and their address is only in the userinfo.
// usage: provider.mjs NODE_MODULES SETTINGS     (as JSON)
import { createRequire } from "node:module";
import { pathToFileURL } from "node:url";

const require = createRequire(pathToFileURL(`${process.argv[2]}/`));
const { default: Provider } = await import(require.resolve("oidc-provider"));
const { issuer, client, claimsParameter } = JSON.parse(process.argv[3]);

const provider = new Provider(issuer, {
  clients: [client],
  routes: { jwks: "/keys" },
  // Either a client must ask for the groups by name, or they come with a scope, and only in the userinfo.
  claims: { email: ["email"], ...(claimsParameter ? { groups: null } : { profile: ["groups"] }) },
  features: { claimsParameter: { enabled: claimsParameter } },
  findAccount: (_, sub) => ({
    accountId: sub,
    claims: () => ({ sub, email: "a.smith@corp.example", groups: sub === "nobody" ? [] : ["approvers"] }),
  }),
});
const { port, hostname } = new URL(issuer);
provider.listen(port, hostname);
