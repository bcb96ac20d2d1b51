import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { readLocalToken } from "../../../src/server/security/local-token.js";
import { createToken, tokenLines } from "../../../src/server/services/access/access-tokens.js";
import { expose, shop } from "../../database/client/shop.js";
import { createAuthority } from "../../raft/transport/support/certificates.js";
import { clientOf } from "../../support/client.js";
import { startCluster } from "../../support/nodes.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { hasBrowser, useBrowser } from "./support/browser.js";
import { startConsoles } from "./support/console-cluster.js";

const open = useBrowser();

function privateFile(text: string): string {
  const path = join(temporaryFolder(), "file");
  writeFileSync(path, text, { mode: 0o600 });
  return path;
}

test.runIf(hasBrowser)("with a client certificate, the page continues on another node over TLS", async () => {
  const authority = createAuthority("the cluster's authority");
  const { cert, key, ca } = authority.issue("node");
  const tls = { certFile: privateFile(cert), keyFile: privateFile(key), caFile: privateFile(ca) };
  const { cluster, url } = await startConsoles(onTestFinished, { tls });
  const mine = authority.issue("somebody");
  const clientCertificates = [1n, 2n].map((id) => ({
    origin: new URL(url(id)).origin,
    cert: Buffer.from(mine.cert),
    key: Buffer.from(mine.key),
  }));
  const page = await open(url(1n, "cluster"), { ignoreHTTPSErrors: true, clientCertificates });
  await page.getByRole("row", { name: "Node 2" }).getByText("expire in").waitFor();
  const next = url(2n, "cluster");
  await cluster.stopNode(1n);
  await page.waitForURL(next);
  await page.getByRole("row", { name: "Node 1" }).getByText("no response").waitFor();
});

test.runIf(hasBrowser)(
  "with a token, the page links the other consoles without it, and shows no verdict",
  async () => {
    const [admin, peer] = [createToken("boss", ["admin"]), createToken("nodes", ["peer"])];
    const tokensFile = privateFile([admin, peer].flatMap(tokenLines).join("\n"));
    const access = { tokensFile, peerTokenFile: privateFile(peer.token) };
    const { cluster, url } = await startConsoles(onTestFinished, { access });
    const page = await open(url(1n, "cluster"));
    await page.getByLabel("Token").fill(admin.token);
    await page.getByRole("button", { name: "Log in" }).click();
    await page.getByText(/No problems found|checks found nothing wrong/).waitFor();
    await cluster.stopNode(1n);
    await page.getByRole("row", { name: "Node 1" }).getByText("no response").waitFor();
    expect(await page.locator(".findings").count()).toBe(0);
    await page.getByRole("link", { name: "node 3" }).click();
    await page.getByText("This node requires an access token.").waitFor();
    expect(page.url()).toBe(url(3n, "cluster"));
  },
);

test.runIf(hasBrowser)(
  "with expose, a guest's page moves, and one with the local token links the others",
  async () => {
    const { replicas, replica } = await startCluster(3, { machine: shop, expose, http: "127.0.0.1:0" });
    await replica.commands.secretOnly("for operators");
    const [first, second] = replicas.map(({ httpAddress }) => `http://127.0.0.1:${httpAddress?.port}/`);
    const [guest, operator] = await Promise.all([open(`${first}#/cluster`), open(`${first}#/state/secrets`)]);
    const logIn = async () => {
      await operator.getByLabel("Token").fill(readLocalToken() ?? "");
      await operator.getByLabel("Token").press("Enter");
      await operator.getByText("for operators").waitFor();
    };
    await guest.getByRole("row", { name: "Node 2" }).getByText("database").waitFor();
    await operator.getByText("This link leads to “State”. Log in to see it.").waitFor();
    await operator.getByRole("button", { name: "Enter a token" }).click();
    await logIn();
    // The title shows that the page has a report of the nodes.
    await expect.poll(() => operator.title()).not.toContain("placement center");

    await replica.close();
    await guest.waitForURL(`${second}#/cluster`);
    await operator.getByRole("link", { name: "node 2" }).click();
    await operator.getByRole("heading", { name: "Log in" }).waitFor();
    expect(operator.url()).toBe(`${second}#/state/secrets`);
    await logIn();
  },
);

test.runIf(hasBrowser)("the page links forgotten drafts, and then moves past a frozen node", async () => {
  const { cluster, url } = await startConsoles(onTestFinished);
  await clientOf(cluster.endpoints).set("note", "saved");
  const page = await open(url(1n, "keys/note"));
  await page.getByRole("button", { name: "Edit" }).click();
  await page.getByRole("textbox", { name: "Value" }).fill("unsaved");
  await page.getByRole("button", { name: "New" }).click();
  await page.getByRole("textbox", { name: "Key", exact: true }).fill("fresh");
  await page.getByRole("link", { name: "Cluster" }).click();
  await page
    .getByRole("row", { name: "Node 3" })
    .getByText(/leader|follower/)
    .waitFor();
  // Node 2 stays in the last report, and never responds to this browser.
  await page.route(`${new URL(url(2n)).origin}/**`, () => {});
  await cluster.stopNode(1n);
  await page.getByRole("link", { name: "the unsaved key under New" }).click();
  expect(await page.getByRole("textbox", { name: "Key", exact: true }).inputValue()).toBe("fresh");
  await page.getByRole("button", { name: "Cancel" }).click();
  await page.getByRole("link", { name: "the unsaved edit of note" }).click();
  await page.getByRole("button", { name: "Cancel" }).click();
  await page.waitForURL(url(3n, "keys/note"));
});
