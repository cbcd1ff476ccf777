// An identity provider over HTTPS on loopback. It prints its port, and ends when stdin closes.
//   node server.js KEY_STORE PASSWORD ASSERTION_PUBLIC_KEY
// The client's id becomes the token's subject. Some ids get a token with a fault.
const crypto = require("crypto");
const fs = require("fs");
const https = require("https");
const { OAuth2Server } = require("oauth2-mock-server");

const [store, passphrase, assertionKey] = process.argv.slice(2);
const CHANGES = {
  "other-audience": () => ({ aud: "billing" }),
  "other-issuer": () => ({ iss: "https://other.example" }),
  expired: (now) => ({ iat: now - 900, nbf: now - 900, exp: now - 600 }),
};

// The authenticated client, by its secret or by its signed assertion.
function clientOf(request) {
  if (request.body.client_assertion) {
    const [header, claims, signature] = request.body.client_assertion.split(".");
    const signed = Buffer.from(`${header}.${claims}`);
    const valid = crypto.verify("sha256", signed, fs.readFileSync(assertionKey), Buffer.from(signature, "base64url"));
    return valid ? JSON.parse(Buffer.from(claims, "base64url")).sub : null;
  }
  const [id, secret] = Buffer.from((request.headers.authorization ?? "").slice(6), "base64").toString().split(":");
  return secret === `${id}-secret` ? id : null;
}

async function main() {
  const { issuer, service } = new OAuth2Server();
  await issuer.keys.generate("RS256");
  await issuer.keys.generate("ES256");
  service.on("beforeTokenSigning", (token, request) => {
    const sub = clientOf(request);
    Object.assign(token.payload, { sub, aud: ["kafka"] }, CHANGES[sub]?.(token.payload.iat));
  });
  service.on("beforeResponse", (response, request) => {
    if (!clientOf(request)) Object.assign(response, { statusCode: 401, body: { error: "invalid_client" } });
  });
  const server = https.createServer({ pfx: fs.readFileSync(store), passphrase }, service.requestHandler);
  server.listen(0, "127.0.0.1", () => {
    issuer.url = `https://localhost:${server.address().port}`;
    console.log(server.address().port);
  });
  process.stdin.on("end", () => process.exit(0)).resume();
}

main();
