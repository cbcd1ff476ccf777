// Writes tokens.json with Node's cryptography, which is independent of the broker's: node tokens.js > tokens.json
const crypto = require("crypto");

const CLAIMS = { sub: "olga", name: "Olga", aud: ["web", "kafka"], iss: "idp", iat: 1700000000, exp: 4102444800 };
const pairs = {
  rsa: crypto.generateKeyPairSync("rsa", { modulusLength: 2048 }),
  p256: crypto.generateKeyPairSync("ec", { namedCurve: "P-256" }),
  p384: crypto.generateKeyPairSync("ec", { namedCurve: "P-384" }),
  p521: crypto.generateKeyPairSync("ec", { namedCurve: "P-521" }),
  ed: crypto.generateKeyPairSync("ed25519"),
};
const keys = Object.entries(pairs).map(([kid, pair]) => ({ kid, ...pair.publicKey.export({ format: "jwk" }) }));

function token(alg, kid, claims = {}, header = {}) {
  const parts = [{ alg, kid, ...header }, { ...CLAIMS, ...claims }];
  const signed = parts.map((part) => Buffer.from(JSON.stringify(part)).toString("base64url")).join(".");
  const pss = alg.startsWith("PS") && { padding: crypto.constants.RSA_PKCS1_PSS_PADDING, saltLength: alg.slice(2) / 8 };
  const key = { key: pairs[kid].privateKey, dsaEncoding: "ieee-p1363", ...pss };
  const signature = alg === "HS256"
    ? crypto.createHmac("sha256", Buffer.from(keys[0].n, "base64url")).update(signed).digest()
    : crypto.sign(alg === "EdDSA" ? null : `sha${alg.slice(2)}`, Buffer.from(signed), key);
  return `${signed}.${signature.toString("base64url")}`;
}

const valid = { ES256: token("ES256", "p256"), ES384: token("ES384", "p384"), ES512: token("ES512", "p521") };
for (const alg of ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512"]) valid[alg] = token(alg, "rsa");
valid.EdDSA = token("EdDSA", "ed");
valid.withoutKeyId = token("ES256", "p256", { aud: "kafka" }, { kid: undefined });
// Each name is a part of the expected cause.
const invalid = {
  "HS256 signature does not fit": token("HS256", "rsa"),
  "ES256 signature does not fit": token("ES256", "p256", {}, { kid: "rsa" }),
  "no key": token("ES256", "p256", {}, { kid: "gone" }),
  "no signature": token("ES256", "p256", {}, { alg: "none" }),
  "critical header": token("ES256", "p256", {}, { crit: ["b64"] }),
  "expected.audience": token("ES256", "p256", { aud: "web" }),
  "expected.issuer": token("ES256", "p256", { iss: undefined }),
  "the token expired": token("ES256", "p256", { exp: 1700000600 }),
  "not valid yet": token("ES256", "p256", { nbf: 4102444000 }),
  "no claim exp": token("ES256", "p256", { exp: undefined }),
  "no claim iat": token("ES256", "p256", { iat: undefined }),
  "no claim sub": token("ES256", "p256", { sub: " " }),
};
const privateKey = pairs.p256.privateKey.export({ format: "der", type: "pkcs8" }).toString("base64");
console.log(JSON.stringify({ keys, valid, invalid, privateKey }, null, 1));
