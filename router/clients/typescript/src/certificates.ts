/**
 * Reads certificates and keys as tools and editors save them: PEM in UTF-8 or UTF-16, or DER.
 *
 * @module
 */

import { createPrivateKey, type KeyObject, X509Certificate } from "node:crypto";
import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import type { SecureContextOptions } from "node:tls";
import { messageOf, WardlockError } from "./errors.js";

const BEGIN = "-----BEGIN ";

/** Reads `ca.pem` and, if the directory has them, `client.pem` and `client.key`. */
export function readCertificates(directory: string): SecureContextOptions {
  const ca = read(join(directory, "ca.pem"), parseCertificates).join("");
  if (!existsSync(join(directory, "client.pem"))) return { ca };
  const chain = read(join(directory, "client.pem"), parseCertificates);
  const key = read(join(directory, "client.key"), (content) => {
    const parsed = parseKey(content);
    if (!chain[0]?.checkPrivateKey(parsed)) throw new Error("it is not the key of client.pem");
    return parsed.export({ format: "pem", type: "pkcs8" });
  });
  return { ca, cert: chain.join(""), key };
}

function read<T>(path: string, parse: (content: Buffer) => T): T {
  try {
    return parse(readFileSync(path));
  } catch (cause) {
    throw new WardlockError("tls", `cannot use ${path}: ${messageOf(cause)}`, { cause });
  }
}

/** Node.js would silently skip the CAs that it cannot read, so each certificate is parsed on its own. */
function parseCertificates(content: Buffer): X509Certificate[] {
  const sections = sectionsOf(content);
  if (sections.length === 0) return [new X509Certificate(content)];
  const certificates = sections.filter((section) => section.includes("CERTIFICATE-----"));
  if (certificates.length === 0) throw new Error("it has no certificate");
  return certificates.map((section) => new X509Certificate(section));
}

function parseKey(content: Buffer): KeyObject {
  const pem = sectionsOf(content).join("");
  if (pem.includes("ENCRYPTED")) throw new Error("the key is encrypted; remove its passphrase with `openssl pkey`");
  if (pem) return createPrivateKey(pem);
  for (const type of ["pkcs8", "pkcs1", "sec1"] as const) {
    try {
      return createPrivateKey({ key: content, format: "der", type });
    } catch {
      // DER does not name its format, so the next one may fit.
    }
  }
  throw new Error("it has no private key in PKCS#8, PKCS#1 or SEC1 format");
}

/** Returns the sections of PEM, which is ASCII: dropping all other bytes removes a BOM, and decodes UTF-16. */
function sectionsOf(content: Buffer): string[] {
  const text = Buffer.from(content.filter((byte) => byte > 0 && byte < 128)).toString();
  const [, ...sections] = text.split(BEGIN);
  return sections.map((section) => `${BEGIN}${section.trim().replace(/\s*[\r\n]\s*/g, "\n")}\n`);
}
