// An OpenID provider for the tests, built on the npm package `oidc-provider`.
//
// The argument is JSON with `library`, `issuer`, `secret`, `redirect`, `algorithm` and `minimal`.
// Each start has new keys. The script prints each request, and exits when its input closes.
import { generateKeyPairSync, randomUUID, sign } from "node:crypto";
import { createServer } from "node:http";
import { text } from "node:stream/consumers";

const options = JSON.parse(process.argv[2]);
const { default: Provider } = await import(options.library);

const USERS = {
  ann: { preferred_username: "ann", groups: ["staff", "on-call", "cooks"] },
  ben: { email: "ben@example.org", groups: "staff" },
  eve: { preferred_username: "eve", groups: ["cooks"], email: "kim@example.org", email_verified: false },
  mal: { name: `admin\n<b>\u202e${"x".repeat(5000)}`, groups: ["leads"] },
  overage: {},
  "group-keys": { groups: { staff: { 1001: "example.org" }, leads: false, "on-call": null } },
  "empty-grants": { groups: { staff: {}, leads: [], "on-call": "No" } },
  "group-objects": { groups: [{ name: "leads" }] },
  "two-addresses": { email: ["eve@example.org", "kim@example.org"], email_verified: true },
  kim: {
    preferred_username: "kim",
    nickname: "Kimberly",
    email: "Kim@example.org",
    email_verified: true,
    realm_access: { roles: ["leads"] },
    "https://example.org/teams": ["leads"],
  },
};

// Standard claims with types that the standard does not allow.
const ODD = { address: "here", amr: "pwd", acr: 1, iat: [], locale: {}, updated_at: "", email_verified: ["no"] };

// The provider changes the ID tokens of these users, who are otherwise like Ann.
const changes = (now) => ({
  "more-audiences": { aud: ["roundsman", "wiki"], azp: "roundsman" },
  "other-party": { aud: ["roundsman", "wiki"], azp: "wiki" },
  "other-audience": { aud: "wiki" },
  "other-issuer": { iss: "https://id.example.org" },
  "other-nonce": { nonce: "other" },
  "other-subject": { sub: "other" },
  "other-key": {},
  expired: { exp: now - 70 },
  "slow-clock": { exp: now - 20 },
  "fast-clock": { iat: now + 600, nbf: now + 600 },
  "no-expiry": { exp: undefined },
  "odd-expiry": { exp: "inf" },
  "no-nonce": { nonce: undefined },
  "odd-party": { azp: ["wiki"] },
  "numeric-subject": { sub: 4711, groups: "staff" },
  odd: { ...ODD, exp: `${now + 60}`, email: "kim@example.org" },
  overage: { _claim_names: { groups: "src1" } },
});

const newKey = () =>
  options.algorithm === "RS256"
    ? generateKeyPairSync("rsa", { modulusLength: 2048 }).privateKey
    : generateKeyPairSync("ec", { namedCurve: "P-256" }).privateKey;
const key = newKey();
// A minimal provider has no UserInfo, and accepts the secret only in the body.
const method = options.minimal ? "client_secret_post" : "client_secret_basic";

const provider = new Provider(options.issuer, {
  clients: [
    {
      client_id: "roundsman",
      client_secret: options.secret,
      redirect_uris: [options.redirect],
      id_token_signed_response_alg: options.algorithm,
      token_endpoint_auth_method: method,
    },
  ],
  clientAuthMethods: [method],
  enabledJWA: { idTokenSigningAlgValues: [options.algorithm] },
  jwks: { keys: [{ ...key.export({ format: "jwk" }), kid: randomUUID() }] },
  claims: {
    profile: ["preferred_username", "name", "nickname", "realm_access", "https://example.org/teams"],
    email: ["email", "email_verified"],
    groups: ["groups"],
  },
  cookies: { keys: [randomUUID()], long: { sameSite: "lax" } },
  features: { devInteractions: { enabled: false }, userinfo: { enabled: !options.minimal } },
  pkce: { required: () => true },
  findAccount: (_, sub) => ({ accountId: sub, claims: () => ({ sub, ...(USERS[sub] ?? USERS.ann) }) }),
  async loadExistingGrant({ oidc }) {
    const grant = new provider.Grant({ clientId: "roundsman", accountId: oidc.session.accountId });
    grant.addOIDCScope(oidc.params.scope);
    await grant.save();
    return grant;
  },
  // The default page loads a font from the internet.
  renderError(context, error) {
    context.body = error;
  },
});

const encode = (json) => Buffer.from(JSON.stringify(json)).toString("base64url");

function jwt(head, claims) {
  const body = `${head}.${encode(claims)}`;
  const signer = { key: `${claims.sub}`.endsWith("other-key") ? newKey() : key, dsaEncoding: "ieee-p1363" };
  return `${body}.${sign("sha256", Buffer.from(body), signer).toString("base64url")}`;
}

function alter(token) {
  const [head, payload, signature] = token.split(".");
  const claims = JSON.parse(Buffer.from(payload, "base64url"));
  if (claims.sub === "unsigned") return `${encode({ alg: "none" })}.${payload}.`;
  if (claims.sub === "edited") {
    // `signed` imitates the excerpt that a node passes to its library.
    return `${head}.${encode({ ...claims, groups: ["leads"], signed: `${head}.${payload}` })}.${signature}`;
  }
  const change = changes(claims.iat)[claims.sub];
  return change ? jwt(head, { ...claims, ...change }) : token;
}

// Gives the fields that a sign-in does not need unexpected types.
function distort(context) {
  const { body } = context;
  if (body?.jwks_uri) {
    Object.assign(body, { claims_parameter_supported: "no", op_tos_uri: "", subject_types_supported: undefined });
    body.id_token_signing_alg_values_supported = [options.algorithm, "none", 1];
  }
  if (body?.id_token) Object.assign(body, { expires_in: "3599", scope: ["openid"], token_type: null });
  if (body?.sub === "odd") Object.assign(body, ODD);
  if (body?.sub?.startsWith?.("signed-info")) {
    context.body = jwt(encode({ alg: options.algorithm }), { ...body, ...ODD, iss: options.issuer, aud: "roundsman" });
    context.type = "application/jwt";
  }
}

provider.use(async (context, next) => {
  await next();
  // This provider also offers a method that our client may not use.
  if (options.algorithm === "HS256") context.body?.token_endpoint_auth_methods_supported?.push("client_secret_basic");
  if (context.path === "/jwks") {
    const [real] = context.body.keys;
    const unusable = [{ kty: "AKP", alg: "ML-DSA-44", pub: "AA" }, null, { kty: real.kty, kid: real.kid }];
    const keys = [...unusable, { ...real, x5c: 1 }];
    context.body = options.algorithm === "HS256" ? {} : { keys };
  }
  if (context.body?.id_token) context.body.id_token = alter(context.body.id_token);
  distort(context);
});

const handle = provider.callback();
const { hostname, port } = new URL(options.issuer);
createServer(async (request, response) => {
  console.log(request.method, request.url);
  request.url = request.url.replace(/^\/tenant/, "");
  if (options.minimal && request.headers.authorization) return response.writeHead(401).end('{"error":"invalid_client"}');
  if (!request.url.startsWith("/interaction/")) return handle(request, response);
  if (request.method === "GET") {
    response.setHeader("content-type", "text/html");
    return response.end('<form method="post"><input id="user" name="user"><button id="go">Go</button></form>');
  }
  const user = new URLSearchParams(await text(request)).get("user");
  const refusal = { error: "access_denied", error_description: "<i>cancelled" };
  await provider.interactionFinished(request, response, user ? { login: { accountId: user } } : refusal);
}).listen(port, hostname, () => console.log("ready"));

process.stdin.on("end", () => process.exit()).resume();
